//! Performs the actions of a plan, in transactions.
//!
//! A parent's counter is raised before its sequential children are created. From then on, the
//! sequential znodes of other clients sort after the restored ones, and cannot take their names.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use anyhow::anyhow;
use futures::{FutureExt as _, StreamExt as _};
use indicatif::ProgressIterator as _;
use serde_json::json;
use zk_client::__private::pipeline;
use zk_client::ops::{SetAcl, Txn, TxnOp, TxnResult};
use zk_client::{Acl, Handle, Outcome, Stat};
use zk_proto::EphemeralOwner;
use zk_proto::path::{join, split};
use zk_server_core::tree::{NodeRef, Tree};

use super::plan::Action;
use super::sequence::{has_number_in, split_number};
use super::temporary_acl::{advances_own_counter, temporary_acl};
use super::txn_limit::TxnLimit;
use crate::error::{CliError, Result, print_notice};
use crate::output::{Printer, TextOrJson};
use crate::signals::TerminationSignals;

/// The size of an operation or of its result, without path, data and ACL.
const OP_OVERHEAD_BYTES: usize = 100;
/// The child that one transaction creates and deletes to raise a counter.
const COUNTER_CHILD: &str = "zk-restore-counter";

/// Performs the actions, and prints the result. After a failure, the earlier actions stay in
/// effect.
///
/// A signal ends the work before the next transaction. This function is not cancel-safe: znodes
/// would keep their temporary ACLs.
pub(super) async fn write_actions(
    zk: &Handle,
    tree: &Tree,
    actions: &[Action],
    out: Printer,
    signals: TerminationSignals,
) -> Result {
    let mut writer = SubtreeWriter {
        zk,
        tree,
        out,
        signals,
        ops: Vec::new(),
        restrictions: Vec::new(),
        txn_bytes: 0,
        txn_limit: TxnLimit::new(zk),
        new_paths: BTreeMap::new(),
        final_acls: Vec::new(),
        created: 0,
        overwritten: 0,
        has_written: false,
    };
    let mut result = writer.write_all(actions).await;
    // The ACLs are also set after a failure or a signal, so that no temporary ACL stays.
    let final_acls = mem::take(&mut writer.final_acls);
    let mut sets = pipeline(final_acls.into_iter().map(SetAcl::into_future));
    while let Some(set) = sets.next().await {
        result = result.and(set.map(drop).map_err(Into::into));
    }
    let counts = format!(
        "{} created, {} overwritten",
        writer.created, writer.overwritten
    );
    if let Err(error) = result {
        let part = format!("the restore is incomplete, with at least {counts}");
        if writer.has_written {
            return Err(error.after_applied_part(out.is_json(), &part));
        }
        print_notice(out.is_json(), format_args!("{part}"));
        return Err(error);
    }
    Ok(out.print(&TextOrJson {
        json: json!({ "created": writer.created, "overwritten": writer.overwritten }),
        text: counts,
    })?)
}

struct SubtreeWriter<'a> {
    zk: &'a Handle,
    tree: &'a Tree,
    out: Printer,
    signals: TerminationSignals,
    /// The operations of the next transaction.
    ops: Vec<(TxnOp, OpPurpose<'a>)>,
    /// The ACLs that are set before the next transaction.
    restrictions: Vec<AclRestriction>,
    txn_bytes: usize,
    /// A transaction with one operation may exceed it.
    txn_limit: TxnLimit,
    /// The path in the ensemble of each parent that a new number has moved, by its path in the
    /// source.
    new_paths: BTreeMap<&'a str, String>,
    /// The ACLs that are set at the end, because they may forbid the other actions.
    final_acls: Vec<SetAcl>,
    created: usize,
    overwritten: usize,
    /// Whether the ensemble has or may have changed, even if only in a counter or an ACL.
    has_written: bool,
}

/// Protects a znode before it gets the data of the source.
struct AclRestriction {
    set: SetAcl,
    /// Puts the old ACL back.
    undo: SetAcl,
}

/// What remains to do after an operation is committed. The paths are those of the source.
enum OpPurpose<'a> {
    Create {
        path: &'a str,
        has_temporary_acl: bool,
    },
    Overwrite {
        path: &'a str,
        /// `None` if the znode has the ACL of the source already.
        acl_version: Option<i32>,
    },
    AdvanceCounter,
}

