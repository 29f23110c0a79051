//! One pass of a dump.
//!
//! ```text
//! list each znode, ──► compare it with the index ──► read data and ACL, ──► write the line
//! with its Stat        of the pass before            if it has changed      and the next index
//! ```
//!
//! The Stat has the length of the data, so the reads that run ahead have a limit in bytes.

use std::cmp::Ordering;
use std::mem;
use std::pin::pin;

use futures::future::{join, try_join};
use futures::{TryStreamExt as _, stream};
use tokio::sync::{Semaphore, SemaphorePermit};
use zk_client::__private::PIPELINE_DEPTH;
use zk_client::ops::{Visited, Walk};
use zk_client::{Acl, ErrorKind, Handle, Stat};
use zk_proto::{EphemeralOwner, Zxid};

use super::line::to_entries;
use super::spool::{IndexEntry, IndexReader, IndexWriter, LineSpool, NodeVersion};
use super::{DumpLine, NodeKind, SYSTEM_PATH, UNKNOWN_SESSION};
use crate::error::{CliError, Result};
use crate::output::Escaped;
use crate::restore::find_sequence_end;
use crate::verbs::partial_walk::{SkippedNodes, walk_past_refusals};

/// The most data that a pass has requested and not yet written, unless one znode is larger.
const READ_AHEAD_BYTES_MAX: u32 = 16 << 20;

/// All that the passes have seen of a subtree.
pub(super) struct SubtreeCopy<'a> {
    zk: &'a Handle,
    top: &'a str,
    pub(super) lines: LineSpool,
    pub(super) index: IndexWriter,
    pub(super) skipped: SkippedNodes,
    /// Whether a server has not reported the kind of a znode.
    pub(super) has_unknown_kinds: bool,
    /// The last znode of this pass that cannot be copied, with a final slash.
    refused_prefix: Option<String>,
}

/// What the list of a znode's children shows about the znode itself.
struct Listing {
    stat: Stat,
    owner: Option<EphemeralOwner>,
    sequence_end: Option<i32>,
}

type ListedNode = Visited<Result<Listing>>;

/// A znode, compared with the pass before.
enum Difference {
    Unchanged(IndexEntry),
    Gone(IndexEntry),
    /// The znode is new, or has changed since this entry.
    Changed(ListedNode, Option<IndexEntry>),
}

/// A [`Difference`] with the result of its read. The line is `None` for a znode that is deleted by
/// now, and for a znode that needs no read.
type ReadDifference<'s> = (Difference, Result<Option<DumpLine>>, SemaphorePermit<'s>);

impl<'a> SubtreeCopy<'a> {
    pub(super) fn new(zk: &'a Handle, top: &'a str, skipped: SkippedNodes) -> Self {
        Self {
            zk,
            top,
            lines: LineSpool::new(),
            index: IndexWriter::new(),
            skipped,
            has_unknown_kinds: false,
            refused_prefix: None,
        }
    }

    /// Brings the copy up to date. Returns whether it is the state of one moment.
    pub(super) async fn run_pass(&mut self) -> Result<bool> {
        // The session sends its requests in order, so this one precedes the walk.
        let first_zxid = read_last_zxid(self.zk, self.top);
        let (first_zxid, has_changed) = join(first_zxid, self.copy_changes()).await;
        if !has_changed? {
            return Ok(true);
        }
        // If the ensemble has committed nothing meanwhile, no further pass is necessary.
        Ok(first_zxid.is_some() && first_zxid == read_last_zxid(self.zk, self.top).await)
    }

