//! Provides the instances of a service to `tower`, which distributes requests among them.
//!
//! Each change of the provider's cache becomes an insertion or a removal. `tower` knows no disabled
//! services, so an instance that is out of service counts as removed.

use futures::{StreamExt, future, stream};
use serde::de::DeserializeOwned;
use tower::discover::Change as TowerChange;

use super::Provider;
use super::registry::{is_in_service, read_instance};
use crate::cache::znode_cache::Change;
use crate::error::Result;
use crate::layout::ServiceInstance;
use crate::support::stream::named_stream;

named_stream! {
    /// The instances of a service as [`tower::discover::Discover`], for example for
    /// [`Balance`](https://docs.rs/tower/latest/tower/balance/p2c/struct.Balance.html). The keys
    /// are the ids of the instances. The stream ends only after an error.
    Discovery<S> => Result<TowerChange<String, S>>
}

impl<P: DeserializeOwned> Provider<P> {
    /// Follows the instances that are in service and calls `connect` to create a `tower` service
    /// for each. If an instance changes, its service is replaced.
    ///
    /// `tower` then chooses among the services, without the provider's strategy and its handling of
    /// failures. Its `Balance` keeps calling a crashed instance until that session expires, and
    /// even prefers it, because it has no pending calls. [`service`](Self::service) avoids it.
    pub fn discover<S: Send + 'static>(
        &self,
        mut connect: impl FnMut(ServiceInstance<P>) -> S + Send + 'static,
    ) -> Discovery<S> {
        let mut to_tower_change = move |change| {
            let node = match change {
                Ok(Change::Created(node) | Change::Changed { new: node, .. }) => node,
                Ok(Change::Deleted(node)) => {
                    return Some(Ok(TowerChange::Remove(node.name().to_owned())));
                }
                Ok(Change::Synced { .. }) => return None,
                Err(error) => return Some(Err(error)),
            };
            let id = node.name().to_owned();
            let instance = read_instance(node.path(), node.data());
            Some(Ok(match instance.filter(|_| is_in_service(node.data())) {
                Some(instance) => TowerChange::Insert(id, connect(instance)),
                None => TowerChange::Remove(id),
            }))
        };
        let changes = match &self.cache {
            Ok(cache) => cache.changes().left_stream(),
            Err(error) => stream::iter([Err(error.clone())]).right_stream(),
        };
        Discovery::new(changes.filter_map(move |change| future::ready(to_tower_change(change))))
    }
}
