//! Small numbers that only one client has at a time.
//!
//! A client lists the taken numbers, and creates an ephemeral znode whose name is a free number.
//! The servers accept only one such create, and free the number when the session ends. Sequential
//! znodes would not do, because their numbers grow without limit. Later holders use the same name,
//! so the znode cannot prove who holds the number. The fence therefore also checks a marker, which
//! is a second znode with a unique name.

use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use rand::seq::IteratorRandom;
use zk_client::{AsHandle, ErrorKind, Handle, SessionRef};
use zk_proto::inheritance::AclRole;

use crate::error::Result;
use crate::guard::guard;
use crate::guard::held_nodes::HeldNodes;
use crate::layout::child_path;
use crate::lock::lock_queue::{list_children, wait_for_children};
use crate::resource::Resource;
use crate::support::attempts::{in_session, wait_or_try_once, while_connected};
use crate::support::environment::rng;
use crate::support::parents::ParentRule;

/// Leases numbers from 0 to 1023 to clients. They are useful for ids that contain a worker number,
/// such as Snowflake ids. Two clients never have the same number at the same time.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let worker = WorkerIds::new(&zk, "/ids/workers").acquire().await?;
/// worker.run(async { println!("worker {}", worker.id()) }).await?;
/// # Ok(()) });
/// ```
///
/// The previous holder of a number may have had a clock that is ahead of yours. So before you make
/// the first id, wait for the largest difference between your clocks, as [the
/// guide](crate::guide::values#give-each-process-a-number-for-snowflake-ids) does.
///
/// # Failures
/// A number is held like a lock. Without a connection, the client keeps it until
/// [`valid_until`](crate::Term::valid_until), and it is lost when the session expires.
///
/// # Znodes
/// Each taken number is the ephemeral znode `<path>/<number>`.
///
/// # Cost
/// To find a free number, a client lists the taken ones, which are at most 1,024.
#[derive(Debug, Clone)]
pub struct WorkerIds {
    zk: Handle,
    path: String,
}

/// The number of workers. Snowflake ids have 10 bits for it.
const WORKER_ID_COUNT: u16 = 1024;

impl WorkerIds {
    /// Returns the worker numbers at `path`. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        let path = path.into();
        Self {
            // The fence needs a marker. If the ACLs allow no other place, it may be in this
            // directory, because no other library would mistake it for a worker.
            zk: zk.as_handle().with_markers_down_to(&path),
            path,
        }
    }

    /// Leases a free number. If no number is free, this waits for one. All waiting clients wake
    /// when a number becomes free, so do not use this as a semaphore.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if the client or its session has ended, or if a
    /// server refuses a request.
    ///
    /// # Cancel safety
    /// If you drop the future, no number stays leased.
    pub async fn acquire(&self) -> Result<WorkerId> {
        in_session(&self.zk, |session| async move {
            loop {
                let claimed = self.claim_free_id(&session).await?;
                if let Some(id) = claimed {
                    return Ok(id);
                }
                let has_free_id = || async { Ok(self.choose_free_id(&session).await?.is_some()) };
                wait_for_children(&session, slice::from_ref(&self.path), has_free_id).await?;
            }
        })
        .await
    }

    /// Leases a number if one is free. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected), or as [`acquire`](Self::acquire).
    pub async fn try_acquire(&self) -> Result<Option<WorkerId>> {
        let claim = in_session(&self.zk, |zk| async move { self.claim_free_id(&zk).await });
        while_connected(&self.zk, claim).await
    }

    /// Waits for a number, but at most for `timeout`. Returns `None` if that time has passed.
    /// With a timeout of zero, this tries once.
    ///
    /// # Errors
    /// [`Error::NotConnected`](crate::Error::NotConnected) if the time passes and the client has no
    /// connection. Otherwise as [`acquire`](Self::acquire).
    pub async fn acquire_timeout(&self, timeout: Duration) -> Result<Option<WorkerId>> {
        wait_or_try_once(&self.zk, timeout, self.acquire(), self.try_acquire()).await
    }

    /// Tries free numbers until the client gets one. Returns `None` if all are taken.
    async fn claim_free_id(&self, session: &SessionRef) -> Result<Option<WorkerId>> {
        while let Some(id) = self.choose_free_id(session).await? {
            let create = session.create(child_path(&self.path, &id.to_string()), "");
            let create = ParentRule::OWN_CONTAINER.apply(create.ephemeral().role(AclRole::Member));
            let node = create.owned().into_future();
            match HeldNodes::with_fence_marker(Resource::WorkerId, session, node, None).await {
                Ok(held) if held.term().is_held() => return Ok(Some(WorkerId(held, id))),
                Err(error) if error.kind() != ErrorKind::NodeExists => return Err(error.into()),
                // Another client was faster, or the term has already ended.
                _ => {}
            }
        }
        Ok(None)
    }

    /// Chooses at random, so that workers that start together rarely try the same number.
    async fn choose_free_id(&self, session: &SessionRef) -> Result<Option<u16>> {
        let names = list_children(session, &self.path).await?;
        let taken: BTreeSet<String> = names.into_iter().collect();
        let free = (0..WORKER_ID_COUNT).filter(|id| !taken.contains(&id.to_string()));
        Ok(free.choose(&mut rng()))
    }
}

guard! {
    /// The number of a worker. Stop creating ids when its [`Term`](crate::Term) is lost.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// let worker = zk_recipes::WorkerIds::new(&zk, "/ids/workers").acquire().await?;
    /// let ms = 1_000;
    /// let count = 0;
    /// let snowflake = worker.is_held().then(|| ms << 22 | u64::from(worker.id()) << 12 | count);
    /// # Ok(()) });
    /// ```
    WorkerId(u16)
}

impl WorkerId {
    /// The number, from 0 to 1023.
    #[must_use]
    pub const fn id(&self) -> u16 {
        self.1
    }
}