    /// Returns whether any znode has changed since the pass before.
    async fn copy_changes(&mut self) -> Result<bool> {
        let index = mem::replace(&mut self.index, IndexWriter::new());
        let comparison = Comparison {
            walk: list_subtree(self.zk, self.top),
            index: index.into_reader()?,
            listed: None,
            entry: None,
        };
        let zk = self.zk;
        let room = &Semaphore::new(READ_AHEAD_BYTES_MAX as usize);
        let reads = stream::try_unfold(comparison, |mut comparison| async move {
            let Some(difference) = comparison.next().await? else {
                return Ok::<_, CliError>(None);
            };
            let permit = room.acquire_many(difference.bytes_to_read()).await;
            let permit = permit.expect("nothing closes the semaphore");
            Ok(Some((read_difference(zk, difference, permit), comparison)))
        });
        let mut reads = pin!(reads.try_buffered(PIPELINE_DEPTH));
        let mut has_changed = false;
        self.refused_prefix = None;
        while let Some((difference, line, _permit)) = reads.try_next().await? {
            has_changed |= !matches!(difference, Difference::Unchanged(_));
            let entry = match difference {
                Difference::Unchanged(entry) => Some(entry),
                Difference::Gone(entry) => Some(into_gone(entry)),
                Difference::Changed(listed, earlier) => self.record_read(listed, line, earlier)?,
            };
            if let Some(entry) = entry {
                self.append_entry(&entry)?;
            }
        }
        Ok(has_changed)
    }

    /// Stores the line of a znode, or reports why it has none. Returns the znode's entry.
    fn record_read(
        &mut self,
        listed: ListedNode,
        line: Result<Option<DumpLine>>,
        earlier: Option<IndexEntry>,
    ) -> Result<Option<IndexEntry>> {
        let mut entry = IndexEntry {
            version: version_of(&listed),
            path: listed.path,
            line: None,
            is_ephemeral: false,
            is_gone: false,
        };
        let is_reported = self.is_below_refused(&entry.path)
            || earlier.as_ref().is_some_and(|entry| entry.line.is_none());
        match listed.content.and_then(|listing| Ok((listing, line?))) {
            Ok((_, None)) if listed.depth == 0 => return Err(CliError::NodeMissing(entry.path)),
            Ok((_, None)) => return Ok(earlier.map(into_gone)),
            Ok((listing, Some(line))) => {
                self.has_unknown_kinds |= listing.owner.is_none();
                entry.is_ephemeral = line.kind == NodeKind::Ephemeral;
                entry.line = Some(self.lines.append(&line)?);
            }
            Err(_) if is_reported => {}
            Err(refusal) => _ = self.skipped.check::<()>(listed.depth, Err(refusal))?,
        }
        Ok(Some(entry))
    }

    fn append_entry(&mut self, entry: &IndexEntry) -> Result {
        if entry.line.is_none() && !self.is_below_refused(&entry.path) {
            self.refused_prefix = Some(format!("{}/", entry.path));
        }
        self.index.append(entry)
    }

    fn is_below_refused(&self, path: &str) -> bool {
        let prefix = self.refused_prefix.as_ref();
        prefix.is_some_and(|prefix| path.starts_with(prefix))
    }
}

/// Merges a walk with the index of the pass before. Both have the same order.
struct Comparison {
    walk: Walk<Result<Listing>>,
    index: IndexReader,
    /// The next znode of the walk, and the next one of the index.
    listed: Option<ListedNode>,
    entry: Option<IndexEntry>,
}

impl Comparison {
    async fn next(&mut self) -> Result<Option<Difference>> {
        if self.listed.is_none() {
            self.listed = self.walk.try_next().await?;
        }
        if self.entry.is_none() {
            self.entry = self.index.next()?;
        }
        let order = match (&self.listed, &self.entry) {
            (Some(listed), Some(entry)) => listed.path.split('/').cmp(entry.path.split('/')),
            _ => Ordering::Equal,
        };
        let listed = self.listed.take_if(|_| order.is_le());
        let entry = self.entry.take_if(|_| order.is_ge());
        Ok(Some(match (listed, entry) {
            (None, None) => return Ok(None),
            (None, Some(entry)) if entry.is_gone => Difference::Unchanged(entry),
            (None, Some(entry)) => Difference::Gone(entry),
            (Some(listed), Some(entry))
                if !entry.is_gone && entry.version == version_of(&listed) =>
            {
                Difference::Unchanged(entry)
            }
            (Some(mut listed), entry) => {
                // The walk has its own copy of the names.
                listed.children = Vec::new();
                Difference::Changed(listed, entry)
            }
        }))
    }
}