impl<'a> SubtreeWriter<'a> {
    async fn write_all(&mut self, actions: &'a [Action]) -> Result {
        for (index, action) in actions.iter().enumerate().progress() {
            let rest = actions.get(index..).unwrap_or_default();
            let temporary = temporary_acl(self.tree, rest);
            match action {
                Action::Create {
                    path,
                    is_renumbered,
                } => {
                    if advances_own_counter(rest) {
                        // The parent and its counter share a transaction if they fit. Then no
                        // client can take a low number in between.
                        self.commit().await?;
                    }
                    self.create(path, *is_renumbered, temporary).await?;
                }
                Action::Overwrite { path, stat, acl } => {
                    self.overwrite(path, stat, acl, temporary).await?;
                }
                Action::AdvanceCounter { parent, from, to } => {
                    self.advance_counter(parent, *from, *to).await?;
                }
            }
        }
        self.commit().await
    }

    async fn create(
        &mut self,
        path: &'a str,
        is_renumbered: bool,
        temporary_acl: Option<Vec<Acl>>,
    ) -> Result {
        let node = self.source(path);
        let has_temporary_acl = temporary_acl.is_some();
        let acl = temporary_acl.unwrap_or_else(|| node.acl().to_vec());
        let target = self.target_path(path);
        let data = node.data_bytes().unwrap_or_default();
        let id_bytes = |entry: &Acl| 12 + entry.id.scheme.len() + entry.id.id.len();
        let bytes = target.len() + data.len() + acl.iter().map(id_bytes).sum::<usize>();
        let create = match split_number(&target) {
            Some((prefix, _)) if is_renumbered => self.zk.create(prefix, data).sequential(),
            _ => self.zk.create(&target, data),
        };
        let create = match node.owner() {
            EphemeralOwner::Persistent => create,
            EphemeralOwner::Container => create.container(),
            EphemeralOwner::Ttl(ttl_ms) => create.ttl(Duration::from_millis(ttl_ms.unsigned_abs())),
            EphemeralOwner::Session(_) => unreachable!("the plan skips ephemeral znodes"),
        };
        let purpose = OpPurpose::Create {
            path,
            has_temporary_acl,
        };
        self.make_room(bytes).await?;
        self.ops.push((create.acl(acl).into(), purpose));
        if node.num_children() > 0 && (is_renumbered || target != path) {
            // The children need the path that the server returns.
            self.commit().await?;
        }
        Ok(())
    }

    async fn overwrite(
        &mut self,
        path: &'a str,
        stat: &Stat,
        old_acl: &[Acl],
        temporary_acl: Option<Vec<Acl>>,
    ) -> Result {
        let node = self.source(path);
        let data = node.data_bytes().unwrap_or_default();
        self.make_room(path.len() + data.len()).await?;
        let mut acl_version = stat.aversion;
        if let Some(acl) = temporary_acl {
            let set = self.zk.set_acl(path, acl).version(acl_version);
            acl_version = acl_version.wrapping_add(1);
            let undo = self.zk.set_acl(path, old_acl).version(acl_version);
            self.restrictions.push(AclRestriction { set, undo });
        }
        let set = self.zk.set(path, data).version(stat.version);
        let acl_version = (*old_acl != **node.acl()).then_some(acl_version);
        let purpose = OpPurpose::Overwrite { path, acl_version };
        self.ops.push((set.into(), purpose));
        Ok(())
    }

    /// Creates and deletes a child once for each missing number. Fails if another client has taken
    /// one of these numbers since the plan.
    async fn advance_counter(&mut self, source_parent: &str, from: i64, to: i64) -> Result {
        let new_parent = self.new_paths.get(source_parent);
        let parent = new_parent.map_or(source_parent, String::as_str).to_owned();
        let child = join(&parent, COUNTER_CHILD);
        for _ in from..to {
            self.make_room(2 * child.len() + OP_OVERHEAD_BYTES).await?;
            let create = self.zk.create(&child, "").into();
            let delete = self.zk.delete(&child).into();
            self.ops.push((create, OpPurpose::AdvanceCounter));
            self.ops.push((delete, OpPurpose::AdvanceCounter));
        }
        let creates_parent = matches!(
            self.ops.first(),
            Some((_, OpPurpose::Create { path, .. })) if *path == source_parent
        );
        self.commit().await?;
        if creates_parent {
            // One transaction has created the parent and taken all numbers.
            return Ok(());
        }
        let children = self.zk.child_pages(&parent).names().await?;
        match children
            .names
            .iter()
            .find(|name| has_number_in(name, from..to))
        {
            None => Ok(()),
            Some(name) => Err(anyhow!(
                "a client has just created {}, and the source needs the numbers below {to}; run \
                 the command again with --existing keep --renumber (zk load: without --renumber)",
                join(&parent, name)
            )
            .into()),
        }
    }

