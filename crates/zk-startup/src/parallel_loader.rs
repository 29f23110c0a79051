//! Loads a large snapshot on two CPUs.
//!
//! ```text
//! caller: decode, allocate, compute digests ── batches ──> thread: link, sort, index
//! ```
//!
//! A small snapshot fits into one batch, and needs no thread.

use std::panic::resume_unwind;
use std::sync::mpsc::{SyncSender, channel, sync_channel};
use std::thread::{self, JoinHandle};

use zk_proto::SnapshotNode;
use zk_server_core::tree::{NodeBatch, RecoveryError, TreeLoader, TreeOptions};

/// Number of batches that wait for the thread.
const WAITING_BATCHES_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct ParallelLoader {
    /// `None` while the thread has it.
    loader: Option<TreeLoader>,
    batch: NodeBatch,
    linker: Option<LinkerThread>,
}

#[derive(Debug)]
struct LinkerThread {
    batches: SyncSender<NodeBatch>,
    thread: JoinHandle<Result<TreeLoader, RecoveryError>>,
}

impl ParallelLoader {
    pub(crate) fn new(options: TreeOptions) -> Self {
        Self {
            loader: Some(TreeLoader::new(options)),
            batch: NodeBatch::default(),
            linker: None,
        }
    }

    /// The loader, for the sessions and the ACLs.
    ///
    /// # Panics
    /// May panic after the first node.
    pub(crate) fn loader(&mut self) -> &mut TreeLoader {
        let loader = self.loader.as_mut();
        loader.expect("sessions and ACLs come before the nodes")
    }

    /// Adds a node. If it does not fit into the tree, a later call may return the error.
    pub(crate) fn add_node(&mut self, node: &SnapshotNode<'_>) -> Result<(), RecoveryError> {
        self.batch.push(node);
        if !self.batch.is_full() {
            return Ok(());
        }
        if self.linker.is_none() {
            self.linker = LinkerThread::start(&mut self.loader);
        }
        let batch = self.batch.take();
        if let Some(linker) = &self.linker {
            // If the thread has ended, `finish` returns its error.
            _ = linker.batches.send(batch);
            return Ok(());
        }
        self.loader().add_batch(batch)
    }

    /// Returns the loader with all nodes.
    pub(crate) fn finish(mut self) -> Result<TreeLoader, RecoveryError> {
        let mut loader = match self.linker.take() {
            Some(linker) => linker.join()?,
            None => self.loader.take().expect("no thread has the loader"),
        };
        loader.add_batch(std::mem::take(&mut self.batch))?;
        Ok(loader)
    }
}

/// Frees an unfinished tree before the caller loads another one.
impl Drop for ParallelLoader {
    fn drop(&mut self) {
        drop(self.linker.take().map(LinkerThread::join));
    }
}

impl LinkerThread {
    /// Takes the loader, unless the system refuses another thread.
    fn start(loader: &mut Option<TreeLoader>) -> Option<Self> {
        let (to_thread, received) = channel::<TreeLoader>();
        let (batches, waiting) = sync_channel(WAITING_BATCHES_MAX);
        let link_nodes = move || {
            let mut loader = received.recv().expect("the loader follows the start");
            for batch in waiting {
                loader.add_batch(batch)?;
            }
            Ok(loader)
        };
        let builder = thread::Builder::new().name("zk-load".to_owned());
        let thread = builder.spawn(link_nodes).ok()?;
        let sent = to_thread.send(loader.take().expect("no other thread has the loader"));
        sent.expect("the thread waits for the loader");
        Some(Self { batches, thread })
    }

    fn join(self) -> Result<TreeLoader, RecoveryError> {
        drop(self.batches);
        let joined = self.thread.join();
        joined.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::{StatPersisted, Zxid};
    use zk_server_core::tree::Tree;

    use super::*;

    /// Enough paths for several batches.
    fn many_paths() -> Vec<String> {
        let directories = (0..50).map(|directory| format!("/d{directory}"));
        let subtrees = directories.flat_map(|directory| {
            let children = (0..100).map(|child| format!("{directory}/c{child}"));
            [vec![directory.clone()], children.collect()].concat()
        });
        [String::new()].into_iter().chain(subtrees).collect()
    }

    fn node_at(path: &str) -> SnapshotNode<'_> {
        SnapshotNode {
            path,
            data: Some(path.as_bytes()),
            acl: -1,
            stat: StatPersisted::default(),
        }
    }

    fn into_tree(loader: TreeLoader) -> Result<Tree, RecoveryError> {
        Ok(loader.finish_snapshot(Zxid(1), None)?.finish().tree)
    }

    fn load_in_parallel(paths: &[String]) -> Result<Tree, RecoveryError> {
        let mut loader = ParallelLoader::new(TreeOptions::default());
        for path in paths {
            loader.add_node(&node_at(path)).unwrap();
        }
        assert!(loader.linker.is_some());
        into_tree(loader.finish()?)
    }

    #[test]
    fn two_threads_build_the_same_tree_as_one() {
        let paths = many_paths();
        let mut loader = TreeLoader::new(TreeOptions::default());
        for path in &paths {
            loader.add_node(&node_at(path)).unwrap();
        }
        let tree = load_in_parallel(&paths).unwrap();
        assert_eq!(tree.digest(), into_tree(loader).unwrap().digest());
        assert_eq!(tree.descendant_count("/"), Some(paths.len() - 1));
        for path in &paths {
            assert_eq!(tree.get(path).unwrap().data(), Some(path.as_bytes()));
        }
    }

    #[test]
    fn a_wrong_node_rejects_the_snapshot_in_every_batch() {
        for position in [150, 2_500, 5_050] {
            let mut paths = many_paths();
            paths.insert(position, "/missing/child".to_owned());
            let path = paths[position].clone();
            let error = load_in_parallel(&paths).unwrap_err();
            assert_eq!(error, RecoveryError::NoParent { path });

            paths[position] = "/d0/c7".to_owned();
            let path = paths[position].clone();
            let error = load_in_parallel(&paths).unwrap_err();
            assert_eq!(error, RecoveryError::Duplicate { path });
        }
    }
}
