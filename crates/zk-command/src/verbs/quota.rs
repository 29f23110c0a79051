//! `listquota`, `setquota` and `delquota`, with the texts of zkCli.

use std::iter::zip;

use clap::Args;
use futures::future::join_all;
use serde_json::json;
use zk_client::Handle;
use zk_inspect::quota::{
    QuotaRefusal, StoredQuota, delete_quota, find_refusal, quota_directory, read_enforcement,
    read_quota, write_limits,
};
use zk_proto::quota::{LIMITS_NODE_NAME, QUOTA_PATH, QuotaValues, UNLIMITED};
use zk_survey::ServerSurvey;

use crate::ensemble::EnsembleAccess;
use crate::error::{CliError, Result, print_notice, print_to_stderr};
use crate::output::{Escaped, MessageOutput, Printer, TextOrJson};
use crate::session::CliSession;
use crate::shell::words::as_argument;
use crate::zkcli;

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
    /// Hard limit for the number of znodes: writes above it fail. Needs enforceQuota=true
    #[arg(short = 'N', value_parser = clap::value_parser!(i64).range(1..), value_name = "COUNT")]
    pub(crate) hard_count: Option<i64>,
    /// Hard limit for bytes: writes above it fail. Needs enforceQuota=true
    #[arg(short = 'B', value_parser = clap::value_parser!(i64).range(0..), value_name = "BYTES")]
    pub(crate) hard_bytes: Option<i64>,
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
    let zk = session.root_handle();
    let absolute = session.prepend_chroot(path);
    let quota = quota_directory(&absolute);
    let mut heading = format!("absolute path is {quota}/{LIMITS_NODE_NAME}\n");
    if zkcli::is_active() {
        print_to_stderr(format_args!("{}", heading.trim_end()));
        heading.clear();
    }
    let Some(StoredQuota {
        limits,
        usage: Some(stats),
        ..
    }) = read_quota(zk, &absolute).await?
    else {
        let error = CliError::InvalidData(format!("quota for {path} does not exist."));
        if !zkcli::is_active() {
            return Err(error);
        }
        // For zkCli, that is an answer.
        error.report(out.is_json());
        return Ok(());
    };
    let has_hard_limit = limits.values.count_hard.max(limits.values.bytes_hard) > UNLIMITED;
    if has_hard_limit && read_enforcement(zk).await? == Some(false) {
        let warning = "the hard limit has no effect, because the server has enforceQuota=false";
        print_notice(out.is_json(), format_args!("{warning}"));
    }
    Ok(out.print(&TextOrJson {
        text: format!(
            "{heading}Output quota for {path} {}\nOutput stat for {path} {}",
            Escaped(&limits),
            Escaped(&stats)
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
    let zk = session.root_handle();
    let absolute = session.prepend_chroot(path);
    if let Some(refusal) = find_refusal(zk, &absolute).await? {
        return Err(describe_refusal(path, refusal));
    }
    if limit.hard_count.or(limit.hard_bytes).is_some() {
        check_enforcement(session, out).await?;
    }
    let stored = read_quota(zk, &absolute).await?;
    let (limits, version) = stored
        .map(|quota| (quota.limits.values, quota.version))
        .unzip();
    let flags = [limit.count, limit.bytes, limit.hard_count, limit.hard_bytes];
    let limits = change_limits(limits.unwrap_or_default(), flags);
    write_limits(zk, &absolute, limits, version).await?;
    let warned = warn_if_exceeded(zk, out, &absolute, &limits).await;
    warned.map_err(|error| error.after_applied_part(out.is_json(), "the quota is set"))?;
    Ok(out.print_if_json(json!({ "path": path, "limits": limits.limit_entries() }))?)
}

fn describe_refusal(path: &str, refusal: QuotaRefusal) -> CliError {
    match refusal {
        QuotaRefusal::Root => CliError::Usage(
            "servers apply no quota to /: set one for each of its children".to_owned(),
        ),
        QuotaRefusal::InsideQuotas => {
            CliError::Usage(format!("cannot set a quota under {QUOTA_PATH}"))
        }
        QuotaRefusal::Missing if zkcli::is_active() => {
            CliError::InvalidData(format!("{path} does not exist."))
        }
        QuotaRefusal::Missing => CliError::NodeMissing(path.to_owned()),
        QuotaRefusal::QuotaAbove(other) => describe_conflict(path, "parent", &other),
        QuotaRefusal::QuotaBelow(other) => describe_conflict(path, "child", &other),
        QuotaRefusal::ManyQuotasBelow => {
            CliError::InvalidData(format!("{path} has children which have quotas"))
        }
    }
}

/// The other quota can have no limit left, because `delquota` with a flag keeps it.
fn describe_conflict(path: &str, relation: &str, other: &str) -> CliError {
    let conflict = format!("{path} has a {relation} {other} which has a quota");
    CliError::InvalidData(if zkcli::is_active() {
        conflict
    } else {
        let other = as_argument(other);
        format!("{conflict}; even one without limits stays until you run zk delquota {other}")
    })
}

/// Prints a warning if the current usage already exceeds a limit.
async fn warn_if_exceeded(zk: &Handle, out: Printer, path: &str, limits: &QuotaValues) -> Result {
    let Some(stats) = read_quota(zk, path).await?.and_then(|quota| quota.usage) else {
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

/// Fails if a member enforces no hard limit. The leader's setting decides, and each member can
/// become the leader. Prints a warning for the members whose setting is unknown, such as Apache's.
async fn check_enforcement(session: &CliSession, out: Printer) -> Result {
    let refusal = |servers: &str| {
        CliError::InvalidData(format!(
            "the quota was not set: a hard limit has no effect with enforceQuota=false on \
             {servers}; set enforceQuota=true on all servers in a rolling restart, or set a soft \
             limit with -n or -b"
        ))
    };
    if read_enforcement(session.root_handle()).await? == Some(false) {
        return Err(refusal("the server"));
    }
    let access = EnsembleAccess::new(session.options())?;
    let servers = access.plan_survey().survey().await.servers;
    let queries = servers
        .iter()
        .map(|server| query_enforcement(&access, server));
    let answers = join_all(queries).await;
    let names_with = |wanted: Option<bool>| {
        let found = zip(&servers, &answers).filter(|(_, answer)| **answer == wanted);
        let names: Vec<_> = found.map(|(server, _)| server.name()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    if let Some(names) = names_with(Some(false)) {
        return Err(refusal(&names));
    }
    if let Some(names) = names_with(None) {
        let warning = format_args!(
            "warning: the hard limit needs enforceQuota=true, and zk cannot read that setting of \
             {names}"
        );
        print_notice(out.is_json(), warning);
    }
    Ok(())
}

/// Whether a member enforces hard limits. `None` if it does not answer or does not report that.
async fn query_enforcement(access: &EnsembleAccess, server: &ServerSurvey) -> Option<bool> {
    if let Ok(is_enforced) = server.setting("enforceQuota") {
        return Some(is_enforced);
    }
    if !server.status.as_ref().ok()?.is_zk_server() {
        return None;
    }
    let zk = access.open_session(&server.target.address).await.ok()?;
    let answer = read_enforcement(&zk).await;
    // A session that stays open expires on its own.
    _ = zk.close(access.wait_max).await;
    answer.ok()?
}

/// Removes the limits that `which` selects, in the order -n -b -N -B. If it selects none, this
/// deletes the whole quota and all parents that become empty.
pub(super) async fn delete(
    session: &CliSession,
    out: Printer,
    path: &str,
    which: [bool; 4],
) -> Result {
    let zk = session.root_handle();
    let absolute = session.prepend_chroot(path);
    let Some(quota) = read_quota(zk, &absolute).await? else {
        let message = format!("Quota does not exist for {path}");
        return Ok(out.print(&MessageOutput { message })?);
    };
    if which.contains(&true) {
        let changes = which.map(|is_selected| is_selected.then_some(UNLIMITED));
        let limits = change_limits(quota.limits.values, changes);
        write_limits(zk, &absolute, limits, Some(quota.version)).await?;
        return Ok(out.print_if_json(json!({ "path": path, "limits": limits.limit_entries() }))?);
    }
    delete_quota(zk, &absolute, quota.version).await?;
    Ok(out.print_if_json(json!({ "path": path }))?)
}
