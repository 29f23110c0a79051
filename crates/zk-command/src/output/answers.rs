//! The answers of the verbs.

use std::io::{self, Write};

use serde::{Serialize, Serializer};
use serde_json::json;
use zk_client::WatchEvent;
use zk_proto::{Acl, Stat, StatPersisted, Zxid};

use super::date::format_date;
use super::{DataEncoding, Escaped, HexId, JsonData, Printable, escape_field, with_data_field};
use crate::acl::format_perms;

/// A Stat in JSON, with the field names of Apache ZooKeeper. Snapshots do not contain the number of
/// children, and their `cversion` counts only the creations of children.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JsonStat {
    czxid: HexId,
    mzxid: HexId,
    ctime: i64,
    mtime: i64,
    version: i32,
    cversion: i32,
    aversion: i32,
    ephemeral_owner: HexId,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_length: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    num_children: Option<i32>,
    pzxid: HexId,
}

/// Copies the fields of a Stat. Clients and snapshots have different types for it.
macro_rules! to_json_stat {
    ($stat:ident, $data_length:expr, $num_children:expr) => {
        JsonStat {
            czxid: HexId($stat.czxid.0),
            mzxid: HexId($stat.mzxid.0),
            ctime: $stat.ctime,
            mtime: $stat.mtime,
            version: $stat.version,
            cversion: $stat.cversion,
            aversion: $stat.aversion,
            ephemeral_owner: HexId($stat.ephemeral_owner),
            data_length: $data_length,
            num_children: $num_children,
            pzxid: HexId($stat.pzxid.0),
        }
    };
}

impl From<Stat> for JsonStat {
    fn from(stat: Stat) -> Self {
        to_json_stat!(stat, Some(stat.data_length), Some(stat.num_children))
    }
}

impl JsonStat {
    /// The Stat of a znode in a snapshot. `data` is `None` if the znode has null data.
    pub(crate) fn from_snapshot(stat: StatPersisted, data: Option<&[u8]>) -> Self {
        let length = data.map(|data| i32::try_from(data.len()).unwrap_or(i32::MAX));
        to_json_stat!(stat, length, None)
    }

    /// Writes the same lines as zkCli.
    pub(crate) fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "cZxid = {}", self.czxid)?;
        writeln!(out, "ctime = {}", format_date(self.ctime))?;
        writeln!(out, "mZxid = {}", self.mzxid)?;
        writeln!(out, "mtime = {}", format_date(self.mtime))?;
        writeln!(out, "pZxid = {}", self.pzxid)?;
        writeln!(out, "cversion = {}", self.cversion)?;
        writeln!(out, "dataVersion = {}", self.version)?;
        writeln!(out, "aclVersion = {}", self.aversion)?;
        writeln!(out, "ephemeralOwner = {}", self.ephemeral_owner)?;
        match self.data_length {
            Some(length) => writeln!(out, "dataLength = {length}")?,
            None => writeln!(out, "no data")?,
        }
        match self.num_children {
            Some(number) => writeln!(out, "numChildren = {number}"),
            None => Ok(()),
        }
    }
}

fn write_stat(stat: Option<&JsonStat>, out: &mut dyn Write) -> io::Result<()> {
    stat.map_or(Ok(()), |stat| stat.write_text(out))
}

/// The Stat of a znode.
#[derive(Debug, Serialize)]
pub(crate) struct StatOutput {
    pub(crate) path: String,
    pub(crate) stat: JsonStat,
}

impl Printable for StatOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.stat.write_text(out)
    }
}

/// The data of a znode.
#[derive(Debug, Serialize)]
pub(crate) struct NodeOutput {
    pub(crate) path: String,
    #[serde(flatten)]
    pub(crate) fields: JsonData,
    #[serde(skip)]
    pub(crate) data: Vec<u8>,
    #[serde(skip)]
    pub(crate) encoding: DataEncoding,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stat: Option<JsonStat>,
}

impl NodeOutput {
    pub(crate) fn new(
        path: String,
        data: &[u8],
        encoding: DataEncoding,
        stat: Option<Stat>,
    ) -> Self {
        Self {
            path,
            fields: JsonData::new(data),
            data: data.to_vec(),
            encoding,
            stat: stat.map(JsonStat::from),
        }
    }
}

impl Printable for NodeOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.encoding.write(&self.data, out)?;
        write_stat(self.stat.as_ref(), out)
    }

    fn write_for_pipe(&self, out: &mut dyn Write) -> io::Result<()> {
        self.write_text(out)
    }
}

/// An item of a queue.
#[derive(Debug)]
pub(crate) struct ItemOutput<'a>(pub(crate) &'a [u8]);

impl Serialize for ItemOutput<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        with_data_field(json!({}), "item", self.0).serialize(out)
    }
}

