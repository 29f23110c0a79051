//! Parsers for the words of a command line.

use std::ffi::OsString;
use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::rfc2822;

/// Reads a duration such as `10s`. Only 0 needs no unit.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    match text.parse::<u64>() {
        Ok(0) => Ok(Duration::ZERO),
        Ok(number) => Err(format!("it needs a unit, as in {number}s or {number}ms")),
        Err(_) => humantime::parse_duration(text)
            .map_err(|error| format!("{error}; expected such as 500ms or 10s")),
    }
}

/// Reads a duration for an option that zkCli has too. A number without a unit is in milliseconds.
pub(crate) fn parse_zkcli_duration(text: &str) -> Result<Duration, String> {
    let millis = text.parse().map(Duration::from_millis);
    millis.or_else(|_| parse_duration(text))
}

/// Reads a time with its zone, or as zk prints it.
pub(crate) fn parse_time(text: &str) -> Result<Timestamp, String> {
    const FORMATS: [&str; 3] = ["%a %b %d %H:%M:%S %z %Y", "%F %T%.f %z", "%F %T%.f %:z"];
    /// A smaller number is probably in seconds.
    const UNIX_MS_MIN: i64 = 100_000_000_000;

    let words = text.split_whitespace().map(|word| match word {
        "UTC" | "GMT" => "+0000",
        word => word,
    });
    let text = Vec::from_iter(words).join(" ");
    let unix_ms = text.trim_end_matches("ms").trim_end().parse();
    let time = match unix_ms {
        Ok(ms @ UNIX_MS_MIN..) => Timestamp::from_millisecond(ms).ok(),
        _ => FORMATS
            .iter()
            .find_map(|format| Timestamp::strptime(format, &text).ok())
            .or_else(|| text.parse().ok())
            .or_else(|| Some(rfc2822::parse(&text).ok()?.timestamp())),
    };
    let expected = "expected a time with the zone UTC or an offset, such as 2030-01-31T09:30:00Z \
                    or '2030-01-31 10:30:00 +0100', or milliseconds since 1970";
    time.ok_or_else(|| expected.to_owned())
}

/// Refuses the version after the path, where ZooKeeper 3.4 had it.
pub(crate) fn refuse_trailing_version(text: &str) -> Result<String, String> {
    match text.parse::<i32>() {
        Ok(version) => Err(format!("for a version, write -v {version} before the path")),
        Err(_) => Err("there are too many words; put a text with blanks into quotes".to_owned()),
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::format_date;

    #[test]
    fn a_duration_needs_a_unit_unless_it_is_zero_or_an_option_of_zkcli() {
        assert!(parse_duration("3600").unwrap_err().contains("3600s"));
        assert_eq!(parse_duration("0"), Ok(Duration::ZERO));
        assert_eq!(parse_zkcli_duration("3600"), parse_duration("3s 600ms"));
    }

    #[test]
    fn a_time_is_read_as_zk_prints_it_and_in_the_usual_spellings_with_a_zone() {
        const UNIX_MS: i64 = 1_799_141_400_000;
        for text in [
            &format_date(UNIX_MS),
            "Tue Jan  5 09:30:00 UTC 2027",
            "1799141400000",
            "1799141400000 ms",
            "2027-01-05T09:30:00Z",
            "2027-01-05 09:30:00 UTC",
            "2027-01-05 09:30:00.000 GMT",
            "2027-01-05 10:30:00 +0100",
            "2027-01-05 10:30:00 +01:00",
            "2027-01-05 10:30:00+01",
            "Tue, 05 Jan 2027 09:30:00 GMT",
        ] {
            let time = parse_time(text).map(Timestamp::as_millisecond);
            assert_eq!(time, Ok(UNIX_MS), "{text}");
        }
        for ambiguous in [
            "2027-01-05 09:30:00",
            "2027-01-05 09:30:00 CST",
            "1799141400",
        ] {
            assert!(parse_time(ambiguous).unwrap_err().contains("zone"));
        }
    }
}
