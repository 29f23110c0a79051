//! Compares a subtree of the source with the ensemble, and decides about each znode. This module
//! only reads.
//!
//! A sequential name says nothing about the content: a parent that was deleted and created again
//! issues the same names to other znodes. So `--existing` never applies to such a pair. The
//! source's znodes keep their numbers only if no newer znode has one of them or a lower one.
//! A dump cannot tell such a pair apart, so there `--existing` decides, and only counters rise.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::mem;

use anyhow::anyhow;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use zk_client::__private::pipeline;
use zk_client::{Acl, ErrorKind, Handle, Node, Stat};
use zk_proto::EphemeralOwner;
use zk_proto::path::{join, parent_of};
use zk_server_core::tree::{NodeRef, Tree};

use super::sequence::{counter_of, has_number_in, number_in_source};
use super::{ExistingNodePolicy, SubtreeArgs};
use crate::error::{CliError, Result};
use crate::output::Printable;
use crate::verbs::dump::{BUILT_IN_PATHS, SYSTEM_PATH};

/// A change of the ensemble. Its paths are those of the source.
#[derive(Debug)]
pub(super) enum Action {
    /// Creates a znode. If it is renumbered, the server gives it the next number of its parent.
    Create { path: String, is_renumbered: bool },
    /// Replaces the data and the ACL of a znode that still has this Stat, and so this ACL.
    Overwrite {
        path: String,
        stat: Stat,
        acl: Vec<Acl>,
    },
    /// Raises the counter of a parent, before its sequential children are created.
    AdvanceCounter { parent: String, from: i64, to: i64 },
}

impl Action {
    pub(super) fn path(&self) -> &str {
        match self {
            Self::Create { path, .. } | Self::Overwrite { path, .. } => path,
            Self::AdvanceCounter { parent, .. } => parent,
        }
    }
}

/// The changes, and what the operator must know about them.
#[derive(Debug, Default, Serialize)]
pub(super) struct RestorePlan {
    /// Parents come before their children, and sequential znodes are in the order of their numbers.
    #[serde(skip)]
    actions: Vec<Action>,
    /// The number of znodes that will be created, with or without a new number.
    to_create: usize,
    /// The number of znodes that exist with the data and the ACL of the source.
    equal: usize,
    notes: Vec<PlanNote>,
}

/// A znode that is not simply created, or a parent whose sequential children need attention.
#[derive(Debug, Serialize)]
struct PlanNote {
    kind: NoteKind,
    path: String,
    detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum NoteKind {
    /// The znode exists, and `--existing` is `fail`.
    Conflict,
    /// Newer children have the numbers of the source, and `--renumber` is not given.
    NumberConflict,
    /// An ephemeral znode has the path. It ends with its session, so no option accepts it.
    EphemeralConflict,
    Keep,
    Overwrite,
    Renumber,
    Advance,
    Skip,
}

/// A znode of the ensemble, compared with the znode of the source that has its path.
#[derive(Debug)]
struct LiveNode {
    stat: Stat,
    /// Whether it is the same znode, which was never deleted.
    is_original: bool,
    has_same_data: bool,
    /// Its ACL, unless that equals the source's.
    other_acl: Option<Vec<Acl>>,
}

impl LiveNode {
    const fn is_ephemeral(&self) -> bool {
        self.stat.ephemeral_owner != 0
    }
}

/// A znode of the source for which the plan has no action yet.
struct PendingNode {
    path: String,
    /// The znode at its path. A renumbered znode gets a path that is free.
    live: Option<LiveNode>,
    is_renumbered: bool,
}

/// The znodes of the source that the ensemble has, by their paths. A refused read is an error only
/// if the plan needs the znode, which it does not below a renumbered one.
type LiveNodes = BTreeMap<String, zk_client::Result<LiveNode>>;

/// Pairs znodes of the source with those of the ensemble.
fn take_live_nodes(
    live_nodes: &mut LiveNodes,
    paths: Vec<String>,
    parent_exists: bool,
) -> Result<Vec<PendingNode>> {
    let pair = |path: String| {
        let live = live_nodes.remove(&path).filter(|_| parent_exists);
        Ok(PendingNode {
            live: live.transpose()?,
            path,
            is_renumbered: false,
        })
    };
    paths.into_iter().map(pair).collect()
}

struct Planner<'a> {
    zk: &'a Handle,
    tree: &'a Tree,
    tops: &'a BTreeSet<String>,
    args: &'a SubtreeArgs,
    plan: RestorePlan,
}

