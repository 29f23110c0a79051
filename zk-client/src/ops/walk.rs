//! The walk through a subtree.
//!
//! The walk returns znodes depth-first, but it requests the children of each reply as the reply
//! arrives. A znode is in one of three states, and the walk always reads the first unread znode
//! next:
//!
//! ```text
//! unread ──► begun, without a reply ──► begun, with a reply ──► returned
//! ```
//!
//! Only the begun reads *before* a znode count for its window. Otherwise the answered reads of
//! later directories would fill the window, and the children of the first one would find no room.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, vec};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, Stream, StreamExt};
use sync_wrapper::SyncWrapper;
use zk_proto::path::join;

use super::pipeline::PIPELINE_DEPTH;
use crate::error::{ErrorKind, Result};
use crate::handle::Handle;

/// Each level of the tree can leave one window of answered reads behind. With this many znodes that
/// it has begun to read and not yet returned, a walk uses the narrow window.
const BEGUN_READS_MAX: usize = 8 * PIPELINE_DEPTH;

/// The window of a walk that keeps many results already. It is more than one read, so that a deep
/// and wide tree does not cost a round trip for each znode.
const NARROW_WINDOW: usize = 16;

/// A walk has one unanswered read for this many requests of the client's limit. A read can consist
/// of several requests, and `submit()` fails at that limit.
const REQUEST_LIMIT_PER_READ: usize = 16;

/// The index of a znode among its siblings, after those of its ancestors below the top. The order
/// of positions is the order of the walk.
type Position = Vec<usize>;

/// The content of a znode and the names of its children.
type ReadResult<T> = Result<(T, Vec<String>)>;

/// The read of a znode.
type ReadFuture<T> = BoxFuture<'static, (Position, String, ReadResult<T>)>;

/// A function that starts the read of a path.
type ReadFn<T> = Box<dyn Fn(Position, String) -> ReadFuture<T> + Send + Sync>;

/// A function that decides whether to skip a path at this depth.
type SkipFn = Box<dyn Fn(&str, usize) -> bool + Send + Sync>;

/// Visits a znode and everything below it. Parents come before their children, and siblings are
/// ordered by name. Other clients can change the tree during the walk.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// let mut walk = zk.walk("/").prune(|path, depth| path == "/zookeeper" || depth > 2);
/// while let Some(znode) = walk.try_next().await? {
///     println!("{}{}", "  ".repeat(znode.depth), znode.path);
/// }
/// # Ok(()) });
/// ```
///
/// # Cost
/// The walk reads the next 256 znodes that it knows at the same time, in any directories. So a wide
/// tree takes about one round trip for each level, and one for every 256 znodes. A
/// [`max_in_flight`](crate::ClientConfig::max_in_flight) below the default lowers that number.
///
/// The walk keeps the results that it has read ahead: up to 256 for each level, and beyond 2,048
/// results only 16 for each further level. It also keeps the names of the unread children.
#[must_use = "a walk reads nothing before try_next()"]
pub struct Walk<T = ()> {
    read: ReadFn<T>,
    skip: SkipFn,
    /// The path of the top, until its read begins.
    top: Option<String>,
    /// The unread children of each directory, by the position of the first one.
    unread: BTreeMap<Position, UnreadChildren>,
    /// The znodes whose reads have begun. They have a result once the reply has arrived.
    begun: SyncWrapper<BTreeMap<Position, Option<Result<Visited<T>>>>>,
    unanswered: SyncWrapper<FuturesUnordered<ReadFuture<T>>>,
    unanswered_max: usize,
}

/// The remaining children of a directory.
struct UnreadChildren {
    parent: String,
    names: vec::IntoIter<String>,
}

/// A znode on a [`Walk`].
///
/// ```
/// # use zk_client::{ops::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let mut walk = zk.walk_with("/", |zk, path| {
///     let node = zk.get(path).submit();
///     let children = zk.children(path).submit();
///     async move { Ok((node.await?, children.await?.names)) }
/// });
/// while let Some(Visited { path, content, .. }) = walk.try_next().await? {
///     println!("{path} has {} bytes", content.data.len());
/// }
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Visited<T = ()> {
    /// The path.
    pub path: String,
    /// The number of levels below the top.
    pub depth: usize,
    /// The result of the function that was passed to [`Handle::walk_with`].
    pub content: T,
    /// The names of the children, in order.
    pub children: Vec<String>,
}

impl<T> Walk<T> {
    /// Skips the znodes for which `skip` returns `true`, and everything below them. `skip` receives
    /// the path and the number of levels below the top.
    pub fn prune(mut self, skip: impl Fn(&str, usize) -> bool + Send + Sync + 'static) -> Self {
        self.skip = Box::new(skip);
        self
    }

    /// Returns the next znode, or `None` after the last one. It skips znodes that were deleted
    /// during the walk. After an error, the walk continues without that znode and its children.
    ///
    /// # Errors
    /// The error of the read. If the top does not exist, it is [`ErrorKind::NoNode`].
    ///
    /// # Cancel safety
    /// If you drop the future, no znode is lost.
    pub async fn try_next(&mut self) -> Result<Option<Visited<T>>> {
        self.next().await.transpose()
    }

