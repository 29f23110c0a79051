//! Keeps one instance registered.
//!
//! The instance is an ephemeral znode, which a task recreates after an expired session. Each write
//! of the owner has its own time of registration. The owner accepts the write of another client if
//! it keeps this time, as `Registry::update` does. The owner overwrites any other data, because
//! that data was meant for an earlier registration. The task recreates the instance with the last
//! write that it has accepted.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use zk_client::{Handle, RetryPolicy, Stat};
use zk_proto::inheritance::AclRole;

use super::registry::encode_registration;
use crate::error::{Error, Result};
use crate::group::keep_alive::{ConflictPolicy, KeepAliveNode, NodeSpec};
use crate::layout::{ServiceInstance, ServiceType};
use crate::support::arguments::invalid_argument;
use crate::support::parents::ParentRule;

/// The registration of an instance. The instance stays registered until you drop this value. If
/// another client registers an instance with the same name and id, the newest client wins.
///
/// ```
/// # use zk_recipes::{discovery::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let web = ServiceInstance::new("web", "host-1").port(80);
/// let registration: Registration = Registry::new(&zk, "/services").register(web.clone())?;
/// registration.set(web.enabled(false)).await?;
/// registration.leave().await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "the instance is removed when this is dropped"]
pub struct Registration<P = Value> {
    node: KeepAliveNode,
    service: String,
    id: String,
    payload: PhantomData<fn(P)>,
}

impl<P: Serialize + DeserializeOwned> Registration<P> {
    /// Starts the task that keeps `instance` at `path`.
    pub(super) fn start(zk: &Handle, path: String, instance: ServiceInstance<P>) -> Result<Self> {
        let service = instance.name.clone();
        let id = instance.id.clone();
        let json = encode_registration(instance, ServiceType::Dynamic)?;
        let spec = NodeSpec {
            zk: zk.with_lasting_nodes(),
            path,
            parents: ParentRule::PERSISTENT,
            backoff: RetryPolicy::default(),
            role: AclRole::Member,
            on_conflict: ConflictPolicy::ReplaceInstance,
        };
        Ok(Self {
            node: KeepAliveNode::start(spec, json, Ok(())),
            service,
            id,
            payload: PhantomData,
        })
    }

    /// Replaces the instance, and waits until a server has written it. The change also lasts in
    /// later sessions. It renews the time of the registration, and discards the changes of
    /// [`Registry::update`](crate::Registry::update).
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the instance has another name or id. [`Error::Codec`] if the
    /// payload cannot be encoded as JSON. Otherwise as [`ready`](Self::ready).
    ///
    /// # Cancel safety
    /// If you drop the future, the task still writes the instance.
    pub async fn set(&self, instance: ServiceInstance<P>) -> Result<()> {
        if instance.name != self.service {
            return Err(invalid_argument(
                "service",
                instance.name,
                "the registered name",
            ));
        }
        if instance.id != self.id {
            return Err(invalid_argument("id", instance.id, "the registered id"));
        }
        let json = encode_registration(instance, ServiceType::Dynamic)?;
        self.node.set_data(json).await
    }
}

impl<P> Registration<P> {
    /// The path of the instance's znode.
    #[must_use]
    pub fn path(&self) -> &str {
        self.node.path()
    }

    /// Whether the instance is registered, according to the last replies and events. This sends no
    /// request, so it suits a status page.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.node.is_present()
    }

    /// Waits until the instance is registered. Returns the Stat of its znode at its creation.
    ///
    /// # Errors
    /// The reason why the registration has [ended](Self::ended). [`Error::Client`] if a server has
    /// rejected the last attempt, for example because of an ACL. [`Error::ForeignZnode`] if the
    /// path has a znode that is no instance. The task keeps trying after these two.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ready(&self) -> Result<Stat> {
        self.node.wait_until_created().await
    }

    /// Waits until the registration ends, and returns the reason: another client has replaced the
    /// instance, or the client cannot get another session, for example because it is closed.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ended(&self) -> Error {
        self.node.wait_for_failure().await
    }

    /// Removes the instance, and waits until it is gone or the session has ended.
    ///
    /// # Errors
    /// [`Error::Replaced`] if the instance has another owner. [`Error::Client`] if a server refuses
    /// the deletion.
    ///
    /// # Cancel safety
    /// If you drop the future, the client still removes the instance.
    pub async fn leave(self) -> Result<()> {
        self.node.delete_node().await
    }
}
