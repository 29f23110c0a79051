//! The lines of a dump.
//!
//! Each line contains one znode. Parents come before their children. This is one line, wrapped:
//!
//! ```json
//! {"path":"/a","kind":"persistent","data":"text",
//!  "acl":[{"scheme":"world","id":"anyone","perms":"cdrwa"}]}
//! ```
//!
//! If the data is not UTF-8, it is in `data_base64`. The kind is `persistent`, `ephemeral`,
//! `container` or `ttl`. A `ttl` znode also has `ttl_ms`. The parent of sequential znodes has
//! `sequence_end`, so that later children sort after them.

use std::io;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize, de};
use serde_json::{Map, Value};
use zk_client::{Acl, Id};
use zk_proto::{EphemeralOwner, SessionId, TTL_MS_MAX};

use crate::acl::parse_perms;
use crate::output::{AclEntry, JsonData};

/// A line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DumpLine {
    pub(crate) path: String,
    #[serde(default)]
    pub(crate) kind: NodeKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ttl_ms: Option<i64>,
    /// The children with a lower number at the end of their names are sequential.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sequence_end: Option<i32>,
    #[serde(flatten)]
    pub(crate) data: JsonData,
    #[serde(default = "open_acl")]
    pub(crate) acl: Vec<AclEntry>,
}

/// The kind of a znode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum NodeKind {
    #[default]
    Persistent,
    Ephemeral,
    Container,
    Ttl,
}

/// The fields that a line for `load` can contain. `stat` is only for people, and `zk files snapshot
/// --json` prints it.
const KNOWN_FIELDS: [&str; 8] = [
    "path",
    "kind",
    "ttl_ms",
    "sequence_end",
    "data",
    "data_base64",
    "acl",
    "stat",
];

impl DumpLine {
    pub(crate) fn new(
        path: String,
        owner: EphemeralOwner,
        data: &[u8],
        acl: Vec<AclEntry>,
    ) -> Self {
        let (kind, ttl_ms) = match owner {
            EphemeralOwner::Persistent => (NodeKind::Persistent, None),
            EphemeralOwner::Container => (NodeKind::Container, None),
            EphemeralOwner::Ttl(ttl_ms) => (NodeKind::Ttl, Some(ttl_ms)),
            EphemeralOwner::Session(_) => (NodeKind::Ephemeral, None),
        };
        Self {
            path,
            kind,
            ttl_ms,
            sequence_end: None,
            data: JsonData::new(data),
            acl,
        }
    }

    /// Parses a line. Returns `None` for sessions and for the summary. `zk files snapshot --json`
    /// prints them too, but `load` does not need them.
    pub(crate) fn parse(line: &str) -> serde_json::Result<Option<Self>> {
        if line.trim().is_empty() {
            return Ok(None);
        }
        let fields: Map<String, Value> = serde_json::from_str(line)?;
        if fields.contains_key("session") || fields.contains_key("znodes") {
            return Ok(None);
        }
        match fields
            .keys()
            .find(|name| !KNOWN_FIELDS.contains(&name.as_str()))
        {
            Some(unknown) => Err(de::Error::unknown_field(unknown, &KNOWN_FIELDS)),
            None => serde_json::from_value(fields.into()).map(Some),
        }
    }

    pub(crate) fn owner(&self) -> anyhow::Result<EphemeralOwner> {
        Ok(match self.kind {
            NodeKind::Persistent => EphemeralOwner::Persistent,
            NodeKind::Ephemeral => EphemeralOwner::Session(UNKNOWN_SESSION),
            NodeKind::Container => EphemeralOwner::Container,
            NodeKind::Ttl => self
                .ttl_ms
                .filter(|ttl_ms| (1..=TTL_MS_MAX).contains(ttl_ms))
                .map(EphemeralOwner::Ttl)
                .with_context(|| format!("the kind ttl needs a ttl_ms from 1 to {TTL_MS_MAX}"))?,
        })
    }

    pub(crate) fn parse_acl(&self) -> anyhow::Result<Vec<Acl>> {
        ensure!(!self.acl.is_empty(), "an ACL needs at least one entry");
        let entries = self.acl.iter().map(|entry| {
            let perms = parse_perms(&entry.perms).map_err(anyhow::Error::msg)?;
            Ok(Acl::new(perms, Id::new(&entry.scheme, &entry.id)))
        });
        entries.collect()
    }
}

/// Stands for the owners of ephemeral znodes, which a dump does not name.
pub(crate) const UNKNOWN_SESSION: SessionId = SessionId(1);

fn open_acl() -> Vec<AclEntry> {
    vec![AclEntry::from(&Acl::open())]
}

/// ClickHouse Keeper reports an open ACL as an empty list, which other servers refuse in a create.
pub(super) fn to_entries(acl: &[Acl]) -> Vec<AclEntry> {
    if acl.is_empty() {
        return open_acl();
    }
    acl.iter().map(AclEntry::from).collect()
}

impl crate::output::Printable for DumpLine {
    fn write_text(&self, out: &mut dyn io::Write) -> io::Result<()> {
        serde_json::to_writer(&mut *out, self)?;
        writeln!(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_path_of_a_line_is_required() {
        let line: DumpLine = serde_json::from_str(r#"{"path":"/a"}"#).unwrap();
        assert_eq!(line.kind, NodeKind::Persistent);
        assert_eq!(line.data.bytes().unwrap(), b"");
        assert_eq!(line.parse_acl().unwrap(), [Acl::open()]);
    }

    #[test]
    fn an_empty_acl_is_dumped_as_an_open_acl() {
        assert_eq!(to_entries(&[]), open_acl());
    }

    #[test]
    fn an_error_names_the_wrong_field_of_a_line() {
        for (line, expected) in [
            (r#"{"path":"/a","dta":"x"}"#, "unknown field `dta`"),
            (r#"{"pth":"/a"}"#, "unknown field `pth`"),
            (r#"{"data":"x"}"#, "missing field `path`"),
            (r#"{"path":"/a","kind":"odd"}"#, "unknown variant `odd`"),
        ] {
            let error = DumpLine::parse(line).unwrap_err().to_string();
            assert!(error.contains(expected), "{line}: {error}");
        }
        assert_eq!(DumpLine::parse(r#"{"session":"0x1"}"#).unwrap(), None);
    }

    #[test]
    fn a_line_is_the_same_after_conversion_to_json_and_back() {
        let line = DumpLine {
            path: "/a/\u{e9}".to_owned(),
            kind: NodeKind::Ttl,
            ttl_ms: Some(1000),
            sequence_end: Some(7),
            data: JsonData::new(b"\xff"),
            acl: open_acl(),
        };
        let json = serde_json::to_string(&line).unwrap();
        assert_eq!(serde_json::from_str::<DumpLine>(&json).unwrap(), line);
    }

    #[test]
    fn each_kind_of_line_matches_the_golden_file() {
        let first = include_str!("../../../../../tests/golden/formats/dump.jsonl");
        let second = include_str!("../../../../../tests/golden/formats/dump-2.jsonl");
        for text in first.lines().chain(second.lines()) {
            let line = DumpLine::parse(text).unwrap().unwrap();
            assert_eq!(serde_json::to_string(&line).unwrap(), text);
        }
    }
}