impl RestorePlan {
    /// Plans the restore of the subtrees at `tops`, which the source must have.
    pub(super) async fn compare(
        zk: &Handle,
        tree: &Tree,
        tops: &BTreeSet<String>,
        args: &SubtreeArgs,
    ) -> Result<Self> {
        let mut planner = Planner {
            zk,
            tree,
            tops,
            args,
            plan: Self::default(),
        };
        let mut live_nodes = planner.read_live_subtrees().await?;
        let paths = tops.iter().rev().cloned().collect();
        let mut stack = take_live_nodes(&mut live_nodes, paths, true)?;
        for top in &mut stack {
            let parent = parent_of(&top.path).to_owned();
            planner
                .plan_numbers(&parent, true, std::slice::from_mut(top))
                .await?;
        }
        while let Some(node) = stack.pop() {
            planner.plan_node(&node);
            let exists = node.live.is_some();
            let paths = planner.child_paths(&node.path);
            let mut children = take_live_nodes(&mut live_nodes, paths, exists)?;
            planner
                .plan_numbers(&node.path, exists, &mut children)
                .await?;
            stack.extend(children.into_iter().rev());
        }
        Ok(planner.plan)
    }

    pub(super) fn actions(&self) -> &[Action] {
        &self.actions
    }

    /// Fails if the plan needs a decision of the operator.
    pub(super) fn check_conflicts(&self) -> Result {
        if let Some(note) = self.notes_with_kind(NoteKind::NumberConflict).next() {
            return Err(anyhow!(
                "nothing was restored: newer znodes below {} have sequence numbers that the source \
                 needs; add --existing keep --renumber to append the restored znodes behind them, \
                 or delete the newer ones",
                note.path
            )
            .into());
        }
        if let Some(note) = self.notes_with_kind(NoteKind::EphemeralConflict).next() {
            return Err(anyhow!(
                "nothing was restored: {} is ephemeral in the ensemble, but not in the source; \
                 stop the client that owns it, or delete it",
                note.path
            )
            .into());
        }
        if let Some(note) = self.notes_with_kind(NoteKind::Conflict).next() {
            let path = &note.path;
            let error = anyhow!("nothing was restored: {path} already exists; see --existing");
            return Err(error.into());
        }
        Ok(())
    }

    /// A warning, if only one of two versions of a znode remains.
    pub(super) fn warning(&self) -> Option<String> {
        let mut notes = self.notes_with_kind(NoteKind::Keep);
        let first = notes.next();
        let first = first.or_else(|| self.notes_with_kind(NoteKind::Overwrite).next())?;
        Some(format!(
            "the source and the ensemble both have some znodes, and only one version of each \
             remains; the plan lists them, beginning at {}",
            first.path
        ))
    }

    fn notes_with_kind(&self, kind: NoteKind) -> impl Iterator<Item = &PlanNote> {
        self.notes.iter().filter(move |note| note.kind == kind)
    }

    fn note(&mut self, kind: NoteKind, path: &str, detail: impl Into<String>) {
        self.notes.push(PlanNote {
            kind,
            path: path.to_owned(),
            detail: detail.into(),
        });
    }
}

