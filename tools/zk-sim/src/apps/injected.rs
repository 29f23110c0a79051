//! Injected bugs of the recipes.
//!
//! The code of the recipes stays unchanged. Their requests, replies and events are changed on the
//! way, so that the recipes behave as if they had the bug. A simulation with such a bug runs only
//! the workload of the bug.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use zk_client::{Codec as _, Decoder as _, Json};
use zk_proto::{
    Create, CreateMode, EventType, MultiOp, MultiResult, Request, Response, Stat, WatcherEvent,
};
use zk_recipes::cron::{CronStatus, RunResult};

use super::workloads::barriers::{BARRIER_PATH, DOUBLE_BARRIER_PATH};
use super::workloads::basic::{LOCKS_ROOT, MIRRORED_ROOT, PRESENCE_ROOT, SHARED_LIST_PATH};
use super::workloads::locks::{MULTI_LOCK_PATHS, WORKER_IDS_PATH};
use super::workloads::queues::QUEUES_ROOT;
use super::workloads::values::IDS_PATH;
use crate::injected::InjectedBug as Bug;
use crate::schedule::ClientIndex;

const DAY_MS: i64 = 86_400_000;
const EARLY_WAKE_MS: i64 = 100;

/// Changes a request as a recipe with the bug would send it.
pub(super) fn distort_request(bug: Bug, request: &mut Request) {
    match request {
        Request::Create(create) => distort_create(bug, create),
        // A move has a create, and must stay as it is.
        Request::Multi(ops)
            if bug == Bug::DeleteKeepsDelayedJob
                && ops.iter().any(|op| matches!(op, MultiOp::Create(_))) => {}
        Request::Multi(ops) => ops.iter_mut().for_each(|op| distort_op(bug, op)),
        Request::Delete { path, .. } if bug == Bug::NackDeletesItem => {
            *path = path
                .replace("-claims/", "/")
                .replace("/taken/", "/entries/");
        }
        Request::Exists { path, .. } if bug == Bug::BarrierOverlooked && path == BARRIER_PATH => {
            path.push_str("-other");
        }
        _ => {}
    }
}

fn distort_op(bug: Bug, op: &mut MultiOp) {
    match op {
        MultiOp::Create(create) => distort_create(bug, create),
        MultiOp::SetData {
            path,
            data,
            version,
        } => match bug {
            Bug::CellWithoutVersion if path == SHARED_LIST_PATH => *version = -1,
            Bug::IdsWithoutVersion if path == IDS_PATH => *version = -1,
            Bug::PutRepeated if path.contains(".zk-markers") => *version = -1,
            Bug::VoteAgainstIgnored if data.as_deref() == Some(b"no") => *data = Some("yes".into()),
            Bug::CompletionNotRecorded if let Some(data) = data => {
                replace_text(data, "\"succeeded\"", "\"running\"");
            }
            Bug::ScheduledTimeLeftOut if let Some(data) = data => postpone_next_time(data),
            _ => {}
        },
        MultiOp::Delete { path, version } if keeps_item(bug, path) => {
            *op = MultiOp::Check {
                path: path.clone(),
                version: *version,
            };
        }
        MultiOp::Delete { version, .. } if bug == Bug::PurgeDeletesRunningJob => *version = -1,
        MultiOp::Delete { .. } | MultiOp::Check { .. } | MultiOp::Extended(_) => {}
    }
}

/// Changes the status of a scheduled job, if it shows a running attempt.
fn postpone_next_time(data: &mut Bytes) {
    let Ok::<CronStatus, _>(mut status) = Json.decode(data) else {
        return;
    };
    let result = status.last_run.as_ref().map(|run| run.result);
    if result == Some(RunResult::Running) {
        status.next_time = status.next_time.map(|time| time + Duration::from_secs(20));
        *data = Json
            .encode(&status)
            .expect("a decoded status can be encoded");
    }
}

