//! Finds the last valid value for a client that starts while the published value is invalid.

use std::time::{Duration, SystemTime};

use humantime::format_duration;
use tracing::warn;
use zk_client::Handle;

use super::ConfigOptions;
use super::history::RevisionHistory;
use super::layers::{ConfigLayers, LayerValue, ValidatedConfig};
use crate::cache::znode_cache::Snapshot;
use crate::error::Result;
use crate::support::attempts::while_connected;
use crate::support::clock::{from_unix_ms, wall_clock_now};

const STARTING_WARNING: &str = "starting with the last valid configuration; publish a valid one";

/// The facts that a search needs.
pub(super) struct FallbackSearch<'a, T> {
    pub(super) zk: &'a Handle,
    pub(super) layers: &'a ConfigLayers<T>,
    pub(super) options: &'a ConfigOptions,
    pub(super) snapshot: &'a Snapshot,
    /// The published layers, whose value is invalid.
    pub(super) invalid: &'a [LayerValue],
}

/// The result of searching the history for the last valid value.
enum LastValid<T> {
    /// It is a revision that the options allow.
    Revision {
        number: i32,
        published_at: SystemTime,
        config: ValidatedConfig<T>,
    },
    /// It is newer than the value in the file.
    NewerThanFile,
    /// The histories of two layers do not show which of their values were used together.
    SeveralLayersChanged,
    Unknown,
}

impl<T> FallbackSearch<'_, T> {
    /// Returns a revision or the value from the file, whichever the client may start with.
    pub(super) async fn run(
        &self,
        saved: Option<ValidatedConfig<T>>,
    ) -> Option<ValidatedConfig<T>> {
        let path = self.layers.first_path();
        let has_fallback = saved.is_some() || self.options.max_fallback_revisions > 0;
        if self.options.history && has_fallback {
            match while_connected(self.zk, self.find_last_valid(saved.as_ref())).await {
                Ok(LastValid::Revision {
                    number,
                    published_at,
                    config,
                }) => {
                    let age = wall_clock_now().duration_since(published_at);
                    let age =
                        format_duration(Duration::from_secs(age.unwrap_or_default().as_secs()));
                    warn!(path, revision = number, %age, "{STARTING_WARNING}");
                    return Some(config);
                }
                Ok(LastValid::NewerThanFile) => {
                    warn!(path, "ignoring the file, because a later value was valid");
                    return None;
                }
                Ok(LastValid::SeveralLayersChanged) => {
                    warn!(
                        path,
                        "ignoring the file, because several layers have changed since"
                    );
                    return None;
                }
                Ok(LastValid::Unknown) => {}
                Err(error) => warn!(path, %error, "cannot read the history"),
            }
        }
        if let (Some(_), Some(file)) = (&saved, &self.options.file) {
            warn!(path, file = %file.display(), "{STARTING_WARNING}");
        }
        saved
    }

    async fn find_last_valid(&self, saved: Option<&ValidatedConfig<T>>) -> Result<LastValid<T>> {
        let Some(saved) = saved else {
            return self.read_history(0, None).await;
        };
        let pairs = saved.layers.iter().zip(self.invalid).enumerate();
        let mut changed = pairs.filter(|(_, (saved, current))| saved.data != current.data);
        match (changed.next(), changed.next()) {
            (Some((index, (saved, _))), None) => self.read_history(index, Some(saved)).await,
            (None, _) => Ok(LastValid::Unknown),
            (Some(_), Some(_)) => Ok(LastValid::SeveralLayersChanged),
        }
    }

    /// Finds the newest valid revision of one layer, and compares it with the file, if any.
    async fn read_history(&self, index: usize, saved: Option<&LayerValue>) -> Result<LastValid<T>> {
        let path = self.layers.paths.get(index);
        let Some(invalid) = path.and_then(|path| self.snapshot.get(path)) else {
            return Ok(LastValid::Unknown);
        };
        let history = RevisionHistory {
            zk: self.zk,
            path: invalid.path(),
        };
        let earlier = history.list_earlier(invalid.stat()).await?;
        let allowed_count = earlier
            .gapless_count
            .min(self.options.max_fallback_revisions);
        let file_data = saved.map(|layer| &layer.data);

        let mut has_passed_valid_revision = false;
        for (steps, number) in earlier.numbers.into_iter().enumerate() {
            if steps >= allowed_count && file_data.is_none() {
                break;
            }
            let Some(node) = history.read_if_present(number).await? else {
                break;
            };
            let is_in_file = file_data == Some(&node.data);
            if is_in_file && has_passed_valid_revision {
                return Ok(LastValid::NewerThanFile);
            }
            if is_in_file {
                break;
            }
            if has_passed_valid_revision {
                continue;
            }
            let revision = LayerValue {
                data: node.data,
                number: Some(number),
                is_staged: false,
            };
            let mut layers = self.invalid.to_vec();
            layers.splice(index..=index, [revision]);
            let Ok(config) = self.layers.validate(&history.revision_path(number), layers) else {
                continue;
            };
            if steps < allowed_count {
                return Ok(LastValid::Revision {
                    number,
                    published_at: from_unix_ms(node.stat.ctime),
                    config,
                });
            }
            if steps < earlier.gapless_count {
                return Ok(LastValid::NewerThanFile);
            }
            // The file may have a later value that the history lacks.
            has_passed_valid_revision = true;
        }
        Ok(LastValid::Unknown)
    }
}
