//! The znodes of a configuration.
//!
//! ```text
//!  <path>/staged                 persistent, no children: {"share": 0.1, "value": {"limit": 200}}
//!                                or, for another format:  {"share": 0.1, "base64": "bGltaXQ="}
//!                                either can also have:    "canaries": ["web-1"], "note": {…}
//!  <path>/staged-instances       persistent, no children: {"reports":{"<name>-<id>":<hash>}}
//!  <path>/history                persistent: empty, or {"lacking_writes":1,"first_revision":2}
//!  <path>/history/v-0000000017   persistent, no children: a value that was published
//!  <path>/history-notes/v-…      persistent, no children: {"author":"ann@ops-1", …}
//!  <path>/instances/<name>-<id>  ephemeral: {"seen":"0x1a", …}
//!  <path>/instances/exits/<0-63> persistent: the exit logs of the reports
//! ```
//!
//! An application can have its own znodes with these names, such as the key `staged` in a tree of
//! settings. So a znode belongs to the configuration only if its kind and its data fit too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use zk_client::{CodecError, Stat, Zxid};

use super::{is_reserved_name, unescape_name};
use crate::support::arguments::DURATION_MAX;
use crate::support::hash::StableHasher;

/// The child of a configuration that has its staged value.
pub const CONFIG_STAGED: &str = "staged";

/// The directory of a configuration's revisions.
pub const CONFIG_HISTORY: &str = "history";

/// The directory of the reports of a configuration's instances.
pub const CONFIG_REPORTS: &str = "instances";

/// The directory of the notes of a configuration's revisions. A dump lists it after the history.
pub const CONFIG_NOTES: &str = "history-notes";

/// The child of a configuration that lists the instances which reported when a value was staged.
pub const CONFIG_ROSTER: &str = "staged-instances";

/// The child of the reports' directory that has their exit logs.
pub(crate) const REPORT_EXIT_LOGS: &str = "exits";

/// An instance confirms a value after this time, unless the value's note has another one.
pub(crate) const MIN_READY_DEFAULT: Duration = Duration::from_secs(2);

/// Precedes the sequence number of a revision.
pub(crate) const REVISION_PREFIX: &str = "v-";

/// No report is longer. The reason of a rejection has at most 500 characters.
const REPORT_BYTES_MAX: usize = 8 << 10;

/// Whether the znode `<path>/staged` is a staged value.
#[must_use]
pub fn is_staged_value(data: &[u8], stat: &Stat) -> bool {
    StagedValue::from_node(data, stat).is_ok()
}

/// Returns `None` if the znode `<path>/staged` is no staged value.
#[must_use]
pub fn describe_staged_value(data: &[u8], stat: &Stat) -> Option<StagedSummary> {
    let staged = StagedValue::from_node(data, stat).ok()?;
    Some(StagedSummary {
        share: staged.share,
        canaries: staged.canaries,
        note: staged.note,
    })
}

/// A staged value without its data.
#[derive(Debug, Serialize)]
pub struct StagedSummary {
    share: f64,
    canaries: Vec<String>,
    note: ChangeNote,
}

/// Whether the znode `<path>/history`, whose children have these names, is a history. Once it has
/// revisions, it stays one, whatever another client adds to it.
#[must_use]
pub fn is_config_history(data: &[u8], stat: &Stat, names: &[String]) -> bool {
    let has_revision = names.iter().any(|name| parse_revision_name(name).is_some());
    let is_unused = stat.ephemeral_owner == 0
        && GapRecord::decode(data).is_some()
        && names.iter().all(|name| is_reserved_name(name));
    has_revision || is_unused
}

/// Returns the number in the name of a revision, or `None` for any other name, such as `v-7`.
#[must_use]
pub fn parse_revision_name(name: &str) -> Option<i32> {
    let digits = name.strip_prefix(REVISION_PREFIX)?;
    let is_sequence = digits.len() == 10 && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| is_sequence)
}

/// Whether a child of the history is a revision. A revision can have any data.
#[must_use]
pub fn is_config_revision(name: &str, stat: &Stat) -> bool {
    parse_revision_name(name).is_some() && is_persistent_leaf(stat)
}

/// Whether this is the name of a report.
#[must_use]
pub fn is_config_report(name: &str) -> bool {
    parse_report_name(name).is_some()
}

