//! Reads and writes the [znodes of quotas](zk_proto::quota) (`SetQuotaCommand`, `DelQuotaCommand`,
//! 3.9.5).

use clap::Args;
use futures::future::join_all;
use serde_json::json;
use zk_client::{ErrorKind, Handle};
use zk_proto::path::{join, parent_of};
use zk_proto::quota::{
    INITIAL_STATS_TEXT, LIMITS_NODE_NAME, QUOTA_PATH, QuotaText, QuotaValues, STATS_NODE_NAME,
    UNLIMITED,
};
use zk_survey::ReportedValues;

use crate::ensemble::EnsembleAccess;
use crate::error::{CliError, Result, print_notice};
use crate::output::{MessageOutput, Printer, TextOrJson};
use crate::session::CliSession;

/// One quota.
#[derive(Debug, Clone, Copy, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct QuotaLimitArgs {
    /// Soft limit for the number of znodes: the server logs a warning above it
    #[arg(short = 'n', value_parser = clap::value_parser!(i64).range(1..), value_name = "COUNT")]
    pub(crate) count: Option<i64>,
    /// Soft limit for bytes: the server logs a warning above it
    #[arg(short = 'b', value_parser = clap::value_parser!(i64).range(0..), value_name = "BYTES")]
    pub(crate) bytes: Option<i64>,
    /// Hard limit for the number of znodes: a server with enforceQuota=true refuses writes above it
    #[arg(short = 'N', value_parser = clap::value_parser!(i64).range(1..), value_name = "COUNT")]
    pub(crate) hard_count: Option<i64>,
    /// Hard limit for bytes: a server with enforceQuota=true refuses writes above it
    #[arg(short = 'B', value_parser = clap::value_parser!(i64).range(0..), value_name = "BYTES")]
    pub(crate) hard_bytes: Option<i64>,
}

/// The path of the znode that contains the quota of `path`.
fn quota_path(session: &CliSession, path: &str) -> String {
    match session.prepend_chroot(path).as_str() {
        "/" => QUOTA_PATH.to_owned(),
        path => format!("{QUOTA_PATH}{path}"),
    }
}

async fn read_quota_node(zk: &Handle, quota: &str, name: &str) -> Result<Option<QuotaText>> {
    let node = zk.get(join(quota, name)).optional().await?;
    Ok(node.map(|node| QuotaText::parse(&node.data)))
}

/// Replaces the limits that have a value in `changes`, in the order of the flags -n -b -N -B.
fn change_limits(limits: QuotaValues, changes: [Option<i64>; 4]) -> QuotaValues {
    let [count, bytes, count_hard, bytes_hard] = changes;
    QuotaValues {
        count: count.unwrap_or(limits.count),
        bytes: bytes.unwrap_or(limits.bytes),
        count_hard: count_hard.unwrap_or(limits.count_hard),
        bytes_hard: bytes_hard.unwrap_or(limits.bytes_hard),
    }
}

pub(super) async fn list(session: &CliSession, out: Printer, path: &str) -> Result {
    let (zk, quota) = (session.root_handle(), quota_path(session, path));
    let limits = read_quota_node(zk, &quota, LIMITS_NODE_NAME).await?;
    let stats = read_quota_node(zk, &quota, STATS_NODE_NAME).await?;
    let (Some(limits), Some(stats)) = (limits, stats) else {
        return Err(CliError::InvalidData(format!(
            "quota for {path} does not exist."
        )));
    };
    Ok(out.print(&TextOrJson {
        text: format!(
            "absolute path is {quota}/{LIMITS_NODE_NAME}\nOutput quota for {path} {limits}\n\
             Output stat for {path} {stats}"
        ),
        json: json!({
            "path": path,
            "limits": limits.values.limit_entries(),
            "stats": stats.values.usage_entries(),
        }),
    })?)
}

pub(super) async fn set(
    session: &CliSession,
    out: Printer,
    path: &str,
    limit: QuotaLimitArgs,
) -> Result {
    let absolute = session.prepend_chroot(path);
    if absolute == QUOTA_PATH || absolute.starts_with(&format!("{QUOTA_PATH}/")) {
        return Err(CliError::Usage(format!(
            "cannot set a quota under {QUOTA_PATH}"
        )));
    }
    let zk: &Handle = session.root_handle();
    if zk.exists(absolute).await?.is_none() {
        return Err(CliError::NodeMissing(path.to_owned()));
    }
    let quota = quota_path(session, path);
    reject_nested_quota(zk, path, &quota).await?;
    create_with_parents(zk, &quota).await?;
    let limits = read_quota_node(zk, &quota, LIMITS_NODE_NAME).await?;
    let exists = limits.is_some();
    let flags = [limit.count, limit.bytes, limit.hard_count, limit.hard_bytes];
    let limits = change_limits(limits.unwrap_or_default().values, flags);
    let limits_path = join(&quota, LIMITS_NODE_NAME);
    if exists {
        zk.set(limits_path, limits.to_string()).await?;
    } else {
        zk.create(limits_path, limits.to_string()).await?;
        zk.create(join(&quota, STATS_NODE_NAME), INITIAL_STATS_TEXT)
            .await?;
    }
    warn_if_exceeded(zk, out, &quota, &limits).await?;
    if limit.hard_count.or(limit.hard_bytes).is_some() {
        warn_if_not_enforced(session, out).await;
    }
    Ok(out.print_if_json(json!({ "path": path, "limits": limits.limit_entries() }))?)
}

