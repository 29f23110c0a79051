//! Reads the value of a verb from a file, or from standard input.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use serde_json::value::RawValue;
use tokio::sync::oneshot;
use zk_client::Handle;
use zk_recipes::__private::find_repeated_key;

use crate::error::{CliError, Result, usage_error};

#[derive(Debug, Args)]
pub(crate) struct ValueFile {
    /// Read the value from this file, or with - from standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl ValueFile {
    pub(crate) const fn is_given(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) fn is_stdin(&self) -> bool {
        self.file.as_deref().is_some_and(is_stdin)
    }

    /// Returns the bytes of the file, or else those of `word` from the command line.
    pub(crate) async fn read_or(self, word: Option<String>, zk: &Handle) -> Result<Vec<u8>> {
        let Some(path) = self.file else {
            let expected = "expected the value, or --file FILE, or --file - for standard input";
            return word.map_or_else(|| usage_error(expected), |word| Ok(word.into_bytes()));
        };
        let name = match is_stdin(&path) {
            true => "standard input".to_owned(),
            false => path.display().to_string(),
        };
        let bytes_max = zk.max_request_bytes();
        // A runtime waits for its blocking tasks, so Ctrl-C could not end a read in one of them.
        let (sender, read) = oneshot::channel();
        #[expect(
            clippy::disallowed_methods,
            reason = "the process does not wait for it"
        )]
        std::thread::spawn(move || sender.send(read_start(&path, bytes_max + 1)));
        let read = read.await.map_err(io::Error::other).flatten();
        let data = read.with_context(|| format!("cannot read {name}"))?;
        if data.len() > bytes_max {
            let message = format!("{name} has more than {bytes_max} bytes, the limit of a request");
            return Err(CliError::InvalidData(message));
        }
        Ok(data)
    }
}

/// Parses the JSON of a user, and keeps its bytes. A `Value` would round long numbers.
pub(crate) fn parse_json(data: &[u8]) -> std::result::Result<Box<RawValue>, String> {
    let text = zk_text::decode_exactly(data)
        .map_err(|line| format!("line {line}: {}", zk_text::UNDECODABLE))?;
    serde_json::from_str(&text).map_err(|error| error.to_string())
}

/// Refuses a repeated key, because one reader takes the last value, and another fails.
pub(crate) fn check_unique_keys(json: &RawValue) -> Result {
    match find_repeated_key(json) {
        Some(key) => usage_error(format!("the JSON has the key {key:?} twice in one object")),
        None => Ok(()),
    }
}

fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

#[expect(clippy::disallowed_methods, reason = "the user names the file")]
fn read_start(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let input: Box<dyn Read> = match is_stdin(path) {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path)?),
    };
    let mut data = Vec::new();
    input.take(bytes_max as u64).read_to_end(&mut data)?;
    Ok(data)
}
