//! The directories of a queue, and the state that its producers and consumers share.

use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use tracing::debug;
use zk_client::{ErrorKind, Handle, Node, Outcome, Parents, Stat};
use zk_proto::inheritance::AclRole;
use zk_proto::path::parent_of;

use super::QueueOptions;
use super::admission::WaitingPuts;
use super::claim_check::check_claims_directory;
use super::failed_items::FailedItems;
use super::put_back::KeptItems;
use crate::error::{Result, is_write_conflict};
use crate::guard::held_nodes::HeldNodes;
use crate::layout::{
    CLAIMS_SUFFIX, INNER_CLAIMS, KAZOO_CLAIMS, KAZOO_ITEMS, LockKind, QueueFormat, child_path,
};
use crate::lock::lock_queue::LockQueue;
use crate::lock::options::LockOptions;
use crate::support::arguments::invalid_argument;
use crate::support::attempts::{Attempt, RetryExt, in_session, repeat, with_timeout};
use crate::support::stale_reads::read_after_sync;

/// The state that a queue shares with its clones and its consumers.
#[derive(Debug)]
pub(crate) struct QueueState {
    pub(crate) zk: Handle,
    pub(super) path: String,
    pub(super) options: QueueOptions,
    /// The directory of the claims, as soon as it is known.
    claims_path: OnceLock<String>,
    /// The parent of the producers' line, as soon as it is known.
    line_parent: OnceLock<String>,
    pub(super) waiting_puts: WaitingPuts,
    pub(super) failed_items: Mutex<FailedItems>,
    pub(super) kept_items: KeptItems,
    /// Whether a job has failed here since the consumer has last drawn its delay.
    pub(crate) has_failed_job: AtomicBool,
    /// See [`super::consumer_directories`].
    pub(super) has_offered_claims: AtomicBool,
    /// The directory of a job queue's delayed jobs. They count towards the limit on the items.
    pub(super) delayed_path: Option<String>,
    /// See [`Self::claims_handle`].
    claims_zk: Handle,
}

impl QueueState {
    pub(super) fn new(zk: &Handle, path: String, options: QueueOptions) -> Self {
        let claims_path = match &options.claims {
            Some(claims) => OnceLock::from(claims.clone()),
            None if options.format == QueueFormat::KazooLocking => {
                child_path(&path, KAZOO_CLAIMS).into()
            }
            None if path == "/" && zk.root() == "/" => child_path(&path, INNER_CLAIMS).into(),
            None => OnceLock::new(),
        };
        Self {
            zk: zk.for_recipe(&path, AclRole::ItemDirectory),
            claims_zk: zk.for_recipe(&path, AclRole::ClaimDirectory),
            path,
            options,
            claims_path,
            line_parent: OnceLock::new(),
            waiting_puts: WaitingPuts::default(),
            failed_items: Mutex::default(),
            kept_items: KeptItems::default(),
            has_failed_job: AtomicBool::new(false),
            has_offered_claims: AtomicBool::new(false),
            delayed_path: None,
        }
    }

    /// The ready jobs of a job queue, whose handle `zk` is.
    pub(crate) fn for_jobs(
        zk: &Handle,
        ready_path: String,
        delayed_path: String,
        options: QueueOptions,
    ) -> Self {
        Self {
            zk: zk.clone(),
            claims_zk: zk.clone(),
            delayed_path: Some(delayed_path),
            ..Self::new(zk, ready_path, options)
        }
    }

    /// Whether this is the directory `ready` of a job queue.
    pub(super) const fn has_jobs(&self) -> bool {
        self.delayed_path.is_some()
    }

    pub(super) async fn len(&self) -> Result<usize> {
        self.options.check(&self.path)?;
        let (zk, directory) = (self.zk.retrying(), self.items_path());
        let stat = read_after_sync(&zk, &directory, || zk.exists(&directory).into_future());
        self.count_listed_items(&zk, child_count(stat.await?), LISTED_FOR_LEN_MAX)
            .await
    }

