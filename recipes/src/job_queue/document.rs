//! The JSON document of a job. A change replaces only its own fields, so all other bytes stay.

use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::Bytes;
use humantime::format_rfc3339_millis;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::json;
use serde_json::value::RawValue;
use zk_client::__private::{describe_json_error, encode_json, skip_byte_order_mark};
use zk_client::{CodecError, Node};

use super::JobId;
use crate::error::Result;
use crate::layout::is_item_kind;
use crate::layout::json::set_fields;

/// The most bytes of an error that a job keeps.
const ERROR_BYTES_MAX: usize = 1000;

/// Texts that a job carries beside its arguments, such as the context of a trace.
pub type JobMeta = BTreeMap<String, String>;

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
    pub(super) fn new(message: String, host: Option<String>, time: SystemTime) -> Self {
        let time = Some(time);
        let failure = Self {
            message,
            host,
            time,
        };
        failure.shorten()
    }

    fn shorten(mut self) -> Self {
        while self.message.len() > ERROR_BYTES_MAX {
            self.message.pop();
        }
        self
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
    /// The UUID in `zk_job_id`, or else in `id`.
    pub(super) id: Option<JobId>,
    /// Whether the field `id` has a value of any kind.
    has_id_field: bool,
    pub(super) args: &'a RawValue,
    pub(super) meta: JobMeta,
    /// The number of failed attempts.
    pub(super) attempts: u32,
    pub(super) last_error: Option<JobFailure>,
}

impl<'a> JobDocument<'a> {
    pub(super) fn parse(data: &'a [u8]) -> Result<Self, CodecError> {
        let invalid = |error| {
            let error = describe_json_error(&error);
            CodecError::new(format!("{EXPECTED_DOCUMENT}: {error}"))
        };
        let data = skip_byte_order_mark(data)?;
        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(data).map_err(invalid)?;
        let text_of = |name| fields.get(name).map_or("null", |value| value.get());
        let attempts: Option<u32> = serde_json::from_str(text_of("attempts")).map_err(invalid)?;
        // An id or an error in another format must not keep the job from running.
        let last_error = fields.get("last_error");
        let last_error = last_error.and_then(|error| serde_json::from_str(error.get()).ok());
        let id_in = |name| serde_json::from_str(fields.get(name)?.get()).ok();
        Ok(Self {
            id: id_in("zk_job_id").or_else(|| id_in("id")),
            has_id_field: text_of("id") != "null",
            args: fields
                .get("args")
                .ok_or_else(|| CodecError::new(EXPECTED_DOCUMENT))?,
            meta: fields
                .get("meta")
                .map(|meta| parse_meta(meta))
                .unwrap_or_default(),
            attempts: attempts.unwrap_or(0),
            last_error: last_error.map(JobFailure::shorten),
        })
    }
}

/// Another producer may use the field for other data, which must not keep the job from running.
fn parse_meta(meta: &RawValue) -> JobMeta {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(meta.get()).unwrap_or_default();
    let parse_text =
        |(key, value): (_, &RawValue)| Some((key, serde_json::from_str(value.get()).ok()?));
    fields.into_iter().filter_map(parse_text).collect()
}

const EXPECTED_DOCUMENT: &str = "expected a JSON object with the field args";

/// Whether the data of a znode is a job.
fn is_job_document(data: &[u8]) -> bool {
    JobDocument::parse(data).is_ok()
}

/// Whether a znode with the name of a job is one. Any other znode belongs to somebody else.
pub(super) fn is_job_node(node: &Node) -> bool {
    is_item_kind(&node.stat) && is_job_document(&node.data)
}

/// The warning about a znode that fails [`is_job_node`].
pub(super) const NO_JOB: &str = "ignoring a znode that is no job; a job is persistent, has no \
                                 children, and is a JSON object with the field args";

/// Encodes a job that has had no attempt.
pub(super) fn encode_new_job(id: JobId, args: &impl Serialize, meta: &JobMeta) -> Result<Bytes> {
    // A worker decodes the arguments alone, so the document adds no level to their nesting.
    let args = encode_json(args)?;
    if meta.is_empty() {
        return Ok(format!(r#"{{"id":"{id}","args":{args}}}"#).into());
    }
    let meta = encode_json(meta)?;
    Ok(format!(r#"{{"id":"{id}","args":{args},"meta":{meta}}}"#).into())
}

/// The fields that a move writes.
#[derive(Debug, Serialize)]
pub(super) struct JobUpdate {
    #[serde(skip)]
    id: JobId,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) attempts: Option<u32>,
    /// `Some(None)` removes the error of an earlier attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_error: Option<Option<JobFailure>>,
}

impl JobUpdate {
    pub(super) const fn new(id: JobId) -> Self {
        Self {
            id,
            attempts: None,
            last_error: None,
        }
    }

    /// Also stores the id if the document lacks it. A value in `id` belongs to the producer, so it
    /// stays. Data that is no job stays as it is, so that an operator can inspect it.
    pub(super) fn apply_to(&self, data: &Bytes) -> Result<Bytes> {
        let Ok(document) = JobDocument::parse(data) else {
            return Ok(data.clone());
        };
        let updated = set_fields(data, self)?;
        if document.id == Some(self.id) {
            return Ok(updated.into());
        }
        let id_field = match document.has_id_field || document.id.is_some() {
            true => json!({ "zk_job_id": self.id }),
            false => json!({ "id": self.id }),
        };
        Ok(set_fields(&updated, &id_field)?.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(message: &str) -> JobFailure {
        JobFailure::new(message.to_owned(), None, SystemTime::UNIX_EPOCH)
    }

    fn record_failure(data: &Bytes, attempts: u32, message: &str) -> Bytes {
        let mut update = JobUpdate::new(JobId::random());
        update.attempts = Some(attempts);
        update.last_error = Some(Some(failure(message)));
        update.apply_to(data).unwrap()
    }

    #[test]
    fn a_failure_keeps_the_bytes_of_the_arguments_and_unknown_fields() {
        let known = r#"{"trace": "a",  "args": {"z": 1.10, "a": 123456789012345678901234567890}"#;
        let data = Bytes::from(format!("{known}}}"));
        let failed = record_failure(&data, 1, "first");
        let failed = record_failure(&failed, 2, "second");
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
    fn only_the_texts_of_an_object_count_as_meta() {
        for (meta, count) in [(r#"{"a":"b","n":1,"o":{}}"#, 1), ("[1]", 0), ("null", 0)] {
            let text = format!(r#"{{"args":1,"meta":{meta}}}"#);
            assert_eq!(
                JobDocument::parse(text.as_bytes()).unwrap().meta.len(),
                count
            );
        }
    }

    #[test]
    fn only_the_arguments_are_required() {
        for (text, is_job) in [
            (r#"{"args":null}"#, true),
            (r#"{"args":1,"attempts":null,"last_error":"text"}"#, true),
            (r#"{"args":1,"id":{"order":7}}"#, true),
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
