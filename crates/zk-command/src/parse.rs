//! Parsers for the words of a command line.

use std::ffi::OsString;
use std::time::Duration;

/// Reads a duration such as `10s`. A number without a unit is in milliseconds, as in zkCli.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    if let Ok(ms) = text.parse() {
        return Ok(Duration::from_millis(ms));
    }
    humantime::parse_duration(text)
        .map_err(|error| format!("{error}; expected such as 500ms or 10s"))
}

pub(crate) fn parse_hex(text: &str) -> Result<i64, String> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    i64::from_str_radix(digits, 16).map_err(|error| format!("{error}; expected hexadecimal digits"))
}

/// Checks a path for commands that read files, where no server checks it.
pub(crate) fn parse_znode_path(text: &str) -> Result<String, zk_proto::PathError> {
    zk_proto::Path::parse(text).map(|path| path.as_str().to_owned())
}

/// Long options that zkCli writes with one dash.
const SINGLE_DASH_OPTIONS: &[&str] = &[
    "-server",
    "-timeout",
    "-waitforconnection",
    "-client-configuration",
    "-file",
    "-members",
    "-add",
    "-remove",
];

/// Turns zkCli's long options with one dash into ours with two, up to a `--`.
pub(crate) fn normalize_zkcli_options(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut literal = false;
    args.into_iter()
        .map(|arg| {
            literal |= arg == "--";
            match arg.to_str() {
                Some(text) if !literal && SINGLE_DASH_OPTIONS.contains(&text) => {
                    format!("-{text}").into()
                }
                _ => arg,
            }
        })
        .collect()
}
