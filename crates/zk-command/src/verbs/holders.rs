//! `zk holders`: prints the clients that hold a lock, a semaphore or a leadership, and those that
//! wait. The recipes interpret the names of the znodes. This module only reads and prints them.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use jiff::Timestamp;
use serde::Serialize;
use zk_client::{ErrorKind, Handle, Node};
use zk_proto::path::join;
use zk_proto::{EphemeralOwner, SessionId, Zxid};
use zk_recipes::__private::{
    CRON_ELECTION, Contender, ContenderQueue, LockRecipe, SemaphoreDirectories, is_lease_name,
    is_reserved_name,
};
use zk_recipes::Layout;

use crate::error::{CliError, Result, print_notice};
use crate::output::{HexId, Printable, Printer, format_date};
use crate::session::CliSession;

/// The text shows only this many waiters, so that the holders stay on the screen.
const WAITERS_SHOWN_MAX: usize = 5;
/// A longer id is cut.
const ID_CHARS_MAX: usize = 200;
/// The number of znodes that are read at once. Each can have 1 MiB.
const READS_IN_FLIGHT_MAX: usize = 32;

#[derive(Debug, Serialize)]
struct HoldersReport {
    path: String,
    /// `None` if no znode is left that shows the kind.
    kind: Option<LockRecipe>,
    holders: Vec<ClientNode>,
    /// In the order of the queue.
    waiters: Vec<ClientNode>,
}

/// The znode of a holder or a waiter.
#[derive(Debug, Clone, Serialize)]
struct ClientNode {
    /// The data of the znode.
    id: String,
    /// `None` if the znode is not ephemeral.
    session: Option<HexId>,
    /// When the client created the znode. No znode records when a waiter became a holder.
    since_ms: i64,
    path: String,
    /// Whether this is a lease whose client may not have the permit yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_be_waiting: bool,
    #[serde(skip)]
    czxid: Zxid,
}

pub(super) async fn print_holders(session: &CliSession, out: Printer, path: &str) -> Result {
    let zk: &Handle = session.chroot_handle();
    let Some(stat) = zk.exists(path).await? else {
        return Err(CliError::NodeMissing(path.to_owned()));
    };
    let names = list_children(zk, path).await?.unwrap_or_default();
    let report = if let Some(report) = find_semaphore(zk, path).await? {
        report
    } else if names.iter().any(|name| name == CRON_ELECTION) {
        let election = join(path, CRON_ELECTION);
        let names = list_children(zk, &election).await?.unwrap_or_default();
        let report = read_lock(zk, &election, &names).await?;
        HoldersReport {
            kind: Some(LockRecipe::Election),
            ..report
        }
    } else if names.iter().any(|name| Contender::parse(name).is_some()) {
        warn_about_mixed_layouts(out, &names);
        read_lock(zk, path, &names).await?
    } else if names.is_empty() && stat.cversion != 0 {
        // The directory has had children, so it may be a lock that is free now.
        read_lock(zk, path, &[]).await?
    } else {
        return Err(CliError::NotALock(path.to_owned()));
    };
    Ok(out.print(&report)?)
}

/// Returns the semaphore at `path`, or the one that `path` is a directory of.
async fn find_semaphore(zk: &Handle, path: &str) -> Result<Option<HoldersReport>> {
    let at_path = [(path, Layout::Curator), (path, Layout::Kazoo)];
    let owner = SemaphoreDirectories::owner_of(path);
    for (path, layout) in owner.into_iter().chain(at_path) {
        match read_semaphore(zk, path, layout).await {
            Ok(None) => {}
            // This is only a guess about another znode, which may belong to other users.
            Err(CliError::Client(error))
                if owner == Some((path, layout)) && error.kind() == ErrorKind::NoAuth => {}
            report => return report,
        }
    }
    Ok(None)
}

async fn read_semaphore(zk: &Handle, path: &str, layout: Layout) -> Result<Option<HoldersReport>> {
    let directories = SemaphoreDirectories::new(path, layout);
    let Some(leases) = list_children(zk, &directories.leases).await? else {
        return Ok(None);
    };
    // The servers delete the queue's directory while it is empty, if it is a container.
    let queue = list_children(zk, &directories.queue).await?;
    if queue.is_none() && !leases.iter().any(|name| is_lease_name(name)) {
        return Ok(None);
    }
    let leases = read_nodes(zk, &directories.leases, leases.iter().map(String::as_str)).await?;
    let mut holders: Vec<_> = leases.into_values().collect();
    // An application may use the names of the directories for its own data.
    if !holders.is_empty() && holders.iter().all(|lease| lease.session.is_none()) {
        return Ok(None);
    }
    holders.sort_by_key(|lease| lease.czxid);
    let queue = read_lock(zk, &directories.queue, &queue.unwrap_or_default()).await?;
    // Curator's first waiter creates its lease, and then waits until the leases are few enough. Our
    // client leaves the same znodes if one of its tasks has a permit and the next one waits.
    if let (Layout::Curator, Some(first), Some(newest)) =
        (layout, queue.holders.first(), holders.last_mut())
    {
        newest.may_be_waiting = first.session == newest.session && first.czxid < newest.czxid;
    }
    Ok(Some(HoldersReport {
        path: path.to_owned(),
        kind: Some(LockRecipe::Semaphore),
        holders,
        waiters: [queue.holders, queue.waiters].concat(),
    }))
}