    /// Begins the reads of the first unread znodes, as far as there is room.
    fn read_ahead(&mut self) {
        if let Some(top) = self.top.take() {
            self.begin_read(Position::new(), top);
        }
        while self.has_room()
            && let Some((position, mut children)) = self.unread.pop_first()
        {
            let Some(name) = children.names.next() else {
                continue;
            };
            let path = join(&children.parent, &name);
            self.keep_unread(next_sibling(&position), children);
            if !(self.skip)(&path, position.len()) {
                self.begin_read(position, path);
            }
        }
    }

    /// Whether the read of the first unread znode may begin. The next znode of the walk waits only
    /// for replies, never for the caller.
    fn has_room(&mut self) -> bool {
        let Some((position, _)) = self.unread.first_key_value() else {
            return false;
        };
        if self.unanswered.get_mut().len() >= self.unanswered_max {
            return false;
        }
        let begun = self.begun.get_mut();
        let window = if begun.len() < BEGUN_READS_MAX {
            PIPELINE_DEPTH
        } else {
            NARROW_WINDOW
        };
        let last_in_window = begun.keys().nth(window - 1);
        last_in_window.is_none_or(|last| position < last)
    }

    fn begin_read(&mut self, position: Position, path: String) {
        self.begun.get_mut().insert(position.clone(), None);
        self.unanswered.get_mut().push((self.read)(position, path));
    }

    fn keep_unread(&mut self, first: Position, children: UnreadChildren) {
        if !children.names.as_slice().is_empty() {
            self.unread.insert(first, children);
        }
    }

    fn on_reply(&mut self, position: Position, path: String, result: ReadResult<T>) {
        let depth = position.len();
        let visited = match result {
            Ok((content, mut children)) => {
                children.sort_unstable();
                let unread = UnreadChildren {
                    parent: path.clone(),
                    names: children.clone().into_iter(),
                };
                self.keep_unread(first_child(&position), unread);
                Ok(Visited {
                    path,
                    depth,
                    content,
                    children,
                })
            }
            Err(error) if depth > 0 && error.kind() == ErrorKind::NoNode => {
                self.begun.get_mut().remove(&position);
                return;
            }
            Err(error) => Err(error),
        };
        self.begun.get_mut().insert(position, Some(visited));
    }

    /// Removes the next znode of the walk, if its reply has arrived.
    fn take_next(&mut self) -> Option<Result<Visited<T>>> {
        let first = self.begun.get_mut().first_entry()?;
        let first_unread = self.unread.keys().next();
        if first.get().is_none() || first_unread.is_some_and(|unread| unread < first.key()) {
            return None;
        }
        first.remove()
    }
}

impl<T> Stream for Walk<T> {
    type Item = Result<Visited<T>>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let walk = self.get_mut();
        loop {
            walk.read_ahead();
            if let Some(next) = walk.take_next() {
                return Poll::Ready(Some(next));
            }
            match ready!(walk.unanswered.get_mut().poll_next_unpin(context)) {
                Some((position, path, result)) => walk.on_reply(position, path, result),
                None => return Poll::Ready(None),
            }
        }
    }
}

impl<T> fmt::Debug for Walk<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Walk").finish_non_exhaustive()
    }
}

impl Handle {
    /// Visits a znode and everything below it.
    pub fn walk(&self, path: impl Into<String>) -> Walk {
        self.walk_with(path, |handle, path| {
            let children = handle.child_pages(path).names();
            async move { Ok(((), children.await?.names)) }
        })
    }

    /// Visits a znode and everything below it. `read` sends the requests for each znode. It returns
    /// the value for [`Visited::content`] and the names of the children.
    pub fn walk_with<T, F>(
        &self,
        path: impl Into<String>,
        read: impl Fn(&Self, &str) -> F + Send + Sync + 'static,
    ) -> Walk<T>
    where
        F: Future<Output = Result<(T, Vec<String>)>> + Send + 'static,
    {
        let handle = self.clone();
        let read = move |position: Position, path: String| {
            let reading = read(&handle, &path);
            reading.map(move |result| (position, path, result)).boxed()
        };
        let requests_max = self.shared_state().in_flight_limit.requests_max();
        Walk {
            read: Box::new(read),
            skip: Box::new(|_, _| false),
            top: Some(path.into()),
            unread: BTreeMap::new(),
            begun: SyncWrapper::default(),
            unanswered: SyncWrapper::default(),
            unanswered_max: (requests_max / REQUEST_LIMIT_PER_READ).clamp(1, PIPELINE_DEPTH),
        }
    }
}

fn first_child(parent: &[usize]) -> Position {
    [parent, &[0]].concat()
}

fn next_sibling(position: &[usize]) -> Position {
    let mut next = position.to_vec();
    if let Some(index) = next.last_mut() {
        *index += 1;
    }
    next
}
