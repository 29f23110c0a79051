//! How a consumer takes items from the shards of a queue.
//!
//! ```text
//!  nothing to do ─► watch all shards ─► an item in one of them ─► serve that shard
//!        ▲                                                          │  │ many items in a row
//!        └──────────────────────────── empty ◄──────────────────────┘  ▼
//!                                                              watch only this shard
//! ```
//!
//! A busy consumer therefore receives the events of only one shard and competes with few other
//! consumers for its items.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::{select_all, try_join_all};
use rand::RngExt;

use super::Store;
use super::shelf::Shelf;
use crate::error::Result;

/// After this number of items without a wait, a consumer stops watching the other shards. Watching
/// them again takes several requests, so this is useful only if the current shard has many items.
const BUSY: usize = 100;

/// After this number of items without a wait, a consumer switches to the next shard. Otherwise it
/// could neglect the other shards.
const TURN: usize = 200;

pub(super) struct Shards {
    current: Shard,
    others: VecDeque<Shard>,
    /// The number of items that the current shard had ready without a wait.
    in_a_row: usize,
}

struct Shard {
    store: Arc<Store>,
    /// `None` while the shard is not watched.
    shelf: Option<Shelf>,
}

impl Shards {
    /// Begins with a random shard.
    pub(super) fn new(first: &Arc<Store>, others: &[Arc<Store>]) -> Self {
        let shard = |store: &Arc<Store>| Shard {
            store: Arc::clone(store),
            shelf: None,
        };
        let mut shards = Self {
            current: shard(first),
            others: others.iter().map(shard).collect(),
            in_a_row: 0,
        };
        for _ in 0..rand::rng().random_range(0..=others.len()) {
            shards.go_on();
        }
        shards
    }

    /// Waits for items that are due and returns at most `count` names. Their shard becomes the
    /// current shard.
    ///
    /// # Cancel safety
    /// Yes.
    pub(super) async fn next(&mut self, count: usize) -> Result<Vec<String>> {
        if self.in_a_row >= TURN {
            self.go_on();
        }
        if let Some(names) = self.shelf().await?.ready(count).await? {
            self.in_a_row += names.len();
            if self.in_a_row >= BUSY {
                self.others.iter_mut().for_each(|other| other.shelf = None);
            }
            return Ok(names);
        }
        self.in_a_row = 0;
        // Open the other shards before the wait. Otherwise each arriving item would interrupt this
        // work.
        try_join_all(self.others.iter_mut().map(Shard::shelf)).await?;
        let shards = std::iter::once(&mut self.current).chain(&mut self.others);
        let (names, at, _) = select_all(shards.map(|shard| Box::pin(shard.next(count)))).await;
        let other = at.checked_sub(1).and_then(|at| self.others.get_mut(at));
        if let Some(other) = other {
            std::mem::swap(&mut self.current, other);
        }
        names
    }

    fn go_on(&mut self) {
        self.in_a_row = 0;
        if let Some(next) = self.others.pop_front() {
            let last = std::mem::replace(&mut self.current, next);
            self.others.push_back(last);
        }
    }

    /// The current shard.
    pub(super) fn store(&self) -> &Arc<Store> {
        &self.current.store
    }

    /// The items of the current shard.
    pub(super) async fn shelf(&mut self) -> Result<&mut Shelf> {
        self.current.shelf().await
    }
}

impl Shard {
    async fn shelf(&mut self) -> Result<&mut Shelf> {
        let shelf = match self.shelf.take() {
            Some(shelf) => shelf,
            None => self.store.shelf().await?,
        };
        Ok(self.shelf.insert(shelf))
    }

    async fn next(&mut self, count: usize) -> Result<Vec<String>> {
        self.shelf().await?.next(count).await
    }
}
