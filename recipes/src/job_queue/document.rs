//! The JSON document of a job. A change replaces only its own fields, so all other bytes stay.

use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::Bytes;
use humantime::format_rfc3339_millis;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;
use zk_client::CodecError;

use crate::error::Result;
use crate::layout::json::set_fields;

/// The most bytes of an error that a job keeps.
const ERROR_BYTES_MAX: usize = 1000;

/// The last failed attempt of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobFailure {
    /// The error and its sources, in at most 1,000 bytes.
    pub message: String,
    /// The host name of the worker. `None` after a crash, which another worker has recorded.
    pub host: Option<String>,
    /// When the failure was recorded, according to the ensemble's clock.
    #[serde(
        default,
        deserialize_with = "humantime_serde::deserialize",
        serialize_with = "serialize_in_ms"
    )]
    pub time: Option<SystemTime>,
}

impl JobFailure {
    pub(super) fn new(mut message: String, host: Option<String>, time: SystemTime) -> Self {
        while message.len() > ERROR_BYTES_MAX {
            message.pop();
        }
        let time = Some(time);
        Self {
            message,
            host,
            time,
        }
    }
}

/// Writes RFC 3339 with the precision of the ensemble's clock.
fn serialize_in_ms<S: Serializer>(time: &Option<SystemTime>, out: S) -> Result<S::Ok, S::Error> {
    time.map(|time| format_rfc3339_millis(time).to_string())
        .serialize(out)
}

/// The fields of a stored job that this version knows.
#[derive(Debug)]
pub(super) struct JobDocument<'a> {
    pub(super) args: &'a RawValue,
    /// The number of failed attempts.
    pub(super) attempts: u32,
    pub(super) last_error: Option<JobFailure>,
}

impl<'a> JobDocument<'a> {
    pub(super) fn parse(data: &'a [u8]) -> Result<Self, CodecError> {
        let invalid = |error| CodecError::new(format!("{EXPECTED_DOCUMENT}: {error}"));
        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(data).map_err(invalid)?;
        let text_of = |name| fields.get(name).map_or("null", |value| value.get());
        let attempts: Option<u32> = serde_json::from_str(text_of("attempts")).map_err(invalid)?;
        Ok(Self {
            args: fields
                .get("args")
                .ok_or_else(|| CodecError::new(EXPECTED_DOCUMENT))?,
            attempts: attempts.unwrap_or(0),
            // An error in another format must not keep the job from running.
            last_error: serde_json::from_str(text_of("last_error")).ok(),
        })
    }
}

const EXPECTED_DOCUMENT: &str = "expected a JSON object with the field args";

/// Encodes a job that has had no attempt.
pub(super) fn encode_new_job(args: &impl Serialize) -> Result<Bytes> {
    #[derive(Serialize)]
    struct NewJob<A> {
        args: A,
    }
    Ok(serde_json::to_vec(&NewJob { args })
        .map_err(CodecError::new)?
        .into())
}

/// Sets the attempts of a job, and its last error if there is a new one. Data that is no job stays
/// as it is, so that an operator can inspect it.
pub(super) fn set_attempts(
    data: &Bytes,
    attempts: u32,
    last_error: Option<JobFailure>,
) -> Result<Bytes> {
    #[derive(Serialize)]
    struct JobChanges {
        attempts: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        last_error: Option<JobFailure>,
    }
    if JobDocument::parse(data).is_err() {
        return Ok(data.clone());
    }
    Ok(set_fields(
        data,
        &JobChanges {
            attempts,
            last_error,
        },
    )?
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(message: &str) -> JobFailure {
        JobFailure::new(message.to_owned(), None, SystemTime::UNIX_EPOCH)
    }

    #[test]
    fn a_failure_keeps_the_bytes_of_the_arguments_and_unknown_fields() {
        let known = r#"{"trace": "a",  "args": {"z": 1.10, "a": 123456789012345678901234567890}"#;
        let data = Bytes::from(format!("{known}}}"));
        let failed = set_attempts(&data, 1, Some(failure("first"))).unwrap();
        let failed = set_attempts(&failed, 2, Some(failure("second"))).unwrap();
        assert!(failed.starts_with(known.as_bytes()));
        let document = JobDocument::parse(&failed).unwrap();
        assert_eq!(document.attempts, 2);
        assert_eq!(document.last_error, Some(failure("second")));
    }

    #[test]
    fn a_long_error_ends_between_two_characters() {
        assert_eq!(failure(&"€".repeat(5000)).message, "€".repeat(333));
    }

    #[test]
    fn only_the_arguments_are_required() {
        for (text, is_job) in [
            (r#"{"args":null}"#, true),
            (r#"{"args":1,"attempts":null,"last_error":"text"}"#, true),
            (r#"{"args":1,"attempts":-1}"#, false),
            (r#"{"image":17}"#, false),
            ("[1]", false),
            ("", false),
        ] {
            assert_eq!(
                JobDocument::parse(text.as_bytes()).is_ok(),
                is_job,
                "{text}"
            );
        }
    }
}