/// Whether a child of `<path>/instances` is a report.
#[must_use]
pub fn is_config_report_node(name: &str, data: &[u8], stat: &Stat) -> bool {
    is_config_report(name)
        && stat.ephemeral_owner != 0
        && data.len() <= REPORT_BYTES_MAX
        && decode_object(data).is_ok_and(|ReportHead { seen }| seen.starts_with("0x"))
}

/// Returns the name of the instance that has the report with this name.
pub(crate) fn parse_report_name(name: &str) -> Option<String> {
    let (instance, id) = name.rsplit_once('-')?;
    let is_id = id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    unescape_name(instance).filter(|_| is_id)
}

/// A znode in which a configuration above it keeps data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConfigPart {
    Staged,
    Roster,
    History,
    Revision,
    Notes,
    Note,
}

impl ConfigPart {
    /// The part that would have this path.
    pub(crate) fn of_path(path: &str) -> Option<Self> {
        let mut names = path.rsplit('/');
        match (names.next()?, names.next()?) {
            (CONFIG_STAGED, _) => Some(Self::Staged),
            (CONFIG_ROSTER, _) => Some(Self::Roster),
            (CONFIG_HISTORY, _) => Some(Self::History),
            (CONFIG_NOTES, _) => Some(Self::Notes),
            (name, CONFIG_NOTES) => parse_revision_name(name).map(|_| Self::Note),
            (name, CONFIG_HISTORY) => parse_revision_name(name).map(|_| Self::Revision),
            _ => None,
        }
    }

    /// Whether the znode at that path has the data of this part.
    pub(crate) fn is_stored_in(self, data: &[u8], stat: &Stat) -> bool {
        match self {
            Self::Staged => is_staged_value(data, stat),
            Self::Roster => InstanceRoster::from_node(data, stat).is_some(),
            Self::Notes => data.is_empty() && stat.num_children > 0,
            Self::Note => ChangeNote::from_node(data, stat).is_some(),
            Self::History => decode_object::<GapRecord>(data).is_ok(),
            Self::Revision => is_persistent_leaf(stat),
        }
    }
}

/// The content of `<path>/staged`.
#[derive(Debug, Clone)]
pub(crate) struct StagedValue {
    /// The share of the clients that use the value, from 0 to 1. It is 0 beside `canaries`, so a
    /// client that does not know that field keeps the published value.
    pub(crate) share: f64,
    /// The instances that report under these names use the value.
    pub(crate) canaries: Vec<String>,
    pub(crate) note: ChangeNote,
    pub(crate) data: Bytes,
}

impl StagedValue {
    /// Returns the reason if the znode is no staged value.
    pub(crate) fn from_node(data: &[u8], stat: &Stat) -> Result<Self, CodecError> {
        let staged = Self::decode(data)?;
        if !is_persistent_leaf(stat) {
            return Err(CodecError::new("the znode is ephemeral or has children"));
        }
        Ok(staged)
    }

    pub(crate) fn decode(json: &[u8]) -> Result<Self, CodecError> {
        let record: StagedRecord<'_> = decode_object(json)?;
        let data = match (record.base64, record.value) {
            (Some(base64), _) => BASE64_STANDARD
                .decode(base64)
                .map_err(|_| CodecError::new("the field base64 is not valid base64"))?,
            (None, Some(value)) => value.get().into(),
            (None, None) => return Err(CodecError::new("the field value is missing")),
        };
        if !(0.0..=1.0).contains(&record.share) {
            return Err(CodecError::new("the field share is not between 0 and 1"));
        }
        Ok(Self {
            share: record.share,
            canaries: record.canaries,
            note: record.note,
            data: data.into(),
        })
    }

    pub(crate) fn encode(&self) -> Result<Bytes, CodecError> {
        let value = serde_json::from_slice::<&RawValue>(&self.data).ok();
        // White space around the value would be lost.
        let value = value.filter(|value| value.get() == self.data);
        let record = StagedRecord {
            share: self.share,
            value,
            base64: value.is_none().then(|| BASE64_STANDARD.encode(&self.data)),
            canaries: self.canaries.clone(),
            note: self.note.clone(),
        };
        Ok(serde_json::to_vec(&record).map_err(CodecError::new)?.into())
    }