impl<'a> Planner<'a> {
    /// Decides about one znode.
    fn plan_node(&mut self, node: &PendingNode) {
        let path = node.path.clone();
        if matches!(self.source(&path).owner(), EphemeralOwner::Session(_)) {
            return self.plan.note(NoteKind::Skip, &path, "it is ephemeral");
        }
        let Some(live) = &node.live else {
            let is_renumbered = node.is_renumbered;
            self.plan.to_create += 1;
            self.plan.actions.push(Action::Create {
                path,
                is_renumbered,
            });
            return;
        };
        if live.is_ephemeral() {
            let detail = "it exists as an ephemeral znode";
            return self.plan.note(NoteKind::EphemeralConflict, &path, detail);
        }
        let difference = match (live.has_same_data, live.other_acl.is_none()) {
            _ if BUILT_IN_PATHS.contains(&path.as_str()) => None,
            (true, true) => None,
            (false, true) => Some("it exists with other data"),
            (true, false) => Some("it exists with another ACL"),
            (false, false) => Some("it exists with other data and another ACL"),
        };
        let source = self.source(&path);
        let acl = live.other_acl.as_deref().unwrap_or(source.acl());
        // The root always exists, so it is no conflict until somebody has written to it.
        let is_unused_root = path == "/" && live.stat.data_length == 0 && acl == [Acl::open()];
        let policy = match self.args.existing {
            ExistingNodePolicy::Fail if is_unused_root => ExistingNodePolicy::Overwrite,
            policy => policy,
        };
        let Some(difference) = difference else {
            self.plan.equal += 1;
            // If any znode of the subtree exists, its top does, or a child of the root.
            let is_top = self.tops.contains(&path) || parent_of(&path) == "/";
            if policy == ExistingNodePolicy::Fail && is_top {
                self.plan.note(NoteKind::Conflict, &path, "it exists");
            }
            return;
        };
        match policy {
            ExistingNodePolicy::Fail => self.plan.note(NoteKind::Conflict, &path, difference),
            ExistingNodePolicy::Keep => self.plan.note(NoteKind::Keep, &path, difference),
            ExistingNodePolicy::Overwrite => {
                self.plan.note(NoteKind::Overwrite, &path, difference);
                let stat = live.stat;
                let acl = acl.to_vec();
                self.plan
                    .actions
                    .push(Action::Overwrite { path, stat, acl });
            }
        }
    }

    /// Decides about the numbers of the sequential znodes among `children`.
    async fn plan_numbers(
        &mut self,
        parent: &str,
        parent_exists: bool,
        children: &mut [PendingNode],
    ) -> Result {
        let tree = self.tree;
        let number_of = |child: &PendingNode| number_in_source(tree, &child.path);
        let mut lost: Vec<_> = children
            .iter_mut()
            .filter(|child| number_of(child).is_some())
            .filter(|child| !child.live.as_ref().is_some_and(|live| live.is_original))
            .collect();
        let Some(highest) = lost.iter().filter_map(|child| number_of(child)).max() else {
            return Ok(());
        };
        let end = highest + 1;
        if !parent_exists {
            self.advance_counter(parent, 0, end);
            return Ok(());
        }
        let (counter, newer) = self.count_newer_children(parent, end).await?;
        if newer > 0 && !self.args.is_from_dump {
            let kind = if self.args.renumber {
                NoteKind::Renumber
            } else {
                NoteKind::NumberConflict
            };
            let detail = format!(
                "{} sequential children of the source need numbers below {end}, and {newer} newer \
                 children have such numbers",
                lost.len()
            );
            self.plan.note(kind, parent, detail);
            for child in &mut lost {
                child.live = None;
                child.is_renumbered = true;
            }
        } else if counter < end {
            self.advance_counter(parent, counter, end);
        } else if let copies @ 1.. = lost.iter().filter(|child| child.live.is_some()).count() {
            let detail = format!(
                "{copies} sequential children were created again with the same data, and count as \
                 restored; if a client has created them, add --renumber"
            );
            self.plan.note(NoteKind::Keep, parent, detail);
        }
        Ok(())
    }

    fn advance_counter(&mut self, parent: &str, from: i64, to: i64) {
        let detail = format!("its sequence counter goes from {from} to at least {to}");
        self.plan.note(NoteKind::Advance, parent, detail);
        let parent = parent.to_owned();
        self.plan
            .actions
            .push(Action::AdvanceCounter { parent, from, to });
    }

    /// Returns the counter of a parent in the ensemble, and how many of its children have a number
    /// below `end` without being those of the source.
    async fn count_newer_children(&self, parent: &str, end: i64) -> Result<(i64, usize)> {
        let children = self.zk.child_pages(parent).names().await?;
        let counter = counter_of(&children.stat);
        let names = children.names.iter();
        let names = names.filter(|name| has_number_in(name, 0..end));
        let (in_source, others): (Vec<_>, Vec<_>) = names
            .map(|name| join(parent, name))
            .partition(|path| self.tree.get(path).is_some());
        // An earlier run has raised the counter before it created a child. Equal data is no proof,
        // so `--renumber` prefers a duplicate to a loss.
        let may_be_restored = counter >= end && !self.args.renumber;
        let mut newer = others.len();
        for child in self.read_children(in_source).await? {
            if child.live.as_ref().is_none_or(|live| live.is_original) {
                continue;
            }
            let is_restored = may_be_restored && self.is_complete_copy(child).await?;
            if !is_restored {
                newer += 1;
            }
        }
        Ok((counter, newer))
    }

