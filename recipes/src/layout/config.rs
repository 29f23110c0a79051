//! The znodes of a configuration.
//!
//! ```text
//!  <path>/staged                 persistent, no children: {"share": 0.1, "value": {"limit": 200}}
//!                                or, for another format:  {"share": 0.1, "base64": "bGltaXQ="}
//!  <path>/history                persistent: empty, or {"lacking_writes":1,"first_revision":2}
//!  <path>/history/v-0000000017   persistent, no children: a value that was published
//!  <path>/instances/<name>-<id>  ephemeral: {"seen":"0x1a", …}
//! ```
//!
//! An application can have its own znodes with these names, such as the key `staged` in a tree of
//! settings. So a znode belongs to the configuration only if its kind and its data fit too.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use zk_client::{CodecError, Stat};

use super::{is_reserved_name, unescape_name};

/// The child of a configuration that has its staged value.
pub const CONFIG_STAGED: &str = "staged";

/// The directory of a configuration's revisions.
pub const CONFIG_HISTORY: &str = "history";

/// The directory of the reports of a configuration's instances.
pub const CONFIG_REPORTS: &str = "instances";

/// Precedes the sequence number of a revision.
pub(crate) const REVISION_PREFIX: &str = "v-";

/// No report is longer. The reason of a rejection has at most 500 characters.
const REPORT_BYTES_MAX: usize = 8 << 10;

/// Whether the znode `<path>/staged` is a staged value.
#[must_use]
pub fn is_staged_value(data: &[u8], stat: &Stat) -> bool {
    StagedValue::from_node(data, stat).is_ok()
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
    History,
    Revision,
}

impl ConfigPart {
    /// The part that would have this path.
    pub(crate) fn of_path(path: &str) -> Option<Self> {
        let mut names = path.rsplit('/');
        match (names.next()?, names.next()?) {
            (CONFIG_STAGED, _) => Some(Self::Staged),
            (CONFIG_HISTORY, _) => Some(Self::History),
            (name, CONFIG_HISTORY) => parse_revision_name(name).map(|_| Self::Revision),
            _ => None,
        }
    }

    /// Whether the znode at that path has the data of this part.
    pub(crate) fn is_stored_in(self, data: &[u8], stat: &Stat) -> bool {
        match self {
            Self::Staged => is_staged_value(data, stat),
            Self::History => decode_object::<GapRecord>(data).is_ok(),
            Self::Revision => is_persistent_leaf(stat),
        }
    }
}

/// The content of `<path>/staged`.
pub(crate) struct StagedValue {
    /// The share of the clients that use the value, from 0 to 1.
    pub(crate) share: f64,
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
        let staged = if let Ok(BinaryRecord { share, base64 }) = decode_object(json) {
            let data = BASE64_STANDARD.decode(base64);
            let data = data
                .map_err(|_| CodecError::new("the field base64 is not valid base64"))?
                .into();
            Self { share, data }
        } else {
            let JsonRecord { share, value } = decode_object(json)?;
            let data = value.get().to_owned().into();
            Self { share, data }
        };
        if !(0.0..=1.0).contains(&staged.share) {
            return Err(CodecError::new("the field share is not between 0 and 1"));
        }
        Ok(staged)
    }

    pub(crate) fn encode(&self) -> Result<Bytes, CodecError> {
        let share = self.share;
        let json = match serde_json::from_slice::<&RawValue>(&self.data) {
            // White space around the value would be lost.
            Ok(value) if value.get() == self.data => {
                serde_json::to_vec(&JsonRecord { share, value })
            }
            _ => {
                let base64 = BASE64_STANDARD.encode(&self.data);
                serde_json::to_vec(&BinaryRecord { share, base64 })
            }
        };
        Ok(json.map_err(CodecError::new)?.into())
    }
}

#[derive(Serialize, Deserialize)]
struct JsonRecord<'a> {
    share: f64,
    #[serde(borrow)]
    value: &'a RawValue,
}

#[derive(Serialize, Deserialize)]
struct BinaryRecord {
    share: f64,
    base64: String,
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
