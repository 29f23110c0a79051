//! The options of a client that follows a configuration.

use std::path::PathBuf;
use std::time::Duration;

use zk_client::{CodecError, Decoder, Json};

use crate::error::BoxError;
use crate::handler::SHUTDOWN_GRACE_DEFAULT;
use crate::support::options::options;

options! {
    /// Options of a [`Config`](crate::Config). Its codec only needs to be a [`Decoder`].
    pub(super) ConfigOptions<C = Json> {
        /// Sets the paths of further [layers](crate::Config#layers). Each overrides the path of the
        /// `Config` and the paths before it. Default: none.
        overrides(impl IntoIterator<Item = impl Into<String>>) in collect_paths:
            Vec<String> = Vec::new();
        /// Sets a local file for the last valid published value. A staged value is never written to
        /// it. If a program starts while no server is reachable, it uses the value in the file
        /// until it reaches one. An existing file keeps its mode, and a new file gets the mode 600.
        /// If the value is deleted, the client adds `.deleted` to the name of the file.
        ///
        /// The first line of the file names the servers, and the paths with their chroot. A
        /// `Config` ignores a file with other paths, or with none of its own servers. Default:
        /// none.
        file(impl Into<PathBuf>) in Some: Option<PathBuf> = None;
        /// Sets whether a new `Config` that finds an invalid value reads the history. It needs
        /// the history for [`max_fallback_revisions`](Self::max_fallback_revisions), and to find
        /// out that its file is outdated. Default: `true`.
        history(bool): bool = true;
        /// Sets how many earlier revisions a new `Config` tries if it finds an invalid value. It
        /// never goes back past a write that the history lacks. An old value can be harmful: it may
        /// name a database that no longer exists. And if this version of the program has a stricter
        /// check, the running instances may use the value that it rejects. Default: 0, so that
        /// [`ready`](crate::Config::ready) fails. With overrides, it must be 0.
        max_fallback_revisions(usize): usize = 0;
        /// Sets how long a new `Config` without a connection waits before it uses the file.
        /// Default: 3 seconds.
        file_fallback_timeout(Duration): Duration = Duration::from_secs(3), as "humantime_serde";
        /// Sets the id of this instance. The id determines whether the instance is in the share of
        /// a staged value. Default: a random id for each `Config`.
        id(impl Into<String>): String = rand::random::<u64>().to_string();
        /// Lets this instance [report](crate::Config#reports) under this name which value it uses,
        /// so that a publisher can [wait](crate::ConfigStore::wait_for_instances) for it, and can
        /// [choose it as a canary](crate::ConfigStore::stage_for_instances). Default: none, so the
        /// `Config` only reads.
        report_as(impl Into<String>) in Some: Option<String> = None;
        /// Sets how long the handler of [`run`](crate::Config::run) may continue after a shutdown
        /// has begun. Default: 10 seconds.
        shutdown_grace(Duration): Duration = SHUTDOWN_GRACE_DEFAULT, as "humantime_serde";
    }
}

impl<C> ConfigOptions<C> {
    /// Adds a check for each decoded value. If the check rejects a value, it returns the reason as
    /// any error or as a text. Call this after [`codec`](ConfigOptions::codec). A closure must name
    /// the type of its argument, as in `|limit: &u32|`.
    pub fn check<T, E: Into<BoxError>>(
        self,
        check: impl Fn(&T) -> Result<(), E>,
    ) -> ConfigOptions<impl Decoder<T>>
    where
        C: Decoder<T>,
    {
        let (options, decoder) = self.split_codec();
        options.codec(CheckedDecoder { decoder, check })
    }
}

fn collect_paths(paths: impl IntoIterator<Item = impl Into<String>>) -> Vec<String> {
    paths.into_iter().map(Into::into).collect()
}

struct CheckedDecoder<D, F> {
    decoder: D,
    check: F,
}

impl<T, D, F, E> Decoder<T> for CheckedDecoder<D, F>
where
    D: Decoder<T>,
    F: Fn(&T) -> Result<(), E>,
    E: Into<BoxError>,
{
    fn decode(&self, data: &[u8]) -> Result<T, CodecError> {
        let value = self.decoder.decode(data)?;
        (self.check)(&value).map_err(CodecError::new)?;
        Ok(value)
    }
}
