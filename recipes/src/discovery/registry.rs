//! Registers the instances of services.
//!
//! ```text
//!  <base>/<service>        persistent; can list fixed addresses for DNS
//!  <base>/<service>/<id>   an instance as JSON; ephemeral if registered, persistent if published
//! ```
//!
//! The znode of a service is not a container. The servers delete a container when its last child is
//! gone, and the fixed addresses would be lost with it.
//!
//! A write reads the instance first, and commits a transaction that fails if the instance has
//! changed. The transaction applies exactly once. A blindly retried write could undo a later write
//! of another client, or apply a change twice.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::panic::catch_unwind;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::task::coop::consume_budget;
use tracing::warn;
use zk_client::__private::{CzxidFallback, PIN_PREFIX, ReadNodes, decode_json, pipeline};
use zk_client::{AsHandle, Codec, ErrorKind, Handle, Json, Node};
use zk_proto::inheritance::AclRole;
use zk_proto::path::parent_of;

use super::{Provider, ProviderOptions, Registration, RoundRobin, Strategy};
use crate::cache::child_listing::PAGE_CHILDREN_MAX;
use crate::error::{Result, is_applied};
use crate::layout::{
    ServiceInstance, ServiceType, check_service_instance, child_path, decode_instance,
    encode_instance, is_reserved_name, patch_instance,
};
use crate::support::arguments::{check_name, check_path};
use crate::support::attempts::RetryExt;
use crate::support::clock::{to_unix_ms, wall_clock_now};
use crate::support::removal::delete_unless_newer;
use crate::support::stale_reads::sync_unless_read_only;

/// The services below one path, in the format of Curator's service discovery and Spring Cloud
/// ZooKeeper. `P` is the type of the payload of each instance. [The guide](crate::guide::discovery)
/// shows how to use a registry.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let registry = Registry::new(&zk, "/services");
///
/// let web = ServiceInstance::new("web", "host-1").address("10.0.0.1").port(80);
/// let registration = registry.register(web)?;
/// registration.ready().await?;
///
/// let provider = registry.provider("web");
/// provider.ready().await?;
/// if let Some(instance) = provider.choose() {
///     println!("{:?}:{:?}", instance.address, instance.port);
/// }
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// An instance from [`register`](Self::register) is registered while its [`Registration`] exists,
/// except between an expired session and the next one. A crashed instance stays registered until
/// its session expires. An instance from [`publish`](Self::publish) outlives its process.
///
/// Each process needs its own id. A second registration with the same id replaces the first, whose
/// [`ended`](Registration::ended) then returns.
///
/// The owner of an instance keeps a change by another client only if the field
/// `registrationTimeUTC` is unchanged, as it is after [`update`](Self::update). The owner undoes
/// any other write, because that write was meant for an earlier registration.
///
/// # Znodes
/// ```text
/// <base>/<service>        persistent; stays after its last instance has left
/// <base>/<service>/<id>   an instance as JSON; ephemeral if registered, persistent if published
/// ```
///
/// A registry never changes or returns a znode that is no instance. A write of its id fails with
/// [`Error::ForeignZnode`](crate::Error::ForeignZnode).
#[derive(Debug)]
pub struct Registry<P = Value> {
    zk: Handle,
    base: String,
    payload: PhantomData<fn() -> P>,
}

impl<P> Clone for Registry<P> {
    fn clone(&self) -> Self {
        Self::new(&self.zk, &*self.base)
    }
}

impl<P> Registry<P> {
    /// Returns the services below `base`. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, base: impl Into<String>) -> Self {
        let base = base.into();
        Self {
            zk: zk.as_handle().for_recipe(&base, AclRole::Directory),
            base,
            payload: PhantomData,
        }
    }

    fn service_path(&self, service: &str) -> Result<String> {
        check_path(&self.base)?;
        check_name("service", service)?;
        Ok(child_path(&self.base, service))
    }

    fn instance_path(&self, service: &str, id: &str) -> Result<String> {
        check_name("id", id)?;
        Ok(child_path(&self.service_path(service)?, id))
    }

    /// Reads the sorted names of the children. It syncs first, so the result reflects all earlier
    /// writes.
    async fn list(&self, path: &str) -> Result<Vec<String>> {
        let zk = self.zk.retrying();
        sync_unless_read_only(&zk, path).await?;
        let mut pages = zk.child_pages(path).max_count(PAGE_CHILDREN_MAX);
        let mut names = BTreeSet::new();
        loop {
            let page = match pages.try_next().await {
                Ok(Some(page)) => page,
                Ok(None) => return Ok(names.into_iter().collect()),
                Err(error) if error.kind() == ErrorKind::NoNode => return Ok(Vec::new()),
                Err(error) => return Err(error.into()),
            };
            for child in page.children {
                consume_budget().await;
                if !is_reserved_name(&child.name) {
                    names.insert(child.name);
                }
            }
        }
    }
}

