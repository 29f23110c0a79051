//! Reads, `sync` and `check`.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use zk_proto::{Acl, OpCode, Request, Response, Stat};

use super::{impl_operation, impl_optional};
use crate::command::EventSender;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::Handle;
use crate::ops::pending::{ConvertResponseFn, OutgoingRequest, OverloadPolicy, Pending};
use crate::watch::event::WatchEnd;
use crate::watch::{OneShot, WatchRegistration};

/// The data and Stat of a znode.
///
/// ```
/// # use zk_client::*;
/// # zk_testkit::run_example(async |zk, _| {
/// zk.create("/config", "on").await?;
/// let Node { data, stat, .. } = zk.get("/config").await?;
/// assert_eq!((data, stat.version), ("on".into(), 0));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Node {
    /// The data. It is empty if the znode has no data.
    pub data: Bytes,
    /// The Stat.
    pub stat: Stat,
}

/// The children and Stat of a znode.
///
/// ```
/// # use zk_client::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let Children { mut names, .. } = zk.children("/zookeeper").await?;
/// names.sort();
/// assert_eq!(names, ["config", "quota"]);
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Children {
    /// The names of the children, without the path of the parent, in no particular order.
    pub names: Vec<String>,
    /// The Stat of the parent.
    pub stat: Stat,
}

/// Shorter data is copied from the receive buffer. Otherwise, a value that the caller keeps would
/// keep the surrounding replies in memory.
const SMALL_DATA_BYTES_MAX: usize = 16 << 10;

pub(crate) fn copy_if_small(data: Option<Bytes>) -> Bytes {
    match data {
        None => Bytes::new(),
        Some(data) if data.len() < SMALL_DATA_BYTES_MAX => Bytes::copy_from_slice(&data),
        Some(data) => data,
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "the signature of every conversion"
)]
fn to_optional_stat(_: &Handle, response: Response) -> Option<Option<Stat>> {
    match response {
        Response::Stat(stat) => Some(Some(stat)),
        Response::Empty => Some(None),
        _ => None,
    }
}

fn to_node(_: &Handle, response: Response) -> Option<Node> {
    match response {
        Response::Data(data, stat) => Some(Node {
            data: copy_if_small(data),
            stat,
        }),
        _ => None,
    }
}

fn to_children(_: &Handle, response: Response) -> Option<Children> {
    match response {
        Response::ChildrenAndStat(names, stat) => Some(Children {
            names: names.into_iter().map(String::from).collect(),
            stat,
        }),
        _ => None,
    }
}

fn to_acl(_: &Handle, response: Response) -> Option<(Vec<Acl>, Stat)> {
    match response {
        Response::Acl(acl, stat) => Some((acl, stat)),
        _ => None,
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "the signature of every conversion"
)]
fn to_unit(_: &Handle, response: Response) -> Option<()> {
    match response {
        Response::Path(_) => Some(()),
        _ => None,
    }
}

/// Sends a request for one path.
pub(crate) fn send_path_request<T: Send + 'static>(
    handle: Handle,
    op: OpCode,
    path: String,
    timeout: Option<Duration>,
    on_overload: OverloadPolicy,
    request: impl FnOnce(String) -> Request,
    convert: ConvertResponseFn<T>,
) -> Pending<T> {
    match handle.prepend_chroot(op, path) {
        Ok(path) => OutgoingRequest::new(request(path), timeout).send(handle, on_overload, convert),
        Err(error) => Pending::failed(error),
    }
}

/// Sends a read that sets a one-shot watch.
fn send_watched_read<T: Send + 'static>(
    handle: Handle,
    op: OpCode,
    path: String,
    timeout: Option<Duration>,
    on_overload: OverloadPolicy,
    request: impl FnOnce(String) -> Request,
    convert: ConvertResponseFn<T>,
) -> Pending<(T, OneShot)> {
    let path = match handle.prepend_chroot(op, path) {
        Ok(path) => path,
        Err(error) => return Pending::failed(error),
    };
    let id = handle.next_watcher_id();
    let (event_sender, receiver) = oneshot::channel();
    let watch = OneShot::new(receiver, WatchRegistration::new(handle.clone(), id));
    let mut outgoing = OutgoingRequest::new(request(path), timeout);
    outgoing.watcher = Some(id);
    outgoing.event_sender = Some(EventSender::Once(event_sender));
    let reply = outgoing.send(handle, on_overload, convert);
    reply.and_then(|reply| Ok((reply, watch)))
}