    /// Finds or creates the directory of the claims. Consumers with different rights must choose
    /// the same directory, or two of them could claim an item.
    ///
    /// The outer directory, `<path>-claims`, wins if it exists. It cannot be created after the
    /// inner one, `<path>/.zk-claims`, because creating the inner one changes the version of the
    /// queue's znode.
    pub(super) async fn locate_claims(&self) -> Result<()> {
        if self.claims_path.get().is_some() {
            return Ok(());
        }
        let located = in_session(&self.zk, |session| async move {
            repeat(&session, || self.try_locate_claims(&session)).await
        });
        let directory = located.await?;
        self.claims_path.get_or_init(|| directory);
        Ok(())
    }

    /// Whether the claims may need the outer directory.
    pub(super) fn may_create_claims(&self) -> bool {
        self.claims_path.get().is_none() && self.path != "/"
    }

    async fn try_locate_claims(&self, zk: &Handle) -> Result<Attempt<String>> {
        loop {
            let queue = zk.get(&self.path).optional().await?;
            if let Some(directory) = self.find_claims(zk).await? {
                self.protect_claims(zk, &directory).await?;
                return Ok(Attempt::Done(directory));
            }
            let Some(queue) = queue else {
                zk.ensure(&self.path).await?;
                continue;
            };
            match self.create_claims(zk, queue).await {
                // Another consumer may have created the other directory. The next read decides.
                Ok(()) => {}
                Err(error) if is_write_conflict(&error) => return Ok(Attempt::Conflict),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Looks for the outer directory last, because it wins even if the inner one exists.
    async fn find_claims(&self, zk: &Handle) -> Result<Option<String>> {
        let inner = child_path(&self.path, INNER_CLAIMS);
        let has_inner = zk.exists(&inner).await?.is_some();

        if self.path == "/" {
            let outer = outer_claims_path(zk.root());
            if zk.without_chroot().exists(outer).await?.is_some() {
                return Err(invalid_argument("path", &self.path, CLAIMS_IN_CHROOT));
            }
        } else {
            let outer = outer_claims_path(&self.path);
            if check_claims_directory(zk, &outer).await? {
                return Ok(Some(outer));
            }
        }
        Ok(has_inner.then_some(inner))
    }

    /// Creates the outer directory, or the inner one if the ACLs or the chroot require that. Fails
    /// if the znode of the queue has changed.
    async fn create_claims(&self, zk: &Handle, queue: Node) -> zk_client::Result<()> {
        let path = &self.path;
        let zk = zk.for_recipe(path, AclRole::ClaimDirectory);
        if path != "/" {
            let txn = zk.txn().check(path, Some(queue.stat.version));
            match txn.create(outer_claims_path(path), "").await {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NoAuth => {}
                Err(error) => return Err(error),
            }
        }

        let change_version = zk.set(path, queue.data).version(queue.stat.version);
        let inner = child_path(path, INNER_CLAIMS);
        match zk.txn().op(change_version).create(inner, "").await {
            Err(error) if error.kind() == ErrorKind::NoAuth && error.hint().is_none() => {
                Err(error.with_hint(CLAIMS_HINT))
            }
            created => created.map(drop),
        }
    }

    /// Waits for the first position in the producers' line. Returns `None` after `wait_max` or an
    /// error, such as a full quota.
    ///
    /// The line is a lock. Only its holder watches the items, so a change wakes one producer.
    /// The line only saves work: a client outside the line watches the items itself.
    pub(super) async fn wait_in_producer_line(&self, wait_max: Duration) -> Option<HeldNodes> {
        let zk = self.zk.until_answered();
        let zk = zk.for_recipe(&self.path, AclRole::ClaimDirectory);
        let wait = async {
            let name = format!("full{}", self.path.replace('/', "|"));
            let path = child_path(self.locate_line_parent(&zk).await?, &name);
            let line = LockQueue::new(
                &zk,
                path,
                LockOptions::default().parents(Parents::Container),
            );
            line.acquire(LockKind::Lock).await
        };
        match with_timeout(&zk, wait_max, wait).await {
            Ok(first_position) => first_position,
            Err(error) => {
                debug!(path = self.path, %error, "cannot wait in the line");
                None
            }
        }
    }

    /// Returns the marker directory that the ACLs allow.
    async fn locate_line_parent(&self, zk: &Handle) -> Result<&str> {
        if let Some(directory) = self.line_parent.get() {
            // The parent belongs to the application, so it must not become a container.
            zk.ensure(parent_of(directory)).await?;
            return Ok(directory);
        }
        let marker = zk.try_create_marker().await?;
        let directory = match &marker {
            Some(marker) => parent_of(marker.path()),
            None => zk.marker_directory(),
        };
        Ok(self.line_parent.get_or_init(|| directory.to_owned()))
    }

    pub(super) fn items_path(&self) -> String {
        match self.options.format {
            QueueFormat::KazooLocking => child_path(&self.path, KAZOO_ITEMS),
            _ => self.path.clone(),
        }
    }

    pub(crate) fn item_path(&self, name: &str) -> String {
        match self.options.format {
            QueueFormat::KazooLocking => child_path(&self.items_path(), name),
            _ => child_path(&self.path, name),
        }
    }

    /// The result is final after [`QueueState::locate_claims`].
    pub(super) fn claims_path(&self) -> String {
        match self.claims_path.get() {
            Some(directory) => directory.clone(),
            None => outer_claims_path(&self.path),
        }
    }

    /// The handle for claims. Their fences need markers. If the ACLs allow nothing else, these are
    /// below the claims, where Curator and kazoo look only for the names of items.
    pub(super) fn claims_handle(&self) -> Handle {
        self.claims_zk.with_markers_down_to(&self.claims_path())
    }

    /// Counts the items in their directory, which has `count` children. Counts all children as
    /// items if there are more than `listed_max`.
    pub(super) async fn count_listed_items(
        &self,
        zk: &Handle,
        count: usize,
        listed_max: usize,
    ) -> Result<usize> {
        if count == 0 || count > listed_max {
            return Ok(count);
        }

        let children = zk.children(self.items_path()).optional().await?;
        let names = children.iter().flat_map(|children| &children.names);
        let format = self.options.format;
        Ok(names.filter_map(|name| format.parse(name)).count())
    }

    /// Shortens a batch until one request can remove it. Keeps at least one item.
    pub(super) fn limit_batch(&self, mut names: Vec<String>) -> Vec<String> {
        let name_bytes = names.iter().map(String::len).max().unwrap_or(0);
        names.truncate(self.batch_items_max(name_bytes));
        names
    }

    /// How many items with names of this length one request can remove.
    pub(super) fn batch_items_max(&self, name_bytes: usize) -> usize {
        // An acknowledgement deletes the item, its claim and a marker. The overhead covers the
        // encoding and the name of the marker. The other half of the request has room for the
        // checks of the czxids.
        const ITEM_OVERHEAD_BYTES: usize = 128;
        let root = self.zk.root().len();
        let claims = self.claims_path().len();
        let markers = self.zk.marker_directory().len().max(claims);
        let directories = 3 * root + markers + self.items_path().len() + claims;
        let item_bytes = directories + 2 * name_bytes + ITEM_OVERHEAD_BYTES;
        usize::max(BATCH_BYTES_MAX / item_bytes, 1)
    }
}

/// Returns zero for a missing znode.
pub(crate) async fn count_children(zk: &Handle, path: &str) -> Result<usize> {
    Ok(child_count(zk.exists(path).await?))
}

fn child_count(stat: Option<Stat>) -> usize {
    stat.map_or(0, |stat| usize::try_from(stat.num_children).unwrap_or(0))
}

pub(super) fn outer_claims_path(queue_path: &str) -> String {
    format!("{queue_path}{CLAIMS_SUFFIX}")
}

/// Whether the servers rejected a request because a znode does not exist.
pub(crate) fn is_missing(error: &zk_client::Error) -> bool {
    error.kind() == ErrorKind::NoNode && error.outcome() == Outcome::NotApplied
}

const CLAIMS_HINT: &str = "the consumer may not create <path>-claims, so create that directory \
                           beside the queue, with the permissions cdr for each consumer";

const CLAIMS_IN_CHROOT: &str = "a queue whose claims are inside the chroot";

/// The longest list that `len` reads to distinguish items from other children.
const LISTED_FOR_LEN_MAX: usize = 10_000;

/// The size limit for the request that removes a batch. It is half of the default request limit.
const BATCH_BYTES_MAX: usize = 512 * 1024;