impl Difference {
    /// The path and the listing, if the data and the ACL must be read.
    fn node_to_read(&self) -> Option<(&str, &Listing)> {
        let Self::Changed(listed, _) = self else {
            return None;
        };
        Some((&listed.path, listed.content.as_ref().ok()?))
    }

    fn bytes_to_read(&self) -> u32 {
        let listing = self.node_to_read().map(|(_, listing)| listing);
        let bytes = listing.map_or(0, |listing| listing.stat.data_length.unsigned_abs());
        bytes.min(READ_AHEAD_BYTES_MAX)
    }
}

fn list_subtree(zk: &Handle, top: &str) -> Walk<Result<Listing>> {
    let system = SYSTEM_PATH.strip_prefix(zk.root().trim_end_matches('/'));
    let walk = walk_past_refusals(zk, top, |zk, path| {
        let listing = zk.child_pages(path).names_and_owner();
        async move {
            let (children, owner) = listing.await?;
            let listing = Listing {
                stat: children.stat,
                owner,
                sequence_end: find_sequence_end(&children.stat, &children.names),
            };
            Ok((listing, children.names))
        }
    });
    walk.prune(move |path, _| Some(path) == system)
}

/// Fails for an error that ends the dump. A refusal is a part of the result.
async fn read_difference<'s>(
    zk: &Handle,
    difference: Difference,
    permit: SemaphorePermit<'s>,
) -> Result<ReadDifference<'s>> {
    let line = match difference.node_to_read() {
        Some((path, listing)) => read_line(zk, path, listing).await,
        None => Ok(None),
    };
    match line {
        Err(CliError::Client(error)) if error.kind() != ErrorKind::NoAuth => Err(error.into()),
        line => Ok((difference, line, permit)),
    }
}

async fn read_line(zk: &Handle, path: &str, listing: &Listing) -> Result<Option<DumpLine>> {
    let reads = try_join(zk.get(path).optional(), zk.get_acl(path).optional());
    let (Some(node), Some((acl, _))) = reads.await? else {
        return Ok(None);
    };
    if node.stat.czxid != listing.stat.czxid {
        // This is another znode at the same path, and it can have another kind.
        return Ok(None);
    }
    reject_masked_acl(path, &acl)?;
    let owner = match node.stat.ephemeral_owner {
        0 => listing.owner.unwrap_or(EphemeralOwner::Persistent),
        _ => EphemeralOwner::Session(UNKNOWN_SESSION),
    };
    Ok(Some(DumpLine {
        sequence_end: listing.sequence_end,
        ..DumpLine::new(path.to_owned(), owner, &node.data, to_entries(&acl))
    }))
}

/// The newest transaction of the server. Without it, the dump only needs a further pass, and the
/// walk reports the error.
async fn read_last_zxid(zk: &Handle, top: &str) -> Option<Zxid> {
    let (_, zxid) = zk.exists(top).into_future().with_zxid().await.ok()?;
    (zxid > Zxid::ZERO).then_some(zxid)
}

fn version_of(listed: &ListedNode) -> Option<NodeVersion> {
    let listing = listed.content.as_ref().ok()?;
    Some(NodeVersion::from(&listing.stat))
}

fn into_gone(entry: IndexEntry) -> IndexEntry {
    IndexEntry {
        is_gone: true,
        ..entry
    }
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

/// Servers replace the hash of a digest identity by `x` if the client may not change the ACL.
fn is_digest_masked(acl: &Acl) -> bool {
    acl.id.scheme == "digest" && acl.id.id.ends_with(":x")
}
