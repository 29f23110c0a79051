//! Writes subtrees as JSON lines, which `zk load` reads.
//!
//! Each line contains one znode. Parents come before their children. This is one line, wrapped:
//!
//! ```json
//! {"path":"/a","kind":"persistent","data":"text",
//!  "acl":[{"scheme":"world","id":"anyone","perms":"cdrwa"}]}
//! ```
//!
//! If the data is not UTF-8, it is in `data_base64`. The kind is `persistent`, `ephemeral`,
//! `container` or `ttl`. A `ttl` znode also has `ttl_ms`. Servers do not report to clients which
//! znodes are containers or have a TTL, so a dump contains them as persistent znodes. `zk files
//! snapshot --json` prints their real kind.

use std::io;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize, de};
use serde_json::{Map, Value};
use zk_client::{Acl, Handle, Id};
use zk_proto::{EphemeralOwner, SessionId, TTL_MS_MAX};

use super::partial_walk::{SkippedNodes, walk_past_refusals};
use crate::acl::parse_perms;
use crate::error::{CliError, Result};
use crate::output::{AclEntry, Escaped, JsonData, Printer};
use crate::session::CliSession;

/// A line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DumpLine {
    pub(crate) path: String,
    #[serde(default)]
    pub(crate) kind: NodeKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ttl_ms: Option<i64>,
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
const KNOWN_FIELDS: [&str; 7] = [
    "path",
    "kind",
    "ttl_ms",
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

/// The parent of the servers' own znodes. A dump contains them only on request.
pub(crate) const SYSTEM_PATH: &str = "/zookeeper";
/// The znodes that every ensemble has. `load` does not change them.
pub(crate) const BUILT_IN_PATHS: [&str; 3] = [SYSTEM_PATH, "/zookeeper/config", "/zookeeper/quota"];

/// A znode that cannot be copied is left out with its descendants, so that `load` accepts the rest.
pub(super) async fn dump(session: &CliSession, out: Printer, top: &str) -> Result {
    let zk: &Handle = session.chroot_handle();
    let system = SYSTEM_PATH.strip_prefix(zk.root().trim_end_matches('/'));
    let walk = walk_past_refusals(zk, top, |zk, path| {
        let node = zk.get(path).submit();
        let acl = zk.get_acl(path).submit();
        let children = zk.child_pages(path).names();
        let path = path.to_owned();
        async move {
            let (node, (acl, _)) = (node.await?, acl.await?);
            reject_masked_acl(&path, &acl)?;
            Ok(((node, acl), children.await?.names))
        }
    });
    let mut walk = walk.prune(move |path, _| Some(path) == system);
    let mut skipped = SkippedNodes::new(out);
    while let Some(visited) = walk.try_next().await? {
        let Some((node, acl)) = skipped.check(visited.depth, visited.content)? else {
            continue;
        };
        let line = DumpLine {
            kind: match node.stat.ephemeral_owner {
                0 => NodeKind::Persistent,
                _ => NodeKind::Ephemeral,
            },
            ttl_ms: None,
            data: JsonData::new(&node.data),
            acl: to_entries(&acl),
            path: visited.path,
        };
        // The format is always JSON, because `load` reads it.
        Printer::new(true).print(&line)?;
    }
    skipped.finish()
}

fn reject_masked_acl(path: &str, acl: &[Acl]) -> Result {
    match acl.iter().find(|entry| is_digest_masked(entry)) {
        None => Ok(()),
        Some(masked) => Err(CliError::InvalidData(format!(
            "the ACL of {path} hides {}: log in with --auth as an identity that has the \
             permission a",
            Escaped(&masked.id.id)
        ))),
    }
}

/// ClickHouse Keeper reports an open ACL as an empty list, which other servers refuse in a create.
fn to_entries(acl: &[Acl]) -> Vec<AclEntry> {
    if acl.is_empty() {
        return open_acl();
    }
    acl.iter().map(AclEntry::from).collect()
}

/// Servers replace the hash of a digest identity by `x` if the client may not change the ACL.
fn is_digest_masked(acl: &Acl) -> bool {
    acl.id.scheme == "digest" && acl.id.id.ends_with(":x")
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
            data: JsonData::new(b"\xff"),
            acl: open_acl(),
        };
        let json = serde_json::to_string(&line).unwrap();
        assert_eq!(serde_json::from_str::<DumpLine>(&json).unwrap(), line);
    }

    #[test]
    fn each_kind_of_line_matches_the_golden_file() {
        let golden = include_str!("../../../../tests/golden/formats/dump.jsonl");
        for text in golden.lines() {
            let line = DumpLine::parse(text).unwrap().unwrap();
            assert_eq!(serde_json::to_string(&line).unwrap(), text);
        }
    }
}