impl Printable for ItemOutput<'_> {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", escape_field(self.0))
    }

    fn write_for_pipe(&self, out: &mut dyn Write) -> io::Result<()> {
        DataEncoding::Raw.write(self.0, out)
    }
}

/// The sorted children of a znode.
#[derive(Debug, Serialize)]
pub(crate) struct ChildrenOutput {
    path: String,
    children: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stat: Option<JsonStat>,
}

impl ChildrenOutput {
    pub(crate) fn new(path: String, mut children: Vec<String>, stat: Option<Stat>) -> Self {
        children.sort_unstable();
        Self {
            path,
            children,
            stat: stat.map(JsonStat::from),
        }
    }
}

impl Printable for ChildrenOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "[{}]", self.children.join(", "))?;
        write_stat(self.stat.as_ref(), out)
    }
}

/// An ACL.
#[derive(Debug, Serialize)]
pub(crate) struct AclOutput {
    path: String,
    acl: Vec<AclEntry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stat: Option<JsonStat>,
}

/// An entry of an ACL in JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub(crate) struct AclEntry {
    pub(crate) scheme: String,
    pub(crate) id: String,
    pub(crate) perms: String,
}

impl From<&Acl> for AclEntry {
    fn from(acl: &Acl) -> Self {
        Self {
            scheme: acl.id.scheme.clone(),
            id: acl.id.id.clone(),
            perms: format_perms(acl.perms),
        }
    }
}

impl AclOutput {
    pub(crate) fn new(path: String, acl: &[Acl], stat: Option<Stat>) -> Self {
        Self {
            path,
            acl: acl.iter().map(AclEntry::from).collect(),
            stat: stat.map(JsonStat::from),
        }
    }
}

impl Printable for AclOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        for entry in &self.acl {
            writeln!(out, "'{},'{}", Escaped(&entry.scheme), Escaped(&entry.id))?;
            writeln!(out, ": {}", entry.perms)?;
        }
        write_stat(self.stat.as_ref(), out)
    }
}

/// The path of a created znode.
#[derive(Debug, Serialize)]
pub(crate) struct CreatedOutput {
    pub(crate) created: String,
}

impl Printable for CreatedOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "Created {}", self.created)
    }
}

/// A number with a name.
#[derive(Debug, Serialize)]
pub(crate) struct CountOutput {
    pub(crate) path: String,
    pub(crate) count: usize,
}

impl Printable for CountOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.count)
    }
}

/// A message.
#[derive(Debug, Serialize)]
pub(crate) struct MessageOutput {
    pub(crate) message: String,
}

impl Printable for MessageOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.message)
    }
}

/// An answer whose text and JSON are given separately.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct TextOrJson<J = serde_json::Value> {
    pub(crate) json: J,
    #[serde(skip)]
    pub(crate) text: String,
}

impl<J: Serialize> Printable for TextOrJson<J> {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.text)
    }
}

/// A watch event.
#[derive(Debug, Serialize)]
pub(crate) struct EventOutput {
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zxid: Option<HexId>,
    /// Why events may be missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<String>,
    /// The cause as text for people.
    #[serde(skip)]
    reason: Option<String>,
}

impl EventOutput {
    pub(crate) fn new(event: &WatchEvent) -> Self {
        let (name, zxid) = match event {
            WatchEvent::Created { zxid, .. } => ("NodeCreated", *zxid),
            WatchEvent::Changed { zxid, .. } => ("NodeDataChanged", *zxid),
            WatchEvent::Deleted { zxid, .. } => ("NodeDeleted", *zxid),
            WatchEvent::Children { zxid, .. } => ("NodeChildrenChanged", *zxid),
            WatchEvent::Gap { since, .. } => ("Gap", Some(*since)),
            _ => ("Unknown", None),
        };
        let cause = match event {
            WatchEvent::Gap { cause, .. } => Some(cause),
            _ => None,
        };
        Self {
            event: name,
            path: event.path().map(str::to_owned),
            zxid: zxid.map(|Zxid(zxid)| HexId(zxid)),
            cause: cause.map(|cause| format!("{cause:?}")),
            reason: cause.map(ToString::to_string),
        }
    }
}

impl Printable for EventOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        // Servers before 3.9 do not report the transaction. Apache's client of 3.9 then prints -1.
        let zxid = self.zxid.map_or(-1, |HexId(zxid)| zxid);
        match (&self.path, &self.reason) {
            (_, Some(reason)) => writeln!(
                out,
                "Gap: events after zxid {zxid:#x} may be missing, because {reason}; read the \
                 znodes again"
            ),
            (path, None) => writeln!(
                out,
                "WatchedEvent state:SyncConnected type:{} path:{} zxid: {zxid}",
                self.event,
                path.as_deref().unwrap_or("")
            ),
        }
    }
}
