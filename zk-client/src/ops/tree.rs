//! Operations on a znode with its parents, or with everything below it.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, stream};
use sync_wrapper::SyncWrapper;
use zk_proto::path::join;
use zk_proto::{ExtendedOp, MultiOp, OpCode, Request, Stat};

use super::create::Parents;
use super::parents::is_present;
use super::pending::OverloadPolicy;
use super::read::send_path_request;
use super::txn::{Txn, TxnResult, is_extension_refused, mismatched_results_error};
use crate::codec::IntoData;
use crate::error::{ErrorKind, Outcome, Result};
use crate::handle::Handle;

/// The maximal number of unanswered requests of one operation.
const REQUESTS_IN_FLIGHT_MAX: usize = 64;

/// How often the client deletes a subtree again because other clients have added znodes.
const DELETE_ROUNDS_MAX: u32 = 8;

/// The read of a znode and of the names of its children.
type NodeReadFuture<T> = SyncWrapper<BoxFuture<'static, Result<(T, Vec<String>)>>>;

/// A function that starts the read of a path.
type ReadFn<T> = Box<dyn Fn(&str) -> NodeReadFuture<T> + Send + Sync>;

/// A function that decides whether to skip a path at this depth.
type SkipFn = Box<dyn Fn(&str, usize) -> bool + Send + Sync>;

/// Visits a znode and everything below it. Parents come before their children, and siblings are
/// ordered by name. The client reads some znodes ahead. Other clients can change the tree during
/// the walk.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// let mut walk = zk.walk("/").prune(|path, depth| path == "/zookeeper" || depth > 2);
/// while let Some(znode) = walk.try_next().await? {
///     println!("{}{}", "  ".repeat(znode.depth), znode.path);
/// }
/// # Ok(()) });
/// ```
#[must_use = "a walk reads nothing before try_next()"]
pub struct Walk<T = ()> {
    read: ReadFn<T>,
    skip: SkipFn,
    /// The znodes that were not returned yet. The next one is at the end. The last ones are already
    /// being read.
    stack: Vec<(String, usize, Option<NodeReadFuture<T>>)>,
    reads_in_flight: usize,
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

    fn read_ahead(&mut self) {
        for (path, _, reading) in self.stack.iter_mut().rev().take(REQUESTS_IN_FLIGHT_MAX) {
            if self.reads_in_flight == REQUESTS_IN_FLIGHT_MAX {
                return;
            }
            if reading.is_none() {
                *reading = Some((self.read)(path));
                self.reads_in_flight += 1;
            }
        }
    }
}

impl<T> Stream for Walk<T> {
    type Item = Result<Visited<T>>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let walk = self.get_mut();
        while let Some((path, depth, reading)) = walk.stack.last_mut() {
            if reading.is_none() {
                walk.reads_in_flight += 1;
            }
            let reading = reading.get_or_insert_with(|| (walk.read)(path));
            let read = ready!(reading.get_mut().poll_unpin(context));
            let path = std::mem::take(path);
            let depth = *depth;
            walk.stack.pop();
            walk.reads_in_flight -= 1;
            let (content, mut children) = match read {
                Err(error) if depth > 0 && error.kind() == ErrorKind::NoNode => continue,
                read => read?,
            };
            children.sort_unstable();
            let paths = children.iter().rev().map(|name| join(&path, name));
            let kept = paths.filter(|path| !(walk.skip)(path, depth + 1));
            walk.stack.extend(kept.map(|path| (path, depth + 1, None)));
            walk.read_ahead();
            return Poll::Ready(Some(Ok(Visited {
                path,
                depth,
                content,
                children,
            })));
        }
        Poll::Ready(None)
    }
}

