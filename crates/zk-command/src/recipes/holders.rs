//! `zk holders`: prints the clients that hold a lock, a semaphore, a lease or a leadership, and
//! those that wait.

use std::io::{self, Write};
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;
use zk_inspect::{HoldersAndWaiters, RecipeNode, read_holders, read_leases};
use zk_proto::SessionId;
use zk_recipes::__private::{ListedZnode, LockRecipe, RecipeKind};

use super::leases::{LeasesReport, is_held};
use super::partitions::read_partitions;
use super::tree_reader::CommandReader;
use crate::error::{CliError, Result, print_notice};
use crate::output::{HexId, Printable, Printer, format_date};
use crate::session::CliSession;

/// The text shows only this many waiters, so that the holders stay on the screen.
pub(super) const WAITERS_SHOWN_MAX: usize = 5;

#[derive(Debug, Serialize)]
struct HoldersReport {
    path: String,
    /// `None` if no znode is left that shows the kind.
    kind: Option<LockRecipe>,
    holders: Vec<ClientNode>,
    /// In the order of the queue.
    waiters: Vec<ClientNode>,
    #[serde(skip)]
    counts: String,
}

/// The znode of a holder or a waiter.
#[derive(Debug, Serialize)]
struct ClientNode {
    /// The data of the znode.
    id: String,
    /// `None` if the znode is not ephemeral.
    session: Option<HexId>,
    /// When the client created the znode. No znode records when a waiter became a holder.
    since_ms: i64,
    path: String,
    /// JavaScript would round a number.
    #[serde(skip_serializing_if = "Option::is_none")]
    rank: Option<String>,
    /// Whether this is a lease whose client may not have the permit yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_be_waiting: bool,
}

pub(crate) async fn print_holders(session: &CliSession, out: Printer, path: &str) -> Result {
    let zk = CommandReader::new(session.chroot_handle(), usize::MAX);
    let Some(children) = zk.children(path).optional().await? else {
        return Err(CliError::NodeMissing(path.to_owned()));
    };
    let znode = ListedZnode {
        zk: &zk,
        path,
        children: &children.names.into(),
    };
    if RecipeKind::Partitioner.is_at(znode).await? {
        return Ok(out.print(&read_partitions(&zk, path).await?)?);
    }
    // A lock can use a path whose lease has ended.
    let leases = read_leases(znode).await?;
    if leases.iter().any(is_held) {
        return Ok(out.print(&LeasesReport::read(&zk, path, leases).await?)?);
    }
    let Some(found) = read_holders(&zk, path).await? else {
        if leases.is_empty() {
            return Err(CliError::NotALock(path.to_owned()));
        }
        return Ok(out.print(&LeasesReport::read(&zk, path, leases).await?)?);
    };
    if let Some(refusal) = found.refusal {
        return Err(refusal.into());
    }
    if found.has_mixed_layouts {
        let warning = "warning: some clients use kazoo's names and others do not, so a waiter may \
                       hold the lock too; give all clients the same layout";
        print_notice(out.is_json(), format_args!("{warning}"));
    }
    Ok(out.print(&HoldersReport {
        counts: describe_counts(&found),
        path: found.path,
        kind: found.kind,
        holders: found.holders.into_iter().map(ClientNode::new).collect(),
        waiters: found.waiters.into_iter().map(ClientNode::new).collect(),
    })?)
}

/// Returns a text such as "1 holding, 3 waiting".
pub(super) fn describe_counts(holders: &HoldersAndWaiters) -> String {
    let holding = holders.holding;
    let waiting = holders.waiting;
    match holders.has_uncertain_holder {
        true => format!("{holding} or {} holding, {waiting} waiting", holding + 1),
        false => format!("{holding} holding, {waiting} waiting"),
    }
}

impl ClientNode {
    fn new(node: RecipeNode) -> Self {
        Self {
            id: node.id,
            session: node.session.map(|id| HexId(id.0)),
            since_ms: node.since_ms,
            path: node.path,
            rank: node.rank.map(|rank| rank.to_string()),
            may_be_waiting: node.may_be_waiting,
        }
    }

    /// `remark` follows the age of the znode.
    fn write_text(&self, out: &mut dyn Write, role: &str, remark: &str) -> io::Result<()> {
        match self.id.as_str() {
            "" => writeln!(out, "\n{role:9}(no id)")?,
            // Any client can write the id, so it must not control the terminal.
            id => writeln!(out, "\n{role:9}{}", id.replace(char::is_control, " "))?,
        }
        if let Some(rank) = &self.rank {
            writeln!(out, "rank     {rank}")?;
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
        let date = format_date(self.since_ms);
        let age = humantime::format_duration(age);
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
        let path = &self.path;
        let holding = self.holders.len();
        let waiting = self.waiters.len();
        let with_wait = ", including its wait";
        let (kind, role, remark) = match self.kind.filter(|_| holding + waiting > 0) {
            None => return writeln!(out, "{path}: no holder and no waiter"),
            Some(LockRecipe::Lock) => ("lock", "holder", with_wait),
            Some(LockRecipe::ReadWriteLock) => ("read/write lock", "holder", with_wait),
            Some(LockRecipe::Election) => ("election", "leader", with_wait),
            Some(LockRecipe::Semaphore) => ("semaphore", "holder", ""),
        };
        writeln!(out, "{kind} {path}: {}", self.counts)?;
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