    /// Counts an operation for the next transaction. Commits the earlier ones first if it does not
    /// fit.
    async fn make_room(&mut self, content_bytes: usize) -> Result {
        let bytes = content_bytes + OP_OVERHEAD_BYTES;
        let total_bytes = self.txn_bytes + bytes;
        if !self.ops.is_empty() && !self.txn_limit.allows(self.zk, total_bytes).await? {
            self.commit().await?;
        }
        self.txn_bytes += bytes;
        Ok(())
    }

    async fn commit(&mut self) -> Result {
        if self.ops.is_empty() {
            return Ok(());
        }
        let signal = self.signals.next().now_or_never();
        if signal.is_some() {
            return Err(CliError::Interrupted);
        }
        let mut txn = self.zk.txn();
        let mut purposes = Vec::new();
        for (op, purpose) in mem::take(&mut self.ops) {
            txn = txn.op(op);
            purposes.push(purpose);
        }
        self.txn_bytes = 0;
        let results = self.restrict_and_send(txn).await?;
        self.has_written = true;
        let mut moved = Vec::new();
        for (purpose, result) in purposes.into_iter().zip(results) {
            match (purpose, result) {
                (
                    OpPurpose::Create {
                        path,
                        has_temporary_acl,
                    },
                    TxnResult::Created { path: new, .. },
                ) => {
                    self.created += 1;
                    if has_temporary_acl {
                        let set_acl = self.zk.set_acl(&new, self.source(path).acl().to_vec());
                        self.final_acls.push(set_acl);
                    }
                    if new != path {
                        moved.push((path, new));
                    }
                }
                (OpPurpose::Overwrite { path, acl_version }, _) => {
                    self.overwritten += 1;
                    if let Some(version) = acl_version {
                        let set_acl = self.zk.set_acl(path, self.source(path).acl().to_vec());
                        self.final_acls.push(set_acl.version(version));
                    }
                }
                (OpPurpose::Create { .. } | OpPurpose::AdvanceCounter, _) => {}
            }
        }
        for (path, new) in moved {
            self.out.print(&TextOrJson {
                json: json!({ "path": path, "restored_as": new }),
                text: format!("Restored {path} as {new}"),
            })?;
            if self.source(path).num_children() > 0 {
                self.new_paths.insert(path, new);
            }
        }
        Ok(())
    }

    /// Sends a transaction once its znodes are protected. A znode gets its old ACL back only if it
    /// certainly still has its old data.
    async fn restrict_and_send(&mut self, txn: Txn) -> Result<Vec<TxnResult>> {
        let restrictions = mem::take(&mut self.restrictions).into_iter();
        let sets = restrictions.map(async |AclRestriction { set, undo }| set.await.map(|_| undo));
        let mut sets = pipeline(sets);
        let mut undos = Vec::new();
        let mut failure = None;
        while let Some(result) = sets.next().await {
            let is_refused =
                matches!(&result, Err(error) if error.outcome() == Outcome::NotApplied);
            self.has_written |= !is_refused;
            match result {
                Ok(undo) => undos.push(undo),
                Err(error) => _ = failure.get_or_insert(error),
            }
        }
        let error = match failure {
            Some(error) => error,
            None => match txn.await {
                Err(error) if error.outcome() == Outcome::NotApplied => error,
                result => return Ok(result?),
            },
        };
        self.final_acls.extend(undos);
        Err(error.into())
    }

    /// The path of a znode of the source below the parent that it has in the ensemble.
    fn target_path(&self, path: &str) -> String {
        let moved =
            split(path).and_then(|(parent, name)| Some((self.new_paths.get(parent)?, name)));
        moved.map_or_else(|| path.to_owned(), |(parent, name)| join(parent, name))
    }

    fn source(&self, path: &str) -> NodeRef<'a> {
        self.tree.get(path).expect("the path is from the source")
    }
}
