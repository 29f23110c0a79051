//! Options of locks.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zk_client::{Acl, Handle, IntoData, Parents};

use crate::guard::term::LossPolicy;
use crate::layout::Layout;

/// Options of locks. All clients of one lock must use the same layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[must_use = "options do nothing until a recipe gets them"]
pub struct LockOptions {
    pub(crate) layout: Layout,
    #[serde(with = "crate::layout::payload")]
    pub(crate) data: Bytes,
    pub(crate) loss: LossPolicy,
    pub(crate) parents: Parents,
    #[serde(skip)]
    pub(crate) acl: Option<Vec<Acl>>,
}

impl Default for LockOptions {
    fn default() -> Self {
        Self {
            layout: Layout::Curator,
            data: Bytes::new(),
            loss: LossPolicy::LeaseDeadline,
            parents: Parents::Container,
            acl: None,
        }
    }
}

impl LockOptions {
    /// Returns a handle that creates znodes with the ACL of these options, if they have one.
    pub(crate) fn apply_acl(&self, zk: &Handle) -> Handle {
        match &self.acl {
            Some(acl) => zk.with_acl(acl.clone()),
            None => zk.clone(),
        }
    }

    /// Sets the library with which the znodes are compatible. It determines their names. Default:
    /// Curator.
    pub fn layout(mut self, layout: Layout) -> Self {
        self.layout = layout;
        self
    }

    /// Sets the data of this client's znodes. Other clients can read there who holds the lock,
    /// as [`Participant::id`](crate::lock::Participant::id). Default: empty.
    pub fn data(mut self, data: impl IntoData) -> Self {
        self.data = data.into_data();
        self
    }

    /// Sets when a holder without a connection has lost the lock. Default:
    /// [`LossPolicy::LeaseDeadline`], which is shortly before another client can get it.
    pub fn loss(mut self, loss: LossPolicy) -> Self {
        self.loss = loss;
        self
    }

    /// Sets how the client creates the directory if it does not exist. Default: as a container. A
    /// lock that is shared with kazoo needs [`Parents::Persistent`].
    pub fn parents(mut self, parents: Parents) -> Self {
        self.parents = parents;
        self
    }

    /// Sets the ACL of this client's znodes, and of the directories that it creates. All clients of
    /// the lock need permission to read, create and delete. Default: the ACL of the client.
    pub fn acl(mut self, acl: impl Into<Vec<Acl>>) -> Self {
        self.acl = Some(acl.into());
        self
    }
}