    /// Whether the ensemble has a znode with exactly the data and the descendants that a restore
    /// gives it. The data alone says little: the content of a queue item may be in its children.
    async fn is_complete_copy(&self, top: PendingNode) -> Result<bool> {
        let mut stack = vec![top];
        while let Some(node) = stack.pop() {
            let mut paths = self.child_paths(&node.path);
            paths.retain(|path| !matches!(self.source(path).owner(), EphemeralOwner::Session(_)));
            let is_copy = node.live.is_some_and(|live| {
                live.has_same_data
                    && !live.is_ephemeral()
                    && usize::try_from(live.stat.num_children) == Ok(paths.len())
            });
            if !is_copy {
                return Ok(false);
            }
            stack.extend(self.read_children(paths).await?);
        }
        Ok(true)
    }

    /// The children of a znode of the source, in the order in which consumers must see them. The
    /// subtree of `/` excludes the servers' own znodes.
    fn child_paths(&self, parent: &str) -> Vec<String> {
        let names = self.source(parent).children();
        let mut paths: Vec<_> = names.map(|name| join(parent, name)).collect();
        paths.retain(|path| path != SYSTEM_PATH);
        paths.sort_by_cached_key(|path| (number_in_source(self.tree, path), path.clone()));
        paths
    }

    /// Looks for all znodes of the subtrees in the ensemble, one level at a time.
    async fn read_live_subtrees(&self) -> Result<LiveNodes> {
        let mut live_nodes = LiveNodes::new();
        let mut level: Vec<_> = self.tops.iter().cloned().collect();
        while !level.is_empty() {
            let read = async |path: String| (self.read_live_node(&path).await, path);
            let mut reads = pipeline(mem::take(&mut level).into_iter().map(read));
            while let Some((live, path)) = reads.next().await {
                let live = match live {
                    Ok(None) => continue,
                    Ok(Some(live)) => {
                        level.extend(self.child_paths(&path));
                        Ok(live)
                    }
                    Err(CliError::Client(error)) if error.kind() == ErrorKind::NoAuth => Err(error),
                    Err(error) => return Err(error),
                };
                live_nodes.insert(path, live);
            }
        }
        Ok(live_nodes)
    }

    /// Looks for znodes of the source in the ensemble.
    async fn read_children(&self, paths: Vec<String>) -> Result<Vec<PendingNode>> {
        let reads = paths.into_iter().map(async |path| {
            let live = self.read_live_node(&path).await?;
            Ok(PendingNode {
                path,
                live,
                is_renumbered: false,
            })
        });
        pipeline(reads).try_collect().await
    }

    async fn read_live_node(&self, path: &str) -> Result<Option<LiveNode>> {
        let node = self.zk.get(path).optional();
        let acl = self.zk.get_acl(path).optional();
        let Some(Node { data, stat, .. }) = node.await? else {
            return Ok(None);
        };
        let Some((acl, _)) = acl.await? else {
            return Ok(None);
        };
        let source = self.source(path);
        let source_acl: &[Acl] = source.acl();
        Ok(Some(LiveNode {
            stat,
            // Another ensemble may have used the same zxid, but not at the same time.
            is_original: self.args.is_from_dump
                || (stat.czxid == source.stat().czxid && stat.ctime == source.stat().ctime),
            has_same_data: data == source.data().unwrap_or_default(),
            other_acl: (acl != source_acl).then_some(acl),
        }))
    }

    fn source(&self, path: &str) -> NodeRef<'a> {
        self.tree.get(path).expect("the path is from the source")
    }
}

impl Printable for RestorePlan {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "Plan: {} znodes to create, {} exist and equal the source",
            self.to_create, self.equal
        )?;
        for PlanNote { kind, path, detail } in &self.notes {
            let action = match kind {
                NoteKind::Conflict | NoteKind::NumberConflict | NoteKind::EphemeralConflict => {
                    "conflict"
                }
                NoteKind::Keep => "keep",
                NoteKind::Overwrite => "overwrite",
                NoteKind::Renumber => "renumber",
                NoteKind::Advance => "advance",
                NoteKind::Skip => "skip",
            };
            writeln!(out, "  {action} {path}: {detail}")?;
        }
        Ok(())
    }
}