/// Prints a warning if the current usage already exceeds a limit.
async fn warn_if_exceeded(zk: &Handle, out: Printer, quota: &str, limits: &QuotaValues) -> Result {
    let Some(stats) = read_quota_node(zk, quota, STATS_NODE_NAME).await? else {
        return Ok(());
    };
    let usage = stats.values;
    for (what, used, limits) in [
        ("count", usage.count, [limits.count, limits.count_hard]),
        ("bytes", usage.bytes, [limits.bytes, limits.bytes_hard]),
    ] {
        if limits
            .into_iter()
            .any(|limit| limit > UNLIMITED && limit < used)
        {
            let message = format!(
                "[Warning]: the {what} quota you create is less than the existing {what}:{used}"
            );
            out.print(&MessageOutput { message })?;
        }
    }
    Ok(())
}

/// Prints a warning if a server in `--server` reports that it enforces no hard limit. Apache's
/// server does not report that, and neither does a server whose whitelist lacks `conf`.
async fn warn_if_not_enforced(session: &CliSession, out: Printer) {
    // The quota is set, so the command must not fail any more.
    let Ok(access) = EnsembleAccess::new(session.options()) else {
        return;
    };
    let queries = access.named_addresses().iter().map(async |address| {
        let conf = access.send_word_to(address, "conf").await.ok()?;
        let is_enforced: bool = ReportedValues::parse_conf(&conf)
            .value("enforceQuota")
            .ok()?;
        (!is_enforced).then(|| address.to_string())
    });
    let servers: Vec<_> = join_all(queries).await.into_iter().flatten().collect();
    if !servers.is_empty() {
        let warning = format_args!(
            "warning: writes above the hard limit are only logged, because enforceQuota=false on \
             {}; set enforceQuota=true on all servers, and make a rolling restart",
            servers.join(", ")
        );
        print_notice(out.is_json(), warning);
    }
}

/// Rejects a quota above or below another one, because servers use only the nearest quota.
async fn reject_nested_quota(zk: &Handle, path: &str, quota: &str) -> Result {
    let mut above = parent_of(quota);
    while above.len() > QUOTA_PATH.len() {
        if read_quota_node(zk, above, LIMITS_NODE_NAME)
            .await?
            .is_some()
        {
            let other = above.trim_start_matches(QUOTA_PATH);
            return Err(CliError::InvalidData(format!(
                "{path} has a parent {other} which has a quota"
            )));
        }
        above = parent_of(above);
    }
    if zk.exists(quota).await?.is_none() {
        return Ok(());
    }
    let mut walk = zk.walk(quota);
    while let Some(visited) = walk.try_next().await? {
        if visited.depth > 0 && visited.children.iter().any(|name| name == LIMITS_NODE_NAME) {
            let other = visited.path.trim_start_matches(QUOTA_PATH);
            return Err(CliError::InvalidData(format!(
                "{path} has a child {other} which has a quota"
            )));
        }
    }
    Ok(())
}

/// Creates a path below [`QUOTA_PATH`].
async fn create_with_parents(zk: &Handle, quota: &str) -> Result {
    let ends = quota
        .match_indices('/')
        .map(|(at, _)| at)
        .chain([quota.len()]);
    for end in ends.filter(|end| *end > QUOTA_PATH.len()) {
        match zk.create(quota.get(..end).unwrap_or(quota), "").await {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NodeExists => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Removes the limits that `which` selects, in the order -n -b -N -B. If it selects none, this
/// deletes the whole quota and all parents that become empty.
pub(super) async fn delete(
    session: &CliSession,
    out: Printer,
    path: &str,
    which: [bool; 4],
) -> Result {
    let (zk, quota) = (session.root_handle(), quota_path(session, path));
    let Some(limits) = read_quota_node(zk, &quota, LIMITS_NODE_NAME).await? else {
        let message = format!("Quota does not exist for {path}");
        return Ok(out.print(&MessageOutput { message })?);
    };
    if which.contains(&true) {
        let changes = which.map(|is_selected| is_selected.then_some(UNLIMITED));
        let limits = change_limits(limits.values, changes);
        zk.set(join(&quota, LIMITS_NODE_NAME), limits.to_string())
            .await?;
        return Ok(out.print_if_json(json!({ "path": path, "limits": limits.limit_entries() }))?);
    }
    for name in [LIMITS_NODE_NAME, STATS_NODE_NAME] {
        match zk.delete(join(&quota, name)).await {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::NoNode => {}
            Err(error) => return Err(error.into()),
        }
    }
    let mut emptied = quota.as_str();
    while emptied.len() > QUOTA_PATH.len() {
        match zk.delete(emptied).await {
            Ok(()) => emptied = parent_of(emptied),
            Err(error) if matches!(error.kind(), ErrorKind::NotEmpty | ErrorKind::NoNode) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(out.print_if_json(json!({ "path": path }))?)
}
