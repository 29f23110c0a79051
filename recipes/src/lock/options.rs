//! Options of locks.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zk_client::{Acl, Handle, IntoData, Parents};

use crate::guard::term::LossPolicy;
use crate::layout::Layout;
use crate::support::environment::process_name;
use crate::support::parents::ParentRule;

/// Options of locks. All clients of one lock must use the same layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[must_use = "options do nothing until a recipe gets them"]
pub struct LockOptions {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) layout: Option<Layout>,
    #[serde(with = "crate::layout::payload")]
    pub(crate) data: Bytes,
    pub(crate) loss: LossPolicy,
    #[serde(skip_serializing_if = "Option::is_none")]
    parents: Option<Parents>,
    #[serde(skip)]
    pub(crate) acl: Option<Vec<Acl>>,
}

impl Default for LockOptions {
    fn default() -> Self {
        Self {
            layout: None,
            data: Bytes::new(),
            loss: LossPolicy::LeaseDeadline,
            parents: None,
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

    /// Names this process in the data, unless the application has chosen data.
    pub(crate) fn or_process_name(mut self) -> Self {
        if self.data.is_empty() {
            self.data = Bytes::from_static(process_name().as_bytes());
        }
        self
    }

    /// The layout that the application has chosen, or else the default.
    pub(crate) fn effective_layout(&self) -> Layout {
        self.layout.unwrap_or_default()
    }

    /// `own_levels` is the number of nested directories that belong to the lock alone.
    pub(crate) fn parent_rule(&self, own_levels: usize) -> ParentRule {
        match (self.parents, self.effective_layout()) {
            (Some(parents), _) => ParentRule::All(parents),
            // kazoo creates a directory only once, and fails if it is missing later.
            (None, Layout::Kazoo) => ParentRule::PERSISTENT,
            (None, Layout::Curator) => ParentRule::Containers(own_levels),
        }
    }

    /// Sets the library with which the znodes are compatible. It determines their names. Default:
    /// Curator's names, and the call fails with [`Error::OtherLayout`](crate::Error::OtherLayout)
    /// if it meets a client with kazoo's. If you choose a layout, a lock only logs a warning then.
    pub fn layout(mut self, layout: Layout) -> Self {
        self.layout = Some(layout);
        self
    }

    /// Sets the data of this client's znodes. Other clients can read there who holds the lock,
    /// as [`Participant::id`](crate::lock::Participant::id). Default: a lock or a semaphore shows
    /// its host and process, such as `host-1 pid 4711`.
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

    /// Sets how the client creates the directory and all its missing parents. Default: the lock's
    /// own directory is a container that refuses data, and its parents are persistent. With
    /// [`Layout::Kazoo`], all are persistent.
    pub fn parents(mut self, parents: Parents) -> Self {
        self.parents = Some(parents);
        self
    }

    /// Sets the ACL of this client's znodes, and of the directories that it creates. All clients of
    /// the lock need permission to read, create and delete. Default: the ACL that you have chosen
    /// for the client, or else a copy of the directory's ACL. A container gets this ACL without
    /// WRITE for the clients of the lock; see [`parents`](Self::parents).
    pub fn acl(mut self, acl: impl Into<Vec<Acl>>) -> Self {
        self.acl = Some(acl.into());
        self
    }
}