async fn read_lock(zk: &Handle, path: &str, names: &[String]) -> Result<HoldersReport> {
    let names = names.iter().map(String::as_str);
    let contenders = names.filter(|name| Contender::parse(name).is_some());
    let nodes = read_nodes(zk, path, contenders).await?;
    let mut queue = ContenderQueue::new(nodes.keys().copied());
    if !queue.is_certain() {
        queue.sort_by_zxid(|name| Some(nodes.get(name)?.czxid));
    }
    let in_order = queue.contenders().iter();
    let mut in_order = in_order.filter_map(|contender| nodes.get(contender.name()).cloned());
    Ok(HoldersReport {
        path: path.to_owned(),
        kind: queue.first().map(|_| queue.recipe()),
        holders: in_order.by_ref().take(queue.holder_count()).collect(),
        waiters: in_order.collect(),
    })
}

fn warn_about_mixed_layouts(out: Printer, names: &[String]) {
    let queue = ContenderQueue::new(names);
    let has_other_names = |layout| queue.blind_family(layout).is_some();
    if has_other_names(Layout::Curator) && has_other_names(Layout::Kazoo) {
        let warning = "warning: some clients use kazoo's names and others do not, so a waiter may \
                       hold the lock too; give all clients the same layout";
        print_notice(out.is_json(), format_args!("{warning}"));
    }
}

/// Leaves out the znodes that clients keep for themselves. Returns `None` without the directory.
async fn list_children(zk: &Handle, path: &str) -> Result<Option<Vec<String>>> {
    let Some(children) = zk.children(path).optional().await? else {
        return Ok(None);
    };
    let mut names = children.names;
    names.retain(|name| !is_reserved_name(name));
    Ok(Some(names))
}

/// Returns the znodes by their names, without those that were deleted after the listing.
async fn read_nodes<'a>(
    zk: &Handle,
    directory: &str,
    names: impl Iterator<Item = &'a str>,
) -> Result<BTreeMap<&'a str, ClientNode>> {
    let reads = names.map(|name| async move {
        let path = join(directory, name);
        let node = zk.get(&*path).optional().await;
        (name, path, node)
    });
    let mut reads = stream::iter(reads).buffered(READS_IN_FLIGHT_MAX);
    let mut nodes = BTreeMap::new();
    while let Some((name, path, node)) = reads.next().await {
        if let Some(node) = node? {
            nodes.insert(name, ClientNode::new(path, &node));
        }
    }
    Ok(nodes)
}

impl ClientNode {
    fn new(path: String, node: &Node) -> Self {
        let session = match EphemeralOwner::from_raw(node.stat.ephemeral_owner, true) {
            EphemeralOwner::Session(id) => Some(HexId(id.0)),
            _ => None,
        };
        let id = String::from_utf8_lossy(&node.data);
        Self {
            id: id.chars().take(ID_CHARS_MAX).collect(),
            session,
            since_ms: node.stat.ctime,
            path,
            may_be_waiting: false,
            czxid: node.stat.czxid,
        }
    }

    /// `remark` follows the age of the znode.
    fn write_text(&self, out: &mut dyn Write, role: &str, remark: &str) -> io::Result<()> {
        match self.id.as_str() {
            "" => writeln!(out, "\n{role:9}(no id)")?,
            // Any client can write the id, so it must not control the terminal.
            id => writeln!(out, "\n{role:9}{}", id.replace(char::is_control, " "))?,
        }
        match self.session {
            Some(session) => {
                let suffix = SessionId(session.0).suffix().0;
                writeln!(out, "session  {session} (..{suffix:06x} in zk top)")?;
            }
            None => writeln!(out, "session  none: the znode stays until it is deleted")?,
        }
        let age_ms = Timestamp::now()
            .as_millisecond()
            .saturating_sub(self.since_ms);
        let age = Duration::from_secs(u64::try_from(age_ms / 1000).unwrap_or(0));
        let (date, age) = (format_date(self.since_ms), humantime::format_duration(age));
        writeln!(out, "since    {date} ({age}{remark})")?;
        writeln!(out, "znode    {}", self.path)?;
        if self.may_be_waiting {
            let note = "this may be the first waiter: Curator creates the znode before it waits";
            writeln!(out, "note     {note}")?;
        }
        Ok(())
    }
}

impl Printable for HoldersReport {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (path, holding, waiting) = (&self.path, self.holders.len(), self.waiters.len());
        let with_wait = ", including its wait";
        let (kind, role, remark) = match self.kind.filter(|_| holding + waiting > 0) {
            None => return writeln!(out, "{path}: no holder and no waiter"),
            Some(LockRecipe::Lock) => ("lock", "holder", with_wait),
            Some(LockRecipe::ReadWriteLock) => ("read/write lock", "holder", with_wait),
            Some(LockRecipe::Election) => ("election", "leader", with_wait),
            Some(LockRecipe::Semaphore) => ("semaphore", "holder", ""),
        };
        let holding = if self.holders.iter().any(|holder| holder.may_be_waiting) {
            format!("{} or {holding}", holding - 1)
        } else {
            holding.to_string()
        };
        writeln!(out, "{kind} {path}: {holding} holding, {waiting} waiting")?;
        for holder in &self.holders {
            holder.write_text(out, role, remark)?;
        }
        for waiter in self.waiters.iter().take(WAITERS_SHOWN_MAX) {
            waiter.write_text(out, "waiter", "")?;
        }
        if waiting > WAITERS_SHOWN_MAX {
            writeln!(out, "\n--json lists all {waiting} waiters")?;
        }
        Ok(())
    }
}
