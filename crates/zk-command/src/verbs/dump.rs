//! Writes subtrees as JSON lines, and creates znodes from such lines.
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
#![expect(
    clippy::disallowed_methods,
    reason = "reads a file of znodes, on a thread of its own"
)]

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use futures::{Stream, StreamExt as _, stream};
use serde::{Deserialize, Serialize, de};
use serde_json::{Map, Value};
use tokio::sync::mpsc;
use zk_client::ops::{Pending, SetAcl};
use zk_client::{Acl, Created, ErrorKind, Handle, Id, Perms};
use zk_proto::EphemeralOwner;

use crate::acl::parse_perms;
use crate::error::{CliError, Result, is_connection_error};
use crate::output::{AclEntry, JsonData, Printer, TextOrJson};
use crate::session::CliSession;

/// The action of `load` for a znode that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExistingNodePolicy {
    /// Stop with an error
    Fail,
    /// Leave the znode unchanged
    Keep,
    /// Replace its data and ACL
    Overwrite,
}

/// A line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DumpLine {
    pub(crate) path: String,
    #[serde(default)]
    pub(crate) kind: NodeKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ttl_ms: Option<u64>,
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
            EphemeralOwner::Ttl(ttl_ms) => (NodeKind::Ttl, u64::try_from(ttl_ms).ok()),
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
    fn parse(line: &str) -> serde_json::Result<Option<Self>> {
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
}

fn open_acl() -> Vec<AclEntry> {
    vec![AclEntry::from(&Acl::open())]
}

/// The parent of the servers' own znodes. A dump contains them only on request.
pub(crate) const SYSTEM_PATH: &str = "/zookeeper";
/// The znodes that every ensemble has. `load` does not change them.
pub(crate) const BUILT_IN_PATHS: [&str; 3] = [SYSTEM_PATH, "/zookeeper/config", "/zookeeper/quota"];

