//! Reads and writes the [znodes of quotas](zk_proto::quota) (`SetQuotaCommand`, `DelQuotaCommand`,
//! 3.9.5). Each function takes a handle without a chroot, and the path that the quota limits.
#![expect(clippy::missing_errors_doc, reason = "each error is that of a request")]

use std::iter::successors;

use futures::future::try_join;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use zk_client::__private::pipeline;
use zk_client::{Error, ErrorKind, Handle, Parents, Result};
use zk_proto::path::{join, parent_of};
use zk_proto::quota::{
    ENFORCEMENT_PATH, INITIAL_STATS_TEXT, LIMITS_NODE_NAME, QUOTA_PATH, QuotaText, QuotaValues,
    STATS_NODE_NAME,
};

/// The search for a quota below a path reads at most this many znodes of quotas.
const NODES_SEARCHED_MAX: usize = 10_000;

/// A stored quota.
#[derive(Debug)]
pub struct StoredQuota {
    /// The limits.
    pub limits: QuotaText,
    /// The version of the limits.
    pub version: i32,
    /// `None` if the znode of the statistics is missing.
    pub usage: Option<QuotaText>,
}

/// Why servers would not apply a quota at a path. They use only the quota nearest to a znode.
#[derive(Debug, PartialEq, Eq)]
pub enum QuotaRefusal {
    /// The path is the root.
    Root,
    /// The path is a znode of a quota.
    InsideQuotas,
    /// The znode does not exist.
    Missing,
    /// This ancestor has a quota.
    QuotaAbove(String),
    /// This descendant has a quota.
    QuotaBelow(String),
    /// The znodes of the quotas below the path are too many for a search.
    ManyQuotasBelow,
}

/// The directory that contains the quota of `path`.
#[must_use]
pub fn quota_directory(path: &str) -> String {
    format!("{QUOTA_PATH}{}", path.trim_end_matches('/'))
}

/// Returns `None` if `path` has no quota of its own.
pub async fn read_quota(zk: &Handle, path: &str) -> Result<Option<StoredQuota>> {
    let directory = quota_directory(path);
    let read = |name| zk.get(join(&directory, name)).optional().into_future();
    let (limits, stats) = try_join(read(LIMITS_NODE_NAME), read(STATS_NODE_NAME)).await?;
    Ok(limits.map(|limits| StoredQuota {
        limits: QuotaText::parse(&limits.data),
        version: limits.stat.version,
        usage: stats.map(|stats| QuotaText::parse(&stats.data)),
    }))
}

/// Whether the server of a session enforces hard limits. `None` if it does not report that.
pub async fn read_enforcement(zk: &Handle) -> Result<Option<bool>> {
    let node = zk.get(ENFORCEMENT_PATH).optional().await?;
    Ok(node.map(|node| node.data == "true"))
}

/// Returns `None` if `path` can have a quota.
pub async fn find_refusal(zk: &Handle, path: &str) -> Result<Option<QuotaRefusal>> {
    if path == "/" {
        return Ok(Some(QuotaRefusal::Root));
    }
    if path == QUOTA_PATH || path.starts_with(&format!("{QUOTA_PATH}/")) {
        return Ok(Some(QuotaRefusal::InsideQuotas));
    }
    match zk.exists(path).await {
        Ok(None) => return Ok(Some(QuotaRefusal::Missing)),
        // Only a znode that exists can refuse, and a quota needs no permission to read it.
        Err(error) if error.kind() != ErrorKind::NoAuth => return Err(error),
        _ => {}
    }
    match find_quota_above(zk, path).await? {
        Some(above) => Ok(Some(QuotaRefusal::QuotaAbove(above))),
        None => find_quota_below(zk, path).await,
    }
}

async fn find_quota_above(zk: &Handle, path: &str) -> Result<Option<String>> {
    let ancestors = successors(Some(parent_of(path)), |path| Some(parent_of(path)));
    let read = async |above: &str| {
        let limits = join(&quota_directory(above), LIMITS_NODE_NAME);
        Ok::<_, Error>(zk.exists(limits).await?.map(|_| above.to_owned()))
    };
    let ancestors = ancestors.take_while(|above| above.len() > 1);
    let reads = Vec::from_iter(ancestors.map(|above| read(above).boxed()));
    let found: Vec<_> = pipeline(reads).boxed().try_collect().await?;
    Ok(found.into_iter().flatten().next())
}

async fn find_quota_below(zk: &Handle, path: &str) -> Result<Option<QuotaRefusal>> {
    let directory = quota_directory(path);
    match zk.all_children_number(&directory).await {
        Ok(count) if count > NODES_SEARCHED_MAX => return Ok(Some(QuotaRefusal::ManyQuotasBelow)),
        Err(error) if error.kind() == ErrorKind::NoNode => return Ok(None),
        count => _ = count?,
    }
    let mut walk = zk.walk(&directory);
    while let Some(visited) = walk.try_next().await? {
        if visited.depth > 0
            && visited.children.iter().any(|name| name == LIMITS_NODE_NAME)
            && let Some(below) = visited.path.strip_prefix(QUOTA_PATH)
        {
            return Ok(Some(QuotaRefusal::QuotaBelow(below.to_owned())));
        }
    }
    Ok(None)
}

/// Replaces the limits that have this version. Without a version, the quota must not exist yet.
pub async fn write_limits(
    zk: &Handle,
    path: &str,
    limits: QuotaValues,
    version: Option<i32>,
) -> Result<()> {
    let directory = quota_directory(path);
    let text = limits.to_string();
    let limits = join(&directory, LIMITS_NODE_NAME);
    match version {
        Some(version) => _ = zk.set(limits, text).version(version).await?,
        None => _ = zk.create(limits, text).parents(Parents::Persistent).await?,
    }
    // The server keeps the usage in this znode from now on.
    let stats = zk.create(join(&directory, STATS_NODE_NAME), INITIAL_STATS_TEXT);
    match stats.await {
        Err(error) if error.kind() != ErrorKind::NodeExists => {
            Err(error.with_applied_part("the limits are written, but not the znode for the usage"))
        }
        _ => Ok(()),
    }
}

/// Deletes the quota whose limits have this version, and the directories that become empty.
pub async fn delete_quota(zk: &Handle, path: &str, version: i32) -> Result<()> {
    let directory = quota_directory(path);
    let limits = zk.delete(join(&directory, LIMITS_NODE_NAME));
    limits.version(version).optional().await?;
    let deleted = delete_quota_directory(zk, &directory).await;
    deleted.map_err(|error| {
        error.with_applied_part("the limits are deleted, but other znodes of the quota remain")
    })
}

async fn delete_quota_directory(zk: &Handle, directory: &str) -> Result<()> {
    let stats = zk.delete(join(directory, STATS_NODE_NAME));
    stats.optional().await?;

    let mut emptied = directory;
    while emptied.len() > QUOTA_PATH.len() {
        match zk.delete(emptied).optional().await {
            Err(error) if error.kind() == ErrorKind::NotEmpty => break,
            deleted => _ = deleted?,
        }
        emptied = parent_of(emptied);
    }
    Ok(())
}
