//! Zxids and session ids in JSON.

use std::fmt;

use serde::{Serialize, Serializer};

/// A zxid or a session id. In JSON it is hexadecimal text, such as `"0x1f"`, because JavaScript
/// rounds numbers above 2^53. Small ids are text too, so a field always has the same type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HexId(pub(crate) i64);

impl fmt::Display for HexId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

impl Serialize for HexId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
