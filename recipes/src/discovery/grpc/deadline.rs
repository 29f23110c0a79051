//! The deadline that the caller has given to a call.

use std::time::Duration;

use http::HeaderMap;
use humantime::format_duration;
use tonic::Status;

/// Reads the header `grpc-timeout`: up to eight digits and a unit (gRPC over HTTP/2, "Requests").
pub(super) fn read_grpc_timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_hours(1),
        "M" => Duration::from_mins(1),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * digits.parse::<u32>().ok()?)
}

pub(super) fn deadline_exceeded(timeout: Duration) -> Status {
    Status::deadline_exceeded(format!("no response within {}", format_duration(timeout)))
}
