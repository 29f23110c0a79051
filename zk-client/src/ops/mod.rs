//! The operations. Each is a builder: await it to send the request and wait for the reply, or call
//! `submit()` to send it now and await the reply later.

pub(crate) mod acl_copy;
pub(crate) mod admin;
pub(crate) mod batch_read;
pub(crate) mod commit_once;
pub(crate) mod container_acl;
mod create;
mod create_loop;
pub(crate) mod directory_forecast;
mod fixed_name;
mod inherited_acl;
pub(crate) mod listing;
pub(crate) mod logins;
mod lost_results;
pub(crate) mod marker;
pub(crate) mod owned;
pub(crate) mod pages;
mod parents;
pub(crate) mod pending;
pub(crate) mod pipeline;
pub(crate) mod read;
pub(crate) mod read_nodes;
mod receipt;
pub(crate) mod retry;
pub(crate) mod stat_condition;
mod subtree_deletion;
mod take;
pub(crate) mod tree;
pub(crate) mod txn;
pub(crate) mod value_node;
mod walk;
mod watch;
mod write;
pub(crate) mod write_turns;

pub use admin::{AllChildrenNumber, GetConfig, GetEphemerals, Reconfig, WhoAmI};
pub use create::{Create, CreateOwned, Created, Parents};
pub use pages::{Child, ChildPage, ChildPages};
pub use pending::Pending;
pub use read::{
    Check, Children, Exists, ExistsWatched, Get, GetAcl, GetChildren, GetChildrenWatched,
    GetWatched, Node, SyncRequest,
};
pub use take::Take;
pub use txn::{ReadResult, ReadTxn, Txn, TxnOp, TxnResult};
pub use walk::{Visited, Walk};
pub use watch::Watch;
pub use write::{Delete, Set, SetAcl};

/// Gives a builder `timeout`, `submit` and `IntoFuture`, from its method `start(self,
/// OverloadPolicy)`.
macro_rules! impl_operation {
    ($builder:ident => $output:ty) => {
        impl $builder {
            /// Limits the time for this request, including the wait for a connection. It replaces
            /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout).
            pub fn timeout(mut self, timeout: std::time::Duration) -> Self {
                self.timeout = Some(timeout);
                self
            }

            /// Sends the request now and returns the future of its reply. If there are too many
            /// requests without a reply, that future fails with
            /// [`ErrorKind::Overloaded`](crate::ErrorKind::Overloaded). Awaiting the builder waits
            /// instead.
            pub fn submit(self) -> crate::ops::Pending<$output> {
                self.start(crate::ops::pending::OverloadPolicy::Fail)
            }
        }

        impl IntoFuture for $builder {
            type Output = crate::Result<$output>;
            type IntoFuture = crate::ops::Pending<$output>;

            fn into_future(self) -> crate::ops::Pending<$output> {
                self.start(crate::ops::pending::OverloadPolicy::Wait)
            }
        }
    };
}
pub(crate) use impl_operation;

/// Gives builders `optional`.
macro_rules! impl_optional {
    ($($builder:ident => $output:ty),*) => {$(
        impl $builder {
            /// Sends the request as `.await` does, and returns `None` if the znode does not exist.
            /// Call it after all options.
            pub fn optional(self) -> crate::ops::Pending<Option<$output>> {
                self.into_future().optional()
            }
        }
    )*};
}
pub(crate) use impl_optional;