fn distort_create(bug: Bug, create: &mut Create) {
    let is_ephemeral = create.mode() == Some(CreateMode::Ephemeral);
    let Create {
        path, flags, data, ..
    } = create;
    match bug {
        Bug::WorkerIdNotExclusive if is_ephemeral && path.starts_with(WORKER_IDS_PATH) => {
            *flags = CreateMode::EphemeralSequential as i32;
        }
        Bug::ClaimOutlivesSession if is_ephemeral && is_claim(path) => {
            *flags = CreateMode::Persistent as i32;
        }
        Bug::InstanceOutlivesSession if is_ephemeral => *flags = CreateMode::Persistent as i32,
        Bug::CandidateOutlivesSession if *flags == CreateMode::EphemeralSequential as i32 => {
            *flags = CreateMode::PersistentSequential as i32;
        }
        Bug::DelayIgnored if let Some((start, _)) = path.split_once('|') => {
            *path = format!("{start}|00000000|");
        }
        Bug::PriorityIgnored if let Some((start, _)) = path.split_once("/queue-1") => {
            *path = format!("{start}/queue-100000000");
        }
        Bug::RetryMisplaced if has_failed(data.as_deref()) => {
            *path = path.replace("/delayed/", "/delayed-");
        }
        Bug::FailureNotCounted if let Some(data) = data => {
            replace_text(data, "\"attempts\":1", "\"attempts\":0");
        }
        Bug::DeadLetterWithoutError
            if path.contains("/dead/")
                && let Some(data) = data =>
        {
            replace_text(data, "\"last_error\"", "\"other\"");
        }
        Bug::DeadLetterGetsNewId if path.contains("/dead/") => {
            path.replace_range(path.len() - 4.., "0000");
        }
        Bug::BackoffIgnored if has_failed(data.as_deref()) => {
            *path = path.replace("/delayed/1", "/delayed/0");
        }
        _ => {}
    }
}

fn has_failed(job: Option<&[u8]>) -> bool {
    String::from_utf8_lossy(job.unwrap_or_default()).contains("last_error")
}

/// Whether the bug leaves out the deletion of this znode.
fn keeps_item(bug: Bug, path: &str) -> bool {
    match bug {
        Bug::TakeKeepsItem | Bug::AckKeepsItem => path.starts_with(QUEUES_ROOT) && !is_claim(path),
        Bug::MoveKeepsDelayedJob | Bug::DeleteKeepsDelayedJob => path.contains("/delayed/"),
        _ => false,
    }
}

/// A recipe that creates persistent claims also takes them for claims when it reads them.
fn distort_claim(bug: Bug, path: &str, stat: &mut Stat) {
    if bug == Bug::ClaimOutlivesSession && is_claim(path) {
        stat.ephemeral_owner = 1;
    }
}

fn is_claim(path: &str) -> bool {
    path.contains("-claims/") || path.contains("/taken/")
}