impl<T> fmt::Debug for Walk<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Walk")
            .field("next", &self.stack.last().map(|(path, ..)| path))
            .finish_non_exhaustive()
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
        Walk {
            read: Box::new(move |path| SyncWrapper::new(read(&handle, path).boxed())),
            skip: Box::new(|_, _| false),
            stack: vec![(path.into(), 0, None)],
            reads_in_flight: 0,
        }
    }

    /// Creates a persistent znode without data, and its parents, if they do not exist.
    ///
    /// # Errors
    /// As [`create`](Self::create), but never [`ErrorKind::NodeExists`].
    pub async fn ensure(&self, path: impl Into<String>) -> Result<()> {
        let path = path.into();
        let mut retry = self.retry();
        loop {
            if is_present(self.exists(&path).await)? {
                return Ok(());
            }
            let derived = self.with_derived_acl().await?;
            let create = self.create(&path, "").acl(derived.acl());
            match create.parents(Parents::Persistent).await {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NodeExists => return Ok(()),
                // The next iteration shows whether the znode exists.
                Err(error) if error.outcome() == Outcome::Unknown && self.is_retry_enabled() => {
                    retry.back_off_after(error).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Replaces the data of a znode, and first creates the znode without data if it does not exist.
    /// Both are one transaction, so a new znode has version 1. With `zk-server`, this is one round
    /// trip.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// assert_eq!(zk.create_or_set("/state", "on").await?.version, 1);
    /// assert_eq!(zk.create_or_set("/state", "off").await?.version, 2);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// As [`create`](Self::create) and [`set`](Self::set), but never [`ErrorKind::NodeExists`].
    pub async fn create_or_set(
        &self,
        path: impl Into<String>,
        data: impl IntoData,
    ) -> Result<Stat> {
        let path = path.into();
        let data = data.into_data();
        let MultiOp::Create(create) = self.create(&path, "").into_multi_op()? else {
            unreachable!("a create stays a create");
        };
        let txn = self.txn().extended(ExtendedOp::CreateIfNotExists(create));
        match set_after_create(txn, &path, &data).await {
            // Also, the client may have permission to set the znode, but not to create it.
            Err(error) if is_extension_refused(&error) => {}
            result => return result,
        }

        loop {
            match self.set(&path, data.clone()).await {
                Err(error) if error.kind() == ErrorKind::NoNode => {}
                result => return result,
            }
            match set_after_create(self.txn().create(&path, ""), &path, &data).await {
                Err(error) if error.kind() == ErrorKind::NodeExists => {}
                result => return result,
            }
        }
    }

    /// Deletes a znode and everything below it, if it exists.
    ///
    /// With `zk-server`, this is one transaction if the subtree fits into one: about 20,000 znodes
    /// with short paths. Otherwise, and with Apache's server, other clients can see a partly
    /// deleted subtree, and a part can remain after an error.
    ///
    /// # Errors
    /// As [`delete`](Self::delete), but never [`ErrorKind::NoNode`]. [`ErrorKind::NotEmpty`] if
    /// other clients keep adding znodes.
    pub async fn delete_all(&self, path: impl Into<String>) -> Result<()> {
        let top = path.into();
        match self.delete_all_atomically(&top).await {
            Err(error)
                if matches!(error.kind(), ErrorKind::Unimplemented | ErrorKind::NotEmpty) =>
            {
                self.delete_one_by_one(top).await
            }
            result => result,
        }
    }

    async fn delete_one_by_one(&self, top: String) -> Result<()> {
        let mut rounds = 0;
        loop {
            let mut walk = self.walk(&top);
            let mut paths = Vec::new();
            loop {
                match walk.try_next().await {
                    Ok(Some(visited)) => paths.push(visited.path),
                    Ok(None) => break,
                    Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
                    Err(error) => return Err(error),
                }
            }
            // Delete the deepest znodes first. The servers apply the requests in this order.
            let deleting = stream::iter(paths.into_iter().rev());
            let deleting = deleting.map(|path| self.delete(path).optional());
            let mut deleted = deleting.buffered(REQUESTS_IN_FLIGHT_MAX);
            let mut refused = None;
            while let Some(result) = deleted.next().await {
                match result {
                    Ok(_) => {}
                    Err(error) if error.kind() == ErrorKind::NotEmpty => refused = Some(error),
                    Err(error) => return Err(error),
                }
            }
            rounds += 1;
            match refused {
                None => return Ok(()),
                Some(error) if rounds == DELETE_ROUNDS_MAX => {
                    return Err(error.for_outer_operation(OpCode::DELETE, top, Outcome::Unknown));
                }
                Some(_) => {}
            }
        }
    }
}

/// Adds a set to a transaction with one create, and sends it.
async fn set_after_create(create: Txn, path: &str, data: &Bytes) -> Result<Stat> {
    let results = create.set(path, data.clone()).await?;
    match results.as_slice() {
        [_, TxnResult::Set(stat)] => Ok(*stat),
        _ => Err(mismatched_results_error()),
    }
}

/// See [`Handle::delete_all_atomically`].
pub(crate) async fn delete_all_atomically(zk: &Handle, path: String) -> Result<()> {
    let request = |path| {
        let count_max = u32::MAX;
        Request::Extended(Box::new(ExtendedOp::RemoveRecursive { path, count_max }))
    };
    let reply = send_path_request(
        zk.clone(),
        OpCode::REMOVE_RECURSIVE,
        path,
        None,
        OverloadPolicy::Wait,
        request,
        |_, _| Some(()),
    );
    reply.await
}
