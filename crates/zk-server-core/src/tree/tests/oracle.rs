//! The tree always has the same content as the model: after every transaction, in views, after
//! saving and loading, and after the replay of a fuzzy snapshot.

use alloc::string::String;
use alloc::vec::Vec;

use proptest::prelude::*;
use zk_proto::{
    Acl, OpCode, SessionId, SnapshotNode, SnapshotSession, Txn, TxnDigest, TxnHeader, TxnRecord,
};

use super::model::{
    ExpectedNode, ExpectedNodes, ExpectedTree, TreeAction, any_actions, txn_header,
};
use crate::tree::{LogReplay, Tree, TreeLoader, TreeOptions, TreeView};

const OPTIONS: TreeOptions = TreeOptions {
    extended_types: true,
    hash_seed: 99,
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn after_every_transaction_the_tree_equals_the_model(actions in any_actions()) {
        let (mut tree, mut model) = (Tree::new(OPTIONS), ExpectedTree::new());
        for action in &actions {
            if let Some((header, txn)) = next_txn(&model, action, true) {
                tree.apply(&header, &txn);
                model.apply(&header, &txn);
                model.assert_matches(&tree);
            }
        }
    }

    #[test]
    fn a_view_does_not_change_while_the_tree_does(
        actions in any_actions(),
        moments in proptest::collection::vec(any::<bool>(), 80),
    ) {
        let (mut tree, mut model) = (Tree::new(OPTIONS), ExpectedTree::new());
        let mut views = Vec::new();
        for (action, view_now) in actions.iter().zip(moments) {
            if view_now {
                views.push((tree.view(), model.clone()));
            }
            if let Some((header, txn)) = next_txn(&model, action, true) {
                tree.apply(&header, &txn);
                model.apply(&header, &txn);
            }
        }
        for (view, model) in views {
            prop_assert_eq!(nodes_of_view(&view), model.nodes());
            prop_assert_eq!(view.zxid().0, model.zxid);
        }
    }

    #[test]
    fn a_loaded_view_gives_an_equal_tree(actions in any_actions()) {
        let (mut tree, mut model) = (Tree::new(OPTIONS), ExpectedTree::new());
        for action in &actions {
            if let Some((header, txn)) = next_txn(&model, action, false) {
                tree.apply(&header, &txn);
                model.apply(&header, &txn);
            }
        }
        let view = tree.view();
        let mut loader = TreeLoader::new(OPTIONS);
        for session in tree.sessions_with_ephemerals() {
            loader.add_session(SnapshotSession { id: session, timeout_ms: 1 });
        }
        for (number, list) in view.acls() {
            prop_assert!(number > 0);
            loader.add_acl(number, list);
        }
        let mut walk = view.nodes();
        while let Some(node) = walk.next_node() {
            loader.add_node(&node).unwrap();
        }
        let loaded = loader.finish_snapshot(view.zxid(), None).unwrap().finish();
        model.assert_matches(&loaded.tree);
        prop_assert_eq!(loaded.nodes_without_acl, 0);
        let children = |tree: &Tree| -> Vec<Vec<String>> {
            let nodes = model.nodes();
            let paths = nodes.keys();
            paths.map(|path| tree.get(path).unwrap().children().map(Into::into).collect()).collect()
        };
        prop_assert_eq!(children(&tree), children(&loaded.tree));
    }

    #[test]
    fn a_fuzzy_snapshot_and_the_log_after_it_give_an_equal_tree(
        before in any_actions(),
        during in any_actions(),
        after in any_actions(),
        pace in proptest::collection::vec(0..6_usize, 1..20),
    ) {
        let mut run = TreeWithModel::new();
        for action in &before {
            run.apply_action(action);
        }
        let replay = run.save_and_load(&during, &pace);
        for action in &after {
            run.apply_action(action);
        }
        let recovered = run.replay_log(replay);
        run.model.assert_matches(&recovered.tree);
        prop_assert_eq!(recovered.nodes_without_acl, 0);
        prop_assert_eq!(recovered.first_digest_mismatch, None);
    }
}

/// A partly applied multi, with the number of its applied parts.
type PartlyAppliedMulti = (TxnHeader, Vec<(OpCode, Txn)>, usize);

/// A tree, the model with the same content, and the log of all transactions.
struct TreeWithModel {
    tree: Tree,
    model: ExpectedTree,
    log: Vec<TxnRecord>,
}

impl TreeWithModel {
    fn new() -> Self {
        Self {
            tree: Tree::new(OPTIONS),
            model: ExpectedTree::new(),
            log: Vec::new(),
        }
    }

    fn apply_action(&mut self, action: &TreeAction) {
        if let Some((header, txn)) = next_txn(&self.model, action, false) {
            self.tree.apply(&header, &txn);
            self.finish_txn(header, txn);
        }
    }

