//! The operations. Each is a builder: await it to send the request and wait for the reply, or call
//! `submit()` to send it now and await the reply later.

mod acl_copy;
mod admin;
mod commit_once;
mod create;
mod create_loop;
mod derived_acl;
pub(crate) mod directory_forecast;
mod fixed_name;
pub(crate) mod listing;
mod lost_results;
mod marker;
pub(crate) mod owned;
mod pages;
mod parents;
pub(crate) mod pending;
mod read;
pub(crate) mod retry;
mod take;
mod tree;
mod txn;
mod value_node;
mod watch;
mod write;
pub(crate) mod write_turns;

#[doc(hidden)]
pub use acl_copy::has_same_readers;
pub use admin::{AllChildrenNumber, GetConfig, GetEphemerals, ReadSnapshot, Reconfig, WhoAmI};
pub use create::{Create, CreateOwned, Created, Parents};
#[doc(hidden)]
pub use derived_acl::AclRule;
#[doc(hidden)]
pub use pages::PageNames;
pub use pages::{Child, ChildPage, ChildPages};
pub use pending::Pending;
pub use read::{
    Check, Children, Exists, ExistsWatched, Get, GetAcl, GetChildren, GetChildrenWatched,
    GetWatched, Node, SyncRequest,
};
pub use take::Take;
pub use tree::{Visited, Walk};
pub use txn::{ReadResult, ReadTxn, Txn, TxnOp, TxnOwned, TxnResult};
#[doc(hidden)]
pub use value_node::ValueNode;
pub use watch::Watch;
pub use write::{Delete, Set, SetAcl};
#[doc(hidden)]
pub use write_turns::WriteTurn;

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
