//! Operations on the session, on subtrees, and on the members of the ensemble.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{Id, OpCode, Request, Response, Zxid};

use super::impl_operation;
use super::read::{Node, copy_if_small, send_path_request};
use crate::driver::members::CONFIG_PATH;
use crate::handle::Handle;
use crate::ops::pending::{OutgoingRequest, OverloadPolicy, Pending};

macro_rules! define_path_operation {
    ($(#[$doc:meta])* $builder:ident, $op:ident, $output:ty, |$path:ident| $request:expr,
     |$handle:ident, $response:ident| $convert:expr) => {
        $(#[$doc])*
        #[derive(Debug)]
        #[must_use = "a request is sent by .await or .submit()"]
        pub struct $builder {
            handle: Handle,
            path: String,
            timeout: Option<Duration>,
        }

        impl $builder {
            fn new(handle: &Handle, path: String) -> Self {
                Self { handle: handle.clone(), path, timeout: None }
            }

            fn start(self, on_overload: OverloadPolicy) -> Pending<$output> {
                let convert = |$handle: &Handle, $response| $convert;
                send_path_request(
                    self.handle, OpCode::$op, self.path, self.timeout, on_overload,
                    |$path| $request, convert,
                )
            }
        }

        impl_operation!($builder => $output);
    };
}

define_path_operation! {
    /// Lists the ephemeral znodes of this session whose paths begin with a text.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.create("/worker", "").ephemeral().await?;
    /// assert_eq!(zk.get_ephemerals("/work").await?, ["/worker"]);
    /// # Ok(()) });
    /// ```
    GetEphemerals, GET_EPHEMERALS, Vec<String>,
    |prefix| Request::GetEphemerals { prefix },
    |handle, response| match response {
        Response::Ephemerals(paths) => {
            let paths = paths.into_iter().filter(|path| handle.is_inside_chroot(path));
            Some(paths.map(|path| handle.strip_chroot(path)).collect())
        }
        _ => None,
    }
}

define_path_operation! {
    /// Counts the znodes below a znode, at all levels. The server visits all of them.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.ensure("/app/jobs/1").await?;
    /// assert_eq!(zk.all_children_number("/app").await?, 2);
    /// # Ok(()) });
    /// ```
    AllChildrenNumber, GET_ALL_CHILDREN_NUMBER, usize,
    |path| Request::GetAllChildrenNumber { path },
    |_handle, response| match response {
        Response::Number(number) => Some(usize::try_from(number).unwrap_or(0)),
        _ => None,
    }
}

macro_rules! define_pathless_operation {
    ($(#[$doc:meta])* $builder:ident { $($field:ident: $type:ty),* }, $output:ty,
     $request:expr, |$response:ident| $convert:expr) => {
        $(#[$doc])*
        #[derive(Debug)]
        #[must_use = "a request is sent by .await or .submit()"]
        pub struct $builder {
            handle: Handle,
            timeout: Option<Duration>,
            $($field: $type,)*
        }

        impl $builder {
            fn start(self, on_overload: OverloadPolicy) -> Pending<$output> {
                $(let $field = self.$field;)*
                let convert = |_: &Handle, $response| $convert;
                OutgoingRequest::new($request, self.timeout).send(self.handle, on_overload, convert)
            }
        }

        impl_operation!($builder => $output);
    };
}

define_pathless_operation! {
    /// Reads the identities that the server has accepted on this connection.
    ///
    /// ```
    /// # use zk_client::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// zk.add_auth("digest", "admin:secret").await?;
    /// assert!(zk.who_am_i().await?.contains(&Id::new("digest", "admin")));
    /// # Ok(()) });
    /// ```
    WhoAmI {}, Vec<Id>,
    Request::WhoAmI,
    |response| match response {
        Response::Identities(ids) => Some(ids),
        _ => None,
    }
}

define_pathless_operation! {
    /// Reads a part of a snapshot file, which shows the whole tree at one zxid. It is for
    /// administrators, and Apache's server lacks it.
    ///
    /// The offset zero begins a snapshot. Every later offset is the number of bytes received so
    /// far. The result is empty at the end of the file. A lost connection ends the snapshot.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// let mut file = Vec::new();
    /// loop {
    ///     let bytes = zk.read_snapshot(file.len() as u64).await?;
    ///     if bytes.is_empty() {
    ///         break;
    ///     }
    ///     file.extend_from_slice(&bytes);
    /// }
    /// assert!(file.starts_with(b"ZKSN"));
    /// # Ok(()) });
    /// ```
    ReadSnapshot { offset: u64 }, Bytes,
    Request::Snapshot { offset },
    |response| match response {
        Response::SnapshotBytes(bytes) => Some(bytes),
        _ => None,
    }
}

define_pathless_operation! {
    /// Reads the members of the ensemble, as text with `server.N=…` lines and a `version`.
    ///
    /// ```
    /// # use zk_client::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// let config = Utf8.decode(&zk.get_config().await?.data)?;
    /// let members = config.lines().filter(|line| line.starts_with("server.")).count();
    /// # Ok(()) });
    /// ```
    GetConfig {}, Node,
    Request::GetData { path: CONFIG_PATH.to_owned(), watch: false },
    |response| to_node(response)
}

define_pathless_operation! {
    /// Changes the members of the ensemble. Returns the new configuration. Start a new voter first:
    /// `zk-server` adds it only if it follows the leader under exactly the requested line.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// let replace = zk.reconfig().joining("server.4=zk4:2888:3888;2181").leaving("1");
    /// if let Err(error) = replace.await {
    ///     println!("cannot replace server 1 by server 4: {error}");
    /// }
    /// # Ok(()) });
    /// ```
    Reconfig { reconfig: zk_proto::Reconfig }, Node,
    Request::Reconfig(reconfig),
    |response| to_node(response)
}

fn to_node(response: Response) -> Option<Node> {
    match response {
        Response::Data(data, stat) => Some(Node {
            data: copy_if_small(data),
            stat,
        }),
        _ => None,
    }
}

impl Reconfig {
    /// Servers to add or change, such as `server.3=host:2888:3888:participant;2181`, separated by
    /// commas.
    pub fn joining(mut self, servers: impl Into<String>) -> Self {
        self.reconfig.joining = Some(servers.into());
        self
    }

    /// Ids of the servers to remove, separated by commas.
    pub fn leaving(mut self, ids: impl Into<String>) -> Self {
        self.reconfig.leaving = Some(ids.into());
        self
    }

    /// A complete list of members, instead of changes.
    pub fn members(mut self, servers: impl Into<String>) -> Self {
        self.reconfig.new_members = Some(servers.into());
        self
    }

    /// Changes the members only if the present configuration has this version.
    pub fn version(mut self, version: i64) -> Self {
        self.reconfig.current_config = Zxid(version);
        self
    }
}

impl Handle {
    /// Lists the ephemeral znodes of this session whose paths begin with `prefix`.
    pub fn get_ephemerals(&self, prefix: impl Into<String>) -> GetEphemerals {
        GetEphemerals::new(self, prefix.into())
    }

    /// Counts the znodes below a znode, at all levels.
    pub fn all_children_number(&self, path: impl Into<String>) -> AllChildrenNumber {
        AllChildrenNumber::new(self, path.into())
    }

    /// Reads the identities that the server has accepted on this connection.
    pub fn who_am_i(&self) -> WhoAmI {
        WhoAmI {
            handle: self.clone(),
            timeout: None,
        }
    }

    /// Reads the members of the ensemble.
    pub fn get_config(&self) -> GetConfig {
        GetConfig {
            handle: self.clone(),
            timeout: None,
        }
    }

    /// Changes the members of the ensemble.
    pub fn reconfig(&self) -> Reconfig {
        Reconfig {
            handle: self.clone(),
            timeout: None,
            reconfig: zk_proto::Reconfig {
                joining: None,
                leaving: None,
                new_members: None,
                current_config: Zxid(-1),
            },
        }
    }
}

/// See [`Handle::read_snapshot`].
pub(crate) fn read_snapshot(zk: &Handle, offset: u64) -> ReadSnapshot {
    ReadSnapshot {
        handle: zk.clone(),
        timeout: None,
        offset,
    }
}