    fn finish_txn(&mut self, header: TxnHeader, txn: Txn) {
        self.model.apply(&header, &txn);
        let digest = Some(self.digest());
        self.log.push(TxnRecord {
            header,
            txn,
            digest,
        });
    }

    fn digest(&self) -> TxnDigest {
        TxnDigest {
            version: TxnDigest::VERSION,
            tree_digest: self.tree.digest(),
        }
    }

    /// Writes a fuzzy snapshot like Apache's server does, and loads it. The ACLs come first, and
    /// then the nodes, each with its current list of children. Between two nodes, the tree applies
    /// some transactions of `during`, or only some parts of a multi.
    fn save_and_load(&mut self, during: &[TreeAction], pace: &[usize]) -> LogReplay {
        let start = self.tree.last_zxid();
        let mut loader = TreeLoader::new(OPTIONS);
        for id in 1..1_000 {
            let (id, timeout_ms) = (SessionId(id), 1);
            loader.add_session(SnapshotSession { id, timeout_ms });
        }
        for (number, list) in self.tree.view().acls() {
            loader.add_acl(number, list);
        }
        let mut during = during.iter();
        let mut pace = pace.iter().cycle();
        let mut half_done = None;
        let mut waiting = Vec::from([String::new()]);
        while let Some(path) = waiting.pop() {
            for _ in 0..*pace.next().unwrap() {
                self.apply_next_op(&mut half_done, &mut during);
            }
            let Some(node) = self.tree.get(&path) else {
                continue;
            };
            let children: Vec<&str> = node.children().collect();
            waiting.extend(
                children
                    .iter()
                    .rev()
                    .map(|name| alloc::format!("{path}/{name}")),
            );
            let stat = node.persisted_stat();
            let acl = self.tree.nodes.get(self.tree.find(&path).unwrap()).acl;
            let node = SnapshotNode {
                path: &path,
                data: node.data(),
                acl: acl.to_snapshot_id(),
                stat,
            };
            loader.add_node(&node).unwrap();
        }
        while half_done.is_some() {
            self.apply_next_op(&mut half_done, &mut core::iter::empty());
        }
        let digest = (self.tree.last_zxid(), self.digest());
        loader.finish_snapshot(start, Some(digest)).unwrap()
    }

    /// Applies the next part of the partly applied multi, or begins with the next action.
    fn apply_next_op<'a>(
        &mut self,
        half_done: &mut Option<PartlyAppliedMulti>,
        during: &mut impl Iterator<Item = &'a TreeAction>,
    ) {
        if let Some((header, parts, done)) = half_done {
            if let Some((_, part)) = parts.get(*done) {
                self.tree.process_op(header, part, &mut None);
                *done += 1;
                return;
            }
            let (header, parts, _) = half_done.take().unwrap();
            self.tree.last_zxid = header.zxid;
            self.finish_txn(header, Txn::Multi(parts));
        } else if let Some(action) = during.next() {
            match next_txn(&self.model, action, false) {
                Some((header, Txn::Multi(parts))) if is_successful(&parts) => {
                    *half_done = Some((header, parts, 0));
                }
                Some(_) => self.apply_action(action),
                None => {}
            }
        }
    }

    fn replay_log(&self, mut replay: LogReplay) -> crate::tree::RecoveredState {
        for record in &self.log {
            replay.replay(record).unwrap();
        }
        replay.finish()
    }
}

fn is_successful(parts: &[(OpCode, Txn)]) -> bool {
    !parts.iter().any(|(op, _)| *op == OpCode::ERROR)
}

fn next_txn(model: &ExpectedTree, action: &TreeAction, quotas: bool) -> Option<(TxnHeader, Txn)> {
    let (session, op, txn) = model.txn_for_action(action, quotas)?;
    Some((txn_header(model.zxid + 1, session, op), txn))
}

fn nodes_of_view(view: &TreeView) -> ExpectedNodes {
    let lists: Vec<(i64, Vec<Acl>)> = view
        .acls()
        .map(|(number, list)| (number, list.into()))
        .collect();
    let mut nodes = ExpectedNodes::new();
    let mut walk = view.nodes();
    while let Some(node) = walk.next_node() {
        let acl = if node.acl == -1 {
            [Acl::open()].into()
        } else {
            let list = lists.iter().find(|(number, _)| *number == node.acl);
            list.unwrap().1.clone()
        };
        let parent = node.path.rsplit_once('/').map(|(parent, _)| parent);
        assert!(parent.is_none_or(|parent| nodes.contains_key(parent)));
        let data = node.data.map(Into::into);
        let stat = node.stat;
        nodes.insert(node.path.into(), ExpectedNode { data, acl, stat });
    }
    assert_eq!(view.node_count(), nodes.len());
    nodes
}
