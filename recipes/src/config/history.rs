//! The values that stores have published: one sequential znode for each revision.
//!
//! A client can delete the value by writing empty data, which leaves no revision. So the next
//! publisher marks that deletion by writing the history's directory. Revisions that are older than
//! this mark are still listed, but a new client does not fall back to them.

use std::ops::ControlFlow;

use zk_client::{ErrorKind, Handle, Node};

use super::HISTORY_NODE;
use crate::error::{Result, is_applied};
use crate::layout::child_path;

const REVISION_PREFIX: &str = "v-";

/// The history of the configuration at `path`.
#[derive(Debug, Clone, Copy)]
pub(super) struct RevisionHistory<'a> {
    pub(super) zk: &'a Handle,
    pub(super) path: &'a str,
}

impl RevisionHistory<'_> {
    pub(super) fn directory(self) -> String {
        child_path(self.path, HISTORY_NODE)
    }

    /// The path with which a publisher creates the next revision.
    pub(super) fn revision_prefix(self) -> String {
        child_path(&self.directory(), REVISION_PREFIX)
    }

    pub(super) fn revision_path(self, number: i32) -> String {
        format!("{}{number:010}", self.revision_prefix())
    }

    /// Returns the sorted numbers, or `None` if there is no history.
    pub(super) async fn list(self) -> Result<Option<Vec<i32>>> {
        let children = self.zk.children(self.directory()).optional().await?;
        Ok(children.map(|children| self.parse_numbers(&children.names)))
    }

    /// Reads a revision. The revision of a large value is empty until a publisher fills it. This
    /// then returns the current value, if the transaction that created the revision also wrote it.
    pub(super) async fn read(self, number: i32) -> zk_client::Result<Node> {
        let mut node = self.zk.get(self.revision_path(number)).await?;
        if node.data.is_empty() {
            let current = self.zk.get(self.path).await?;
            if current.stat.mzxid != node.stat.czxid {
                // The next publisher has filled the revision meanwhile.
                return self.zk.get(self.revision_path(number)).await;
            }
            node.data = current.data;
        }
        Ok(node)
    }

    /// Returns the first result of `select` for the revisions since the last deletion, beginning
    /// with the newest one. `select` gets the number and the znode of a revision, and can end the
    /// search without a result.
    pub(super) async fn find_newest<T>(
        self,
        mut select: impl FnMut(i32, &Node) -> ControlFlow<Option<T>>,
    ) -> Result<Option<T>> {
        let Some(children) = self.zk.children(self.directory()).optional().await? else {
            return Ok(None);
        };
        for number in self.parse_numbers(&children.names).into_iter().rev() {
            let node = match self.read(number).await {
                Ok(node) => node,
                Err(error) if error.kind() == ErrorKind::NoNode => continue,
                Err(error) => return Err(error.into()),
            };
            if node.stat.czxid < children.stat.mzxid {
                break;
            }
            if let ControlFlow::Break(selected) = select(number, &node) {
                return Ok(selected);
            }
        }
        Ok(None)
    }

    /// Fills the newest revision if it is empty. Returns the numbers of all revisions.
    pub(super) async fn complete(self) -> Result<Option<Vec<i32>>> {
        let revisions = self.list().await?;
        if let Some(&newest) = revisions.iter().flatten().next_back() {
            match self.read(newest).await {
                Ok(node) if node.stat.data_length == 0 => {
                    let fill = self.zk.txn().set(self.revision_path(newest), node.data);
                    is_applied(fill.commit_once_without_results().await)?;
                }
                Err(error) if !matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NoAuth) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        Ok(revisions)
    }

    fn parse_numbers(self, names: &[String]) -> Vec<i32> {
        let numbers = names.iter().filter_map(|name| self.parse_number(name));
        let mut numbers: Vec<_> = numbers.collect();
        numbers.sort_unstable();
        numbers
    }

    /// Parses the name of a revision. Returns `None` for any other znode, such as `v-7`.
    fn parse_number(self, name: &str) -> Option<i32> {
        let number = name.strip_prefix(REVISION_PREFIX)?.parse().ok()?;
        self.revision_path(number).ends_with(name).then_some(number)
    }
}
