//! Consumers that remove an item from the queue before they work on it.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::{StreamExt, stream};
use zk_client::Kind;

use super::Store;
use super::shards::Shards;
use super::typed::Decode;
use crate::core::stream::named_stream;
use crate::error::Result;

named_stream! {
    /// The items of a [`Queue`](crate::Queue). Each item is removed from the queue before the
    /// stream returns it. The stream ends only after an error. If you drop it, at most one znode
    /// with its items is lost.
    Items<T = Bytes> => Result<T>
}

pub(super) fn items<T: Send + 'static>(shards: Shards, decode: Decode<T>) -> Items<T> {
    let taker = Taker {
        shards,
        decode,
        unread: VecDeque::new(),
    };
    let items = stream::unfold(Some(taker), |taker| async move {
        let mut taker = taker?;
        let item = taker.next().await;
        let taker = item.is_ok().then_some(taker);
        Some((item, taker))
    });
    Items(items.boxed())
}

struct Taker<T> {
    shards: Shards,
    decode: Decode<T>,
    /// Curator's `putMulti` writes several items into one znode.
    unread: VecDeque<T>,
}

impl<T> Taker<T> {
    async fn next(&mut self) -> Result<T> {
        loop {
            if let Some(item) = self.unread.pop_front() {
                return Ok(item);
            }
            let name = self.shards.next().await?;
            let taken = self.shards.store().take(&name, &self.decode).await?;
            let shelf = self.shards.shelf().await?;
            match taken {
                Some(items) => {
                    shelf.won();
                    self.unread.extend(items);
                }
                None => shelf.is_gone(&name),
            }
        }
    }
}

impl Store {
    /// Removes a znode and returns its items. If one of them cannot be decoded, the znode moves to
    /// the dead items and the result is empty. Returns `None` if another consumer has removed the
    /// znode first.
    async fn take<T>(&self, name: &str, decode: &Decode<T>) -> Result<Option<Vec<T>>> {
        let (zk, path) = (self.zk.patient(), self.item(name));
        let Some(node) = zk.get(&*path).optional().await? else {
            return Ok(None);
        };
        let items = self.decode(name, &node.data, decode);
        let removed = if items.is_some() {
            let delete = self.zk.delete(path).version(node.stat.version);
            let removed = self.stamps.commit(self.zk.txn().op(delete)).await;
            removed.map(drop)
        } else {
            self.bury(&zk, name, node).await
        };
        match removed {
            Ok(()) => Ok(Some(items.unwrap_or_default())),
            Err(error) if matches!(error.kind(), Kind::NoNode | Kind::BadVersion) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