pub(super) async fn dump(session: &CliSession, top: &str) -> Result {
    let zk: &Handle = session.chroot_handle();
    let system = SYSTEM_PATH.strip_prefix(zk.root().trim_end_matches('/'));
    let walk = zk.walk_with(top, |zk, path| {
        let node = zk.get(path).submit();
        let acl = zk.get_acl(path).submit();
        let children = zk.child_pages(path).names();
        async move { Ok(((node.await?, acl.await?.0), children.await?.names)) }
    });
    let mut walk = walk.prune(move |path, _| Some(path) == system);
    while let Some(visited) = walk.try_next().await? {
        let (node, acl) = visited.content;
        if let Some(masked) = acl.iter().find(|acl| is_digest_masked(acl)) {
            return Err(CliError::InvalidData(format!(
                "the ACL of {} hides {}: log in with --auth as an identity that has the \
                 permission a",
                visited.path, masked.id.id
            )));
        }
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
    Ok(())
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

/// The highest number of unanswered creations.
const CREATES_IN_FLIGHT_MAX: usize = 256;

/// The highest total length of their lines. A single longer line is also allowed. This is half of
/// the client's limit. Above that limit, the client would reject a creation, and the creations of
/// its children would fail.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;

/// The number of lines that are read in advance.
const READ_AHEAD_LINES_MAX: usize = 16;

#[derive(Debug, Default)]
struct LoadCounts {
    created: usize,
    overwritten: usize,
    kept: usize,
    ephemeral: usize,
}

/// Creates znodes from lines. The oldest unanswered creation comes first. The server applies
/// creations in order, so a parent exists before its children.
struct DumpLoader<'a> {
    zk: &'a Handle,
    input_name: Cow<'a, str>,
    existing: ExistingNodePolicy,
    in_flight: VecDeque<(PendingCreate, Pending<Created>)>,
    /// The ACLs that are set when all znodes exist.
    deferred_acls: Vec<(usize, SetAcl)>,
    counts: LoadCounts,
}

/// A line that was read from the input.
struct InputLine {
    number: usize,
    bytes: usize,
    node: Result<DumpLine>,
}

/// A line whose znode is being created.
struct PendingCreate {
    number: usize,
    bytes: usize,
    node: DumpLine,
    acl: Vec<Acl>,
    /// Whether the znode has an open ACL for now, because its own ACL would not allow the creation
    /// of its children. The own ACL is set when the children exist.
    has_temporary_open_acl: bool,
}

pub(super) async fn load(
    session: &CliSession,
    out: Printer,
    existing: ExistingNodePolicy,
    file: Option<&Path>,
) -> Result {
    let input: Box<dyn Read + Send> = match file {
        None => Box::new(io::stdin()),
        Some(path) => match File::open(path) {
            Ok(file) => Box::new(file),
            Err(error) => {
                let what = format!("cannot open {}: {error}", path.display());
                return Err(CliError::InvalidData(what));
            }
        },
    };
    let name = file.map_or("standard input".into(), |path| path.to_string_lossy());
    let mut lines = spawn_line_reader(input);
    let lines = stream::poll_fn(|cx| lines.poll_recv(cx));
    load_lines(session.chroot_handle(), existing, name, lines)
        .await?
        .print(out)
}

async fn load_lines(
    zk: &Handle,
    existing: ExistingNodePolicy,
    input_name: Cow<'_, str>,
    lines: impl Stream<Item = InputLine> + Unpin,
) -> Result<LoadCounts> {
    let mut loader = DumpLoader {
        zk,
        input_name,
        existing,
        in_flight: VecDeque::new(),
        deferred_acls: Vec::new(),
        counts: LoadCounts::default(),
    };
    let mut loaded = loader.submit_all(lines).await;
    while !loader.in_flight.is_empty() {
        loaded = loaded.and(loader.finish_oldest_create().await);
    }
    // The ACLs are also set after a failure, so that no znode keeps the open ACL.
    loaded.and(loader.set_deferred_acls().await)?;
    Ok(loader.counts)
}

/// Reads lines in another thread, because the runtime's thread must keep the session alive while
/// the input pauses. The thread ends at the end of the input, or when the receiver is dropped.
fn spawn_line_reader(input: impl Read + Send + 'static) -> mpsc::Receiver<InputLine> {
    let (sender, lines) = mpsc::channel(READ_AHEAD_LINES_MAX);
    std::thread::spawn(move || {
        let lines = (1..).zip(BufReader::new(input).lines());
        for line in lines.filter_map(parse_node_line) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}

impl DumpLoader<'_> {
    async fn submit_all(&mut self, mut lines: impl Stream<Item = InputLine> + Unpin) -> Result {
        let mut next = lines.next().await;
        while let Some(line) = next {
            next = lines.next().await;
            while !self.can_submit(line.bytes) {
                self.finish_oldest_create().await?;
            }
            let number = line.number;
            let submitted = self.submit(line, next.as_ref());
            submitted.map_err(|error| self.with_line_number(number, error))?;
        }
        Ok(())
    }

    /// Whether a line with this length can be submitted now.
    fn can_submit(&self, bytes: usize) -> bool {
        let lines = self.in_flight.iter().map(|(line, _)| line.bytes);
        let bytes = lines.sum::<usize>() + bytes;
        self.in_flight.is_empty()
            || self.in_flight.len() < CREATES_IN_FLIGHT_MAX && bytes <= IN_FLIGHT_BYTES_MAX
    }

    fn submit(&mut self, input: InputLine, next: Option<&InputLine>) -> Result {
        let node = input.node?;
        let next = next.and_then(|next| next.node.as_ref().ok());
        let acl = to_acl(&node.acl)?;
        let has_children = next.is_some_and(|next| is_descendant(&next.path, &node.path));
        let line = PendingCreate {
            has_temporary_open_acl: has_children
                && !acl.iter().any(|acl| acl.perms.intersects(Perms::CREATE)),
            number: input.number,
            bytes: input.bytes,
            node,
            acl,
        };
        if let Some(created) = self.submit_create(&line)? {
            self.in_flight.push_back((line, created));
        }
        Ok(())
    }

    /// Submits the creation of a line's znode. Returns `None` if there is nothing to create.
    fn submit_create(&mut self, line: &PendingCreate) -> Result<Option<Pending<Created>>> {
        let node = &line.node;
        if BUILT_IN_PATHS.contains(&node.path.as_str()) {
            self.counts.kept += 1;
            return Ok(None);
        }
        let data = node.data.bytes().map_err(CliError::InvalidData)?;
        let mut acl = line.acl.clone();
        if line.has_temporary_open_acl {
            acl.push(Acl::new(Perms::CREATE | Perms::ADMIN, Id::anyone()));
        }
        let create = self.zk.create(node.path.clone(), data).acl(acl);
        let create = match (node.kind, node.ttl_ms) {
            (NodeKind::Persistent, _) => create,
            (NodeKind::Container, _) => create.container(),
            (NodeKind::Ttl, Some(ttl_ms)) => create.ttl(Duration::from_millis(ttl_ms)),
            (NodeKind::Ttl, None) => {
                return Err(CliError::InvalidData("ttl without ttl_ms".to_owned()));
            }
            // An ephemeral znode would be deleted at the end of this session.
            (NodeKind::Ephemeral, _) => {
                self.counts.ephemeral += 1;
                return Ok(None);
            }
        };
        Ok(Some(create.submit()))
    }

    /// Waits for the reply to the oldest creation.
    async fn finish_oldest_create(&mut self) -> Result {
        let Some((line, created)) = self.in_flight.pop_front() else {
            return Ok(());
        };
        let number = line.number;
        let settled = self.on_create_result(line, created.await).await;
        settled.map_err(|error| self.with_line_number(number, error))
    }

    async fn on_create_result(
        &mut self,
        line: PendingCreate,
        created: zk_client::Result<Created>,
    ) -> Result {
        let PendingCreate { node, acl, .. } = line;
        match created {
            Ok(_) => self.counts.created += 1,
            Err(error) if error.kind() == ErrorKind::NodeExists => match self.existing {
                ExistingNodePolicy::Keep => {
                    self.counts.kept += 1;
                    return Ok(());
                }
                // The root always exists.
                ExistingNodePolicy::Fail if node.path != "/" => {
                    let what = format!("Node already exists: {}; see --existing", node.path);
                    return Err(CliError::InvalidData(what));
                }
                ExistingNodePolicy::Fail | ExistingNodePolicy::Overwrite => {
                    let data = node.data.bytes().map_err(CliError::InvalidData)?;
                    self.zk.set(node.path.clone(), data).await?;
                    if !line.has_temporary_open_acl {
                        self.zk.set_acl(node.path.clone(), &acl[..]).await?;
                    }
                    self.counts.overwritten += 1;
                }
            },
            Err(error) => return Err(error.into()),
        }
        if line.has_temporary_open_acl {
            let set = self.zk.set_acl(node.path, acl);
            self.deferred_acls.push((line.number, set));
        }
        Ok(())
    }

    /// Sets the own ACLs of the znodes that were open for their children. If one fails, it still
    /// sets the others.
    async fn set_deferred_acls(&mut self) -> Result {
        let deferred_acls = std::mem::take(&mut self.deferred_acls).into_iter();
        let in_flight: Vec<_> = deferred_acls
            .map(|(number, set)| (number, set.into_future()))
            .collect();
        let mut closed = Ok(());
        for (number, set) in in_flight {
            let set = set
                .await
                .map_err(|error| self.with_line_number(number, error.into()));
            closed = closed.and(set.map(drop));
        }
        closed
    }

    /// Adds the number of the line to an error. It does not do this for a lost connection.
    fn with_line_number(&self, number: usize, error: CliError) -> CliError {
        let name = &self.input_name;
        match error {
            CliError::Client(lost) if is_connection_error(lost.kind()) => lost.into(),
            error => CliError::InvalidData(format!("{name}, line {number}: {error}")),
        }
    }
}

/// Parses a line. Returns `None` if the line contains no znode.
fn parse_node_line((number, line): (usize, io::Result<String>)) -> Option<InputLine> {
    let bytes = line.as_ref().map_or(0, String::len);
    let parsed = match line {
        Ok(line) if line.trim().is_empty() => return None,
        Ok(line) => {
            DumpLine::parse(&line).map_err(|error| CliError::InvalidData(error.to_string()))
        }
        Err(error) => Err(error.into()),
    };
    let node = parsed.transpose()?;
    Some(InputLine {
        number,
        bytes,
        node,
    })
}

/// Whether `path` is a descendant of `parent`.
fn is_descendant(path: &str, parent: &str) -> bool {
    let rest = path.strip_prefix(parent.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.starts_with('/'))
}

fn to_acl(entries: &[AclEntry]) -> Result<Vec<Acl>> {
    let entries = entries.iter().map(|entry| {
        let perms = parse_perms(&entry.perms).map_err(CliError::InvalidData)?;
        Ok(Acl::new(perms, Id::new(&entry.scheme, &entry.id)))
    });
    entries.collect()
}

impl LoadCounts {
    fn print(&self, out: Printer) -> Result {
        Ok(out.print(&TextOrJson {
            text: format!(
                "{} created, {} overwritten, {} kept, {} ephemeral znodes skipped",
                self.created, self.overwritten, self.kept, self.ephemeral
            ),
            json: serde_json::json!({
                "created": self.created,
                "overwritten": self.overwritten,
                "kept": self.kept,
                "ephemeral_left_out": self.ephemeral,
            }),
        })?)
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
        assert_eq!(to_acl(&line.acl).unwrap(), [Acl::open()]);
    }

    #[test]
    fn an_empty_acl_is_dumped_as_an_open_acl() {
        assert_eq!(to_acl(&to_entries(&[])).unwrap(), [Acl::open()]);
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
}