/// Changes a reply so that the recipe sees what the bug would make it see.
pub(super) fn distort_reply(
    bug: Bug,
    app: ClientIndex,
    request: &Request,
    response: &mut Response,
) {
    match (request, response) {
        (Request::GetChildren2 { path, .. }, Response::ChildrenAndStat(names, _)) => {
            hide_first_contender(bug, path, names, |name| name);
            match bug {
                Bug::DoubleBarrierMiscounts if names.len() == 1 => {
                    names.push("_c_00000000-0000-4000-8000-000000000000-member".into());
                }
                Bug::PurgeDeletesRunningJob if path.ends_with("/running") => names.clear(),
                Bug::WorkerIgnoresPause => names.retain(|name| name != "paused"),
                Bug::DeadLettersMiscounted if path.ends_with("/dead") => {
                    names.push("9999999999999-0000000000000000".into());
                }
                _ => {}
            }
        }
        (Request::Page(request), Response::Page(page)) => {
            hide_first_contender(bug, &request.path, &mut page.children, |child| &child.name);
        }
        (Request::Exists { path, .. }, Response::Stat(stat))
            if bug == Bug::DoubleBarrierMiscounts && path == DOUBLE_BARRIER_PATH =>
        {
            stat.num_children += 1;
        }
        (Request::GetData { path, .. }, Response::Data(Some(data), stat)) => {
            distort_claim(bug, path, stat);
            distort_data(bug, app, path, data);
        }
        (Request::MultiRead(ops), Response::Multi(results)) => {
            for (op, result) in ops.iter().zip(results) {
                if let MultiResult::GetData(Some(data), stat) = result {
                    distort_claim(bug, op.path(), stat);
                    distort_data(bug, app, op.path(), data);
                }
            }
        }
        (Request::Multi(ops), Response::Multi(results)) => {
            for (op, result) in ops.iter().zip(results) {
                match (op, &mut *result) {
                    (MultiOp::Delete { .. }, MultiResult::Check) => *result = MultiResult::Delete,
                    (_, MultiResult::SetData(stat)) if bug == Bug::WorkerClockAhead && app == 0 => {
                        stat.mtime += DAY_MS;
                    }
                    (
                        MultiOp::SetData {
                            data: Some(data), ..
                        },
                        MultiResult::SetData(stat),
                    ) if bug == Bug::NextTimeNeverReached
                        && let Some(time_ms) = next_time_ms(data) =>
                    {
                        stat.mtime = time_ms - EARLY_WAKE_MS;
                    }
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

fn distort_data(bug: Bug, app: ClientIndex, path: &str, data: &mut Bytes) {
    match bug {
        Bug::LeaseEndMisread if !is_lease_of(app, data) => replace_text(data, "\"2023-", "\"2020-"),
        Bug::StagedShareIgnored => replace_text(data, "\"share\":0", "\"share\":1"),
        Bug::ConfirmationInvented => replace_text(data, "_ms\":null", "_ms\":9999"),
        Bug::DeclineMisread => replace_text(data, "\"a\":", "\"b\":"),
        Bug::RetryTimeIgnored => replace_text(data, "\"retry_at\":\"202", "\"retry_at\":\"200"),
        Bug::PositionForgotten if path.contains("/progress/") => data.clear(),
        _ => {}
    }
}

/// The next time in the status of a scheduled job.
fn next_time_ms(data: &[u8]) -> Option<i64> {
    let status: CronStatus = Json.decode(data).ok()?;
    let time = status.next_time?.duration_since(UNIX_EPOCH).ok()?;
    time.as_millis().try_into().ok()
}

/// Removes the first contender from the children of a directory if the bug overlooks it.
fn hide_first_contender<T>(
    bug: Bug,
    directory: &str,
    children: &mut Vec<T>,
    name_of: fn(&T) -> &str,
) {
    // The last ten characters of a contender's name are its sequence number.
    let mut names = Vec::from_iter(children.iter().map(name_of).enumerate());
    names.sort_by_key(|(_, name)| name.as_bytes().last_chunk::<10>().copied());
    if let [(first_index, _), .., (_, last)] = *names.as_slice()
        && overlooks_first(bug, directory, last)
    {
        children.remove(first_index);
    }
}

/// Whether the bug hides the first contender in this directory.
fn overlooks_first(bug: Bug, directory: &str, last_contender: &str) -> bool {
    match bug {
        Bug::ContestOverlooksFirst | Bug::SelectorOverlooksLeader => {
            directory.starts_with(LOCKS_ROOT)
        }
        Bug::SemaphoreOverlooksFirst => directory.ends_with("/locks"),
        Bug::ReaderOverlooksWriter => last_contender.contains("__READ__"),
        Bug::MultiLockSkipsLast => MULTI_LOCK_PATHS.last() == Some(&directory),
        _ => false,
    }
}

fn is_lease_of(app: ClientIndex, record: &[u8]) -> bool {
    String::from_utf8_lossy(record).contains(&format!("\"holder\":\"{app}\""))
}

fn replace_text(data: &mut Bytes, from: &str, to: &str) {
    *data = String::from_utf8_lossy(data).replace(from, to).into();
}

/// Whether the bug makes the recipe miss an event.
pub(super) fn drops_event(bug: Bug, event: &WatcherEvent) -> bool {
    match (bug, event.event) {
        (Bug::PresenceIgnoresDeletion, EventType::NodeDeleted) => {
            event.path.starts_with(PRESENCE_ROOT)
        }
        (Bug::MirrorIgnoresData, EventType::NodeDataChanged) => {
            event.path.starts_with(MIRRORED_ROOT)
        }
        (Bug::WorkerIgnoresReadyJobs, EventType::NodeCreated) => event.path.contains("/ready/"),
        (Bug::PutIgnoresDeletedJobs, EventType::NodeDeleted) => event.path.contains("/delayed/"),
        (Bug::PartitionerIgnoresMembers, _) => event.path.contains("/party"),
        (Bug::SharedValueIgnoresData | Bug::FleetIgnoresState, EventType::NodeDataChanged)
        | (Bug::GroupIgnoresDeparture, EventType::NodeDeleted) => true,
        _ => false,
    }
}