    /// Whether the value is for the instance that reports under `name`, and whose id has this hash.
    /// `czxid` is that of the staged znode, so each rollout selects other instances. When the share
    /// grows, the selected ones stay selected. An unknown id is selected by any share above 0.
    pub(crate) fn selects(
        &self,
        czxid: Zxid,
        name: Option<&str>,
        id: Option<StableHasher>,
    ) -> bool {
        let fraction = id.map_or(0.0, |id| {
            let hash = id.with_bytes(czxid.0.to_be_bytes()).finish();
            f64::from((hash >> 32) as u32) / f64::from(u32::MAX)
        });
        let is_named = self.canaries.iter().any(|canary| Some(&**canary) == name);
        is_named || fraction < self.share || self.share >= 1.0
    }
}

#[derive(Serialize, Deserialize)]
struct StagedRecord<'a> {
    share: f64,
    #[serde(borrow, default, deserialize_with = "read_any_json")]
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    canaries: Vec<String>,
    #[serde(default, skip_serializing_if = "ChangeNote::is_empty")]
    note: ChangeNote,
}

/// `null` is a value too.
fn read_any_json<'de, D: Deserializer<'de>>(json: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(json).map(Some)
}

/// The facts that a publisher stores with a revision or a staged value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeNote {
    /// The publisher, as it names itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The reason for the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) min_ready_ms: Option<u64>,
}

impl ChangeNote {
    /// Returns `None` if the znode is no note.
    pub(crate) fn from_node(data: &[u8], stat: &Stat) -> Option<Self> {
        let note = decode_object::<Self>(data).ok();
        note.filter(|note| !note.is_empty() && is_persistent_leaf(stat))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts and a number are valid JSON")
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The time for which an instance must survive the value before it confirms the value.
    pub(crate) fn min_ready(&self) -> Duration {
        let min_ready = self.min_ready_ms.map(Duration::from_millis);
        min_ready.unwrap_or(MIN_READY_DEFAULT).min(DURATION_MAX)
    }
}

/// The content of `<path>/staged-instances`. It belongs to the staged value with the same mzxid.
/// It is a znode of its own, because each instance reads the staged value.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct InstanceRoster {
    /// The hashed id of each instance by the name of its report, if the report has shown it.
    pub(crate) reports: BTreeMap<String, Option<StableHasher>>,
    /// The reports of the instances that earlier calls have staged the same value for.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) former_canaries: BTreeSet<String>,
    /// The rejection of one of these. Its report no longer shows it, unless it is still a canary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) former_rejection: Option<FormerRejection>,
}

/// An instance that has rejected the staged value, and its reason.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FormerRejection {
    pub(crate) instance: String,
    pub(crate) reason: String,
}

impl InstanceRoster {
    /// Returns `None` if the znode is no roster.
    pub(crate) fn from_node(data: &[u8], stat: &Stat) -> Option<Self> {
        decode_object(data)
            .ok()
            .filter(|_| is_persistent_leaf(stat))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.reports.is_empty() && self.former_canaries.is_empty()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts and numbers are valid JSON")
    }
}

/// The content of `<path>/history`: where the history last lacked a write. The default stands for a
/// history without a gap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GapRecord {
    /// How many writes of the value have no revision.
    pub(crate) lacking_writes: i32,
    /// Each value since this revision has a revision.
    pub(crate) first_revision: i32,
}

impl GapRecord {
    /// Returns `None` for foreign data.
    pub(crate) fn decode(data: &[u8]) -> Option<Self> {
        match data {
            [] => Some(Self::default()),
            _ => decode_object(data).ok(),
        }
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        serde_json::to_vec(&self).expect("two numbers are valid JSON")
    }
}

/// The field that each report has.
#[derive(Deserialize)]
struct ReportHead {
    seen: String,
}

const fn is_persistent_leaf(stat: &Stat) -> bool {
    stat.ephemeral_owner == 0 && stat.num_children == 0
}

/// Serde also reads a struct from an array, and would take the application's `[1, 2]` for a record.
fn decode_object<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, CodecError> {
    if json.trim_ascii_start().starts_with(b"[") {
        return Err(CodecError::new("expected an object, and not an array"));
    }
    serde_json::from_slice(json).map_err(CodecError::new)
}