impl<P: Serialize + DeserializeOwned> Registry<P> {
    /// Registers an instance. After an expired session, a task registers it again.
    ///
    /// # Errors
    /// [`Error::Codec`](crate::Error::Codec) if the payload cannot be encoded as JSON.
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) for an invalid name or id.
    pub fn register(&self, instance: ServiceInstance<P>) -> Result<Registration<P>> {
        let path = self.instance_path(&instance.name, &instance.id)?;
        Registration::start(&self.zk, path, instance)
    }

    /// Registers an instance until a client [removes](Self::remove) it, even if its process stops.
    /// This replaces an earlier instance with the same name and id.
    ///
    /// # Errors
    /// As [`register`](Self::register), or [`Error::Client`](crate::Error::Client) if a server
    /// refuses a request. The outcome can be unknown as with
    /// [`Txn::commit_once`](zk_client::Txn::commit_once).
    pub async fn publish(&self, instance: ServiceInstance<P>) -> Result<()> {
        let path = self.instance_path(&instance.name, &instance.id)?;
        let json = encode_registration(instance, ServiceType::Static)?;
        let zk = self.zk.retrying();
        let _turn = zk.wait_for_write_turn(&path).await;
        loop {
            let txn = zk.txn();
            let mut read_nodes = ReadNodes::new(&zk, CzxidFallback::None);
            let old = read_own_node(&zk, &path).await?;
            if let Some(old) = &old {
                read_nodes = read_nodes.with(&path, &old.stat);
            }
            let writes = match old.map(|old| old.stat) {
                None => txn.op(zk.create(&path, &json).role(AclRole::Member)),
                Some(stat) if stat.ephemeral_owner != 0 => {
                    let create = zk.create(&path, &json).acl_like(&path, AclRole::Copy);
                    let delete = zk.delete(&path).version(stat.version);
                    txn.op(delete).op(create)
                }
                // Overwrite the znode instead of replacing it. A new znode would start at version
                // zero, so it could accept the late write of a client that checks only versions.
                Some(stat) => txn.op(zk.set(&path, &json).version(stat.version)),
            };
            let is_written = is_applied(read_nodes.commit_once(&writes).await)?;
            if is_written {
                return Ok(());
            }
            // The service may be missing.
            zk.ensure(parent_of(&path)).await?;
        }
    }

    /// Changes a registered instance, for example its weight or whether it is enabled. Returns
    /// whether the instance is registered. All other fields stay as they are,
    /// [including those](Json#updates) that `P` does not have.
    ///
    /// The instance's process keeps the change once it has seen it, also after an expired session.
    /// The change ends when that process calls [`Registration::set`], or restarts.
    ///
    /// If another client writes first, or creates the instance again, this calls `change` again.
    /// Apache's server compares only versions. So there, the call gives a published instance a
    /// child for a moment, which needs CREATE and DELETE on it. If an instance without that child
    /// is created again, the call can replace the new data, and then fails with an
    /// [unknown outcome](crate::Error::outcome). A [`Registration`] restores its data.
    ///
    /// # Errors
    /// [`Error::Codec`](crate::Error::Codec) if the instance cannot be decoded or encoded.
    /// Otherwise as [`publish`](Self::publish).
    ///
    /// # Cancel safety
    /// If you drop the future, the instance may have changed.
    pub async fn update(
        &self,
        service: &str,
        id: &str,
        mut change: impl FnMut(&mut ServiceInstance<P>),
    ) -> Result<bool> {
        let path = self.instance_path(service, id)?;
        let zk = self.zk.retrying();
        let _turn = zk.wait_for_write_turn(&path).await;
        loop {
            zk.sync(&*path).await?;
            let Some(node) = read_own_node(&zk, &path).await? else {
                return Ok(false);
            };

            let mut instance: ServiceInstance<P> = decode_instance(&node.data)?;
            let old = Json.encode_update(&node.data, &instance)?;
            let registration_time_ms = instance.registration_time_ms;
            change(&mut instance);
            // The owner accepts a change only if it has the time of the owner's registration.
            instance.registration_time_ms = registration_time_ms;
            let new = Json.encode_update(&node.data, &instance)?;
            let json = patch_instance(&node.data, &old, &new)?;
            if json == node.data {
                return Ok(true);
            }

            let set = zk.txn().op(zk.set(&path, &json).version(node.stat.version));
            let read_nodes = ReadNodes::new(&zk, CzxidFallback::Pin).with(&path, &node.stat);
            let is_written = is_applied(read_nodes.commit_once(&set).await)?;
            if is_written {
                return Ok(true);
            }
        }
    }
}