macro_rules! define_read_operation {
    (
        $(#[$doc:meta])* $builder:ident, $op:ident, $output:ty, $convert:ident,
        |$path:ident, $watch:ident| $request:expr
        $(, $(#[$wdoc:meta])* watched $watched:ident)?
    ) => {
        $(#[$doc])*
        #[derive(Debug)]
        #[must_use = "a request is sent by .await or .submit()"]
        pub struct $builder {
            handle: Handle,
            path: String,
            timeout: Option<Duration>,
        }

        impl $builder {
            pub(crate) fn new(handle: &Handle, path: String) -> Self {
                Self { handle: handle.clone(), path, timeout: None }
            }

            fn start(self, on_overload: OverloadPolicy) -> Pending<$output> {
                let $watch = false;
                let request = |$path| $request;
                send_path_request(
                    self.handle, OpCode::$op, self.path, self.timeout, on_overload,
                    request, $convert,
                )
            }
        }

        impl_operation!($builder => $output);

        $(
            impl $builder {
                /// Also sets a one-shot watch.
                pub fn watched(self) -> $watched {
                    $watched { handle: self.handle, path: self.path, timeout: self.timeout }
                }
            }

            $(#[$wdoc])*
            #[derive(Debug)]
            #[must_use = "a request is sent by .await or .submit()"]
            pub struct $watched {
                handle: Handle,
                path: String,
                timeout: Option<Duration>,
            }

            impl $watched {
                fn start(self, on_overload: OverloadPolicy) -> Pending<($output, OneShot)> {
                    let $watch = true;
                    let request = |$path| $request;
                    send_watched_read(
                        self.handle, OpCode::$op, self.path, self.timeout, on_overload,
                        request, $convert,
                    )
                }
            }

            impl_operation!($watched => ($output, OneShot));
        )?
    };
}

define_read_operation! {
    /// Reads the Stat of a znode. Returns `None` if the znode does not exist.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// assert_eq!(zk.exists("/maintenance").await?, None);
    /// # Ok(()) });
    /// ```
    Exists, EXISTS, Option<Stat>, to_optional_stat,
    |path, watch| Request::Exists { path, watch },
    /// Like [`Exists`], with a one-shot watch. The watch fires when the znode is changed or
    /// deleted. If the znode does not exist, the watch fires when it is created.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// let (stat, created) = zk.exists("/ready").watched().await?;
    /// assert_eq!(stat, None);
    /// zk.create("/ready", "").await?;
    /// created.await?;
    /// # Ok(()) });
    /// ```
    watched ExistsWatched
}

define_read_operation! {
    /// Reads the data of a znode.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// let limit = zk.get("/limit").optional().await?.map_or("100".into(), |node| node.data);
    /// # Ok(()) });
    /// ```
    Get, GET_DATA, Node, to_node,
    |path, watch| Request::GetData { path, watch },
    /// Like [`Get`], with a one-shot watch. The watch fires when the data changes or the znode is
    /// deleted.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.create("/config", "on").await?;
    /// let (config, changed) = zk.get("/config").watched().await?;
    /// zk.set("/config", "off").await?;
    /// changed.await?;
    /// # Ok(()) });
    /// ```
    watched GetWatched
}

define_read_operation! {
    /// Reads the names of a znode's children.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.ensure("/jobs/resize").await?;
    /// assert_eq!(zk.children("/jobs").await?.names, ["resize"]);
    /// # Ok(()) });
    /// ```
    GetChildren, GET_CHILDREN2, Children, to_children,
    |path, watch| Request::GetChildren2 { path, watch },
    /// Like [`GetChildren`], with a one-shot watch. The watch fires when a child is created or
    /// deleted, or the znode itself is deleted.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// let (children, changed) = zk.children("/").watched().await?;
    /// zk.create("/worker", "").await?;
    /// assert_eq!(changed.await?.path(), Some("/"));
    /// # Ok(()) });
    /// ```
    watched GetChildrenWatched
}

define_read_operation! {
    /// Reads the ACL of a znode.
    ///
    /// ```
    /// # use zk_client::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// let (acl, _stat) = zk.get_acl("/").await?;
    /// assert_eq!(acl, [Acl::open()]);
    /// # Ok(()) });
    /// ```
    GetAcl, GET_ACL, (Vec<Acl>, Stat), to_acl,
    |path, _watch| Request::GetAcl { path }
}

define_read_operation! {
    /// Waits until the server has applied all transactions that the leader had committed when it
    /// received this request. Later reads in the same session reflect at least these. Apache's
    /// leader does not contact a quorum, so a leader that is being replaced may still answer
    /// (ZOOKEEPER-1675). If that matters, use a [linearizable](Get::linearizable) read.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// // Both requests share one round trip.
    /// let synced = zk.sync("/ready").submit();
    /// let ready = zk.exists("/ready").await?;
    /// synced.await?;
    /// # Ok(()) });
    /// ```
    SyncRequest, SYNC, (), to_unit,
    |path, _watch| Request::Sync { path }
}

/// Checks the version of a znode. The client sends a transaction with a single check, because
/// servers reject a check outside of a transaction.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// zk.create("/config", "on").await?;
/// zk.check("/config").version(0).await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "a request is sent by .await or .submit()"]
pub struct Check {
    pub(crate) handle: Handle,
    pub(crate) path: String,
    pub(crate) version: Option<i32>,
    pub(crate) timeout: Option<Duration>,
}

impl Check {
    /// The version that the data must have. Without it, the znode must only exist.
    pub fn version(mut self, version: i32) -> Self {
        self.version = Some(version);
        self
    }

    fn start(self, on_overload: OverloadPolicy) -> Pending<()> {
        let mut txn = self.handle.txn();
        txn.timeout = self.timeout;
        let txn = txn.op(self);
        txn.start(on_overload).and_then(|_| Ok(()))
    }
}

impl_operation!(Check => ());

impl_optional!(
    Get => Node,
    GetWatched => (Node, OneShot),
    GetChildren => Children,
    GetChildrenWatched => (Children, OneShot),
    GetAcl => (Vec<Acl>, Stat)
);

impl Handle {
    /// Reads the Stat of a znode. Returns `None` if the znode does not exist.
    pub fn exists(&self, path: impl Into<String>) -> Exists {
        Exists::new(self, path.into())
    }

    /// Reads the data of a znode.
    pub fn get(&self, path: impl Into<String>) -> Get {
        Get::new(self, path.into())
    }

    /// Reads the names of a znode's children.
    pub fn children(&self, path: impl Into<String>) -> GetChildren {
        GetChildren::new(self, path.into())
    }

    /// Reads the ACL of a znode.
    pub fn get_acl(&self, path: impl Into<String>) -> GetAcl {
        GetAcl::new(self, path.into())
    }

    /// Waits until the server has applied every write that the leader has committed.
    /// See [`SyncRequest`].
    pub fn sync(&self, path: impl Into<String>) -> SyncRequest {
        SyncRequest::new(self, path.into())
    }

    /// Checks that a znode exists or has a certain version.
    pub fn check(&self, path: impl Into<String>) -> Check {
        Check {
            handle: self.clone(),
            path: path.into(),
            version: None,
            timeout: None,
        }
    }

    /// Waits until a znode exists, and returns its Stat. The watch survives lost connections.
    ///
    /// # Errors
    /// As [`exists`](Self::exists), and [`ErrorKind::SessionEnded`] at the end of the session or
    /// client.
    pub async fn wait_until_created(&self, path: impl Into<String>) -> Result<Stat> {
        let path = path.into();
        loop {
            match self.exists(&path).watched().await? {
                (Some(stat), _) => return Ok(stat),
                (None, created) => self.wait_for_event(&path, created).await?,
            }
        }
    }

    /// Waits until a znode does not exist. The watch survives lost connections.
    ///
    /// # Errors
    /// As [`wait_until_created`](Self::wait_until_created).
    pub async fn wait_until_deleted(&self, path: impl Into<String>) -> Result<()> {
        let path = path.into();
        while let Some((_, changed)) = self.get(&path).watched().optional().await? {
            self.wait_for_event(&path, changed).await?;
        }
        Ok(())
    }

    async fn wait_for_event(&self, path: &str, event: OneShot) -> Result<()> {
        let event = event.await;
        event.map(drop).map_err(|WatchEnd { reason: end }| {
            let path = Some(path.to_owned());
            Error::not_applied(OpCode::EXISTS, path, ErrorKind::SessionEnded(end))
        })
    }
}

impl Get {
    /// Makes the read linearizable: it shows every write that was acknowledged to any client
    /// before.
    ///
    /// A quorum confirms that, with `zk-server` without a write. With Apache's server, the client
    /// sends a write that changes nothing. Both take one round trip, or two if there are too many
    /// unanswered requests or the handle is [retrying](Handle::with_retry).
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.create("/state", "on").await?;
    /// assert_eq!(zk.get("/state").linearizable().await?.data, "on");
    /// # Ok(()) });
    /// ```
    pub fn linearizable(self) -> Pending<Node> {
        let sync = send_path_request(
            self.handle.clone(),
            OpCode::QUORUM_SYNC,
            self.path.clone(),
            self.timeout,
            OverloadPolicy::Wait,
            |path| Request::QuorumSync { path },
            |_, _| Some(()),
        );
        // The read must not be sent before the sync.
        let read = if sync.is_sent() {
            self.into_future()
        } else {
            Pending::from_future(async move { self.into_future().await_reply().await })
        };
        Pending::from_future(async move {
            sync.await?;
            read.await_reply().await
        })
    }
}
