//! A znode that holds one value. The first write creates it.

use std::sync::Arc;

use bytes::Bytes;
use zk_client::{Handle, Kind, Node};

use crate::core::nodes::parent_of;
use crate::core::stamps::Stamps;
use crate::error::Result;

#[derive(Debug, Clone)]
pub(crate) struct Cell {
    zk: Handle,
    path: String,
    stamps: Arc<Stamps>,
}

impl Cell {
    pub(crate) fn new(zk: &Handle, path: impl Into<String>) -> Self {
        let path = path.into();
        let stamps = Stamps::beside(zk, &path);
        Self::with(zk, path, stamps)
    }

    /// A cell in a directory whose children are listed. The stamps are beside that directory.
    pub(crate) fn in_directory(zk: &Handle, path: String) -> Self {
        let stamps = Stamps::beside(zk, parent_of(&path));
        Self::with(zk, path, stamps)
    }

    fn with(zk: &Handle, path: String, stamps: Stamps) -> Self {
        Self {
            zk: zk.patient(),
            path,
            stamps: Arc::new(stamps),
        }
    }

    /// Reads the value. Returns `None` if the znode does not exist.
    pub(crate) async fn read(&self) -> Result<Option<Node>> {
        self.zk.sync(&*self.path).await?;
        Ok(self.zk.get(&*self.path).optional().await?)
    }

    /// Replaces the value exactly once, whatever it was.
    pub(crate) async fn set(&self, data: impl Into<Bytes>) -> Result<()> {
        let data = data.into();
        self.update(|_| Ok((Some(data.clone()), ()))).await
    }

    /// Replaces the value with the result of `change`. If `change` returns no data, the value stays
    /// the same. If another client writes first, this calls `change` again with the other client's
    /// value. The result of the last call is returned. The value changes exactly once, even if a
    /// reply is lost.
    pub(crate) async fn update<T>(
        &self,
        mut change: impl FnMut(Option<&Node>) -> Result<(Option<Bytes>, T)>,
    ) -> Result<T> {
        let mut node = self.zk.get(&*self.path).optional().await?;
        let mut is_synced = false;
        loop {
            let (data, result) = change(node.as_ref())?;
            let Some(data) = data else {
                if is_synced {
                    return Ok(result);
                }
                // No write checks the version, and the server may be behind the leader.
                (node, is_synced) = (self.read().await?, true);
                continue;
            };
            let txn = match &node {
                Some(node) => {
                    let set = self.zk.set(&*self.path, data);
                    self.zk.txn().op(set.version(node.stat.version))
                }
                None => self.zk.txn().create(&*self.path, data),
            };
            // The client sends the read directly behind the write, so the read costs no extra round
            // trip. If another client wrote first, the read returns its value.
            let next = self.zk.get(&*self.path).optional();
            let (written, next) = tokio::join!(self.stamps.commit(txn), next);
            match written {
                Ok(_) => return Ok(result),
                Err(error) => match error.kind() {
                    Kind::BadVersion | Kind::NodeExists => {}
                    Kind::NoNode if node.is_some() => {}
                    Kind::NoNode => self.zk.ensure(parent_of(&self.path)).await?,
                    _ => return Err(error.into()),
                },
            }
            node = next?;
        }
    }
}