impl<P: DeserializeOwned + Send + Sync + 'static> Registry<P> {
    /// Removes an instance. If it is not registered, this is not an error.
    ///
    /// # Errors
    /// [`Error::ForeignZnode`](crate::Error::ForeignZnode) if the znode is no instance.
    /// [`Error::Client`](crate::Error::Client) if a server refuses the request.
    pub async fn remove(&self, service: &str, id: &str) -> Result<()> {
        let path = self.instance_path(service, id)?;
        let zk = self.zk.retrying();
        zk.sync(&*path).await?;
        let Some(node) = read_own_node(&zk, &path).await? else {
            return Ok(());
        };
        loop {
            match delete_unless_newer(&zk, &path, node.stat.czxid).await {
                Err(error) if error.kind() == Some(&ErrorKind::NotEmpty) => {
                    let has_only_pins = delete_pins(&zk, &path).await?;
                    if !has_only_pins {
                        return Err(error);
                    }
                }
                deleted => return deleted,
            }
        }
    }

    /// Reads the names of all services, including those whose last instance has left.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses the request.
    pub async fn services(&self) -> Result<Vec<String>> {
        check_path(&self.base)?;
        self.list(&self.base).await
    }

    /// Reads the instances of a service once, ordered by id, whether they are in service or not.
    /// An instance that the client cannot decode or may not read is left out with a warning.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request.
    pub async fn instances(&self, service: &str) -> Result<Vec<ServiceInstance<P>>> {
        let zk = &self.zk.retrying();
        let service = self.service_path(service)?;
        let read = |id: String| {
            let path = child_path(&service, &id);
            async move { (zk.get(&path).optional().await, path) }
        };
        let mut reads = pipeline(self.list(&service).await?.into_iter().map(read));
        let mut instances = Vec::new();
        while let Some((node, path)) = reads.next().await {
            consume_budget().await;
            match node {
                Err(error) if error.kind() == ErrorKind::NoAuth => {
                    warn!(path, %error, "ignoring an instance that cannot be read");
                }
                Err(error) => return Err(error.into()),
                Ok(Some(node)) => instances.extend(read_instance(&path, &node.data)),
                Ok(None) => {}
            }
        }
        Ok(instances)
    }

    /// Follows the instances of a service and uses them one after the other. [`Provider::ready`]
    /// reports an invalid name or option.
    #[must_use]
    pub fn provider(&self, service: &str) -> Provider<P> {
        self.provider_with_options(service, RoundRobin::default(), ProviderOptions::default())
    }

    /// Follows the instances of a service and uses a strategy to choose among them.
    #[must_use]
    pub fn provider_with_options(
        &self,
        service: &str,
        strategy: impl Strategy<P> + 'static,
        options: ProviderOptions,
    ) -> Provider<P> {
        let path = self.service_path(service);
        Provider::start(&self.zk, path, Arc::new(strategy), options)
    }
}

/// Reads the znode of an instance for a write. Fails if it is the znode of somebody else.
async fn read_own_node(zk: &Handle, path: &str) -> Result<Option<Node>> {
    let node = zk.get(path).optional().await?;
    if let Some(node) = &node {
        check_service_instance(path, &node.data)?;
    }
    Ok(node)
}

/// Deletes the [pins](CzxidFallback::Pin) of the updates that are under way, which then begin
/// again. Returns `false`, and deletes nothing, if the instance has another child.
async fn delete_pins(zk: &Handle, path: &str) -> Result<bool> {
    let children = zk.children(path).optional().await?;
    let names = children.map(|children| children.names).unwrap_or_default();
    if !names.iter().all(|name| name.starts_with(PIN_PREFIX)) {
        return Ok(false);
    }
    for name in names {
        zk.delete(child_path(path, &name)).optional().await?;
    }
    Ok(true)
}

/// Encodes an instance that is registered at this moment.
pub(super) fn encode_registration<P: Serialize + DeserializeOwned>(
    mut instance: ServiceInstance<P>,
    service_type: ServiceType,
) -> Result<Bytes> {
    instance.service_type = service_type;
    instance.registration_time_ms = to_unix_ms(wall_clock_now()).try_into().unwrap_or(i64::MAX);
    Ok(encode_instance(&instance)?)
}

/// Decodes the instance in a znode. Returns `None` if this fails.
pub(super) fn read_instance<P: DeserializeOwned>(
    path: &str,
    json: &Bytes,
) -> Option<ServiceInstance<P>> {
    // The decoder of the payload runs in the task of a cache, which must outlive its panic.
    let Ok(decoded) = catch_unwind(|| decode_instance(json)) else {
        warn!(path, "ignoring an instance whose decoder has panicked");
        return None;
    };
    let instance = decoded.map_err(Into::into);
    instance
        .and_then(|instance| check_service_instance(path, json).map(|()| instance))
        .inspect_err(|error| warn!(path, %error, "ignoring an instance that cannot be read"))
        .ok()
}

/// Decodes the instance with a generic payload, and calls [`ServiceInstance::is_in_service`]. The
/// application's payload type may lack the field with Spring Cloud's status.
pub(super) fn is_in_service(json: &[u8]) -> bool {
    decode_json(json).is_ok_and(|instance: ServiceInstance| instance.is_in_service())
}
