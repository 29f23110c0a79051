//! Keeps the [reports](super::report) of this instance, one for each layer.
//!
//! ```text
//!  empty report ─► the value ─► first report ─► min_ready ─► second report
//! ```
//!
//! The empty report precedes the first value, so a publisher sees an instance that dies of it.

use std::time::Duration;

use futures::future::join_all;
use rand::RngExt;
use tokio::time::{sleep, timeout};
use tracing::warn;
use zk_client::{Handle, RetryPolicy, State};
use zk_proto::inheritance::AclRole;

use super::report::{Rejection, ReportRecord};
use super::{ActiveRevision, RevisionId};
use crate::cache::znode_cache::Snapshot;
use crate::error::Error;
use crate::group::exit_log::{ExitLog, ExitLogLayout};
use crate::group::keep_alive::{ConflictPolicy, KeepAliveNode, NodeSpec};
use crate::handler::RECORD_TIMEOUT;
use crate::layout::config::{CONFIG_REPORTS, REPORT_EXIT_LOGS};
use crate::layout::{child_path, escape_name};
use crate::support::attempts::{wait_for_disconnect, while_connected};
use crate::support::environment::{acl_poll_interval, rng};
use crate::support::hash::StableHasher;
use crate::support::parents::ParentRule;

/// A value waits at most this long for the empty report, because the servers may accept no writes.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// A deployment can stop a whole fleet at once, and the instances of one log take turns.
const EXIT_LOGS: ExitLogLayout = ExitLogLayout {
    directory: REPORT_EXIT_LOGS,
    log_count: 64,
};

/// The field `seen` of the empty report. It is no revision's id.
const NOTHING_SEEN: &str = "0x";

/// How this client has handled the last write of one layer.
#[derive(Debug, Clone)]
pub(super) struct LayerOutcome {
    pub(super) seen: RevisionId,
    /// Whether the layer has a staged value, for any instance.
    pub(super) has_staged_value: bool,
    pub(super) rejection: Option<Rejection>,
    pub(super) min_ready: Duration,
}

/// The facts about an instance that do not change.
#[derive(Debug)]
pub(super) struct ReporterSpec {
    pub(super) paths: Vec<String>,
    pub(super) name: String,
    pub(super) id_hash: StableHasher,
}

/// The reports of one instance. It writes them in the background.
#[derive(Debug)]
pub(super) struct InstanceReporter {
    zk: Handle,
    node_name: String,
    id_hash: StableHasher,
    layers: Vec<LayerReport>,
}

#[derive(Debug)]
struct LayerReport {
    path: String,
    /// `None` while the path is missing.
    node: Option<KeepAliveNode>,
    record: ReportRecord,
    rejects_last_write: bool,
}

impl InstanceReporter {
    pub(super) fn new(zk: &Handle, spec: &ReporterSpec) -> Self {
        let new_layer = |path: &String| LayerReport {
            path: path.clone(),
            node: None,
            record: ReportRecord::default(),
            rejects_last_write: false,
        };
        Self {
            zk: zk.clone(),
            node_name: format!("{}-{:016x}", escape_name(&spec.name), rng().random::<u64>()),
            id_hash: spec.id_hash,
            layers: spec.paths.iter().map(new_layer).collect(),
        }
    }

    /// Creates an empty report below each path that has appeared, and waits for these reports.
    pub(super) async fn register(&mut self, snapshot: &Snapshot) {
        let mut creations = Vec::new();
        for layer in &mut self.layers {
            if snapshot.get(&layer.path).is_none() {
                layer.node = None;
            } else if layer.node.is_none() {
                layer.record = ReportRecord {
                    seen: NOTHING_SEEN.to_owned(),
                    id_hash: Some(self.id_hash),
                    ..ReportRecord::default()
                };
                let spec = report_spec(&self.zk, &layer.path, &self.node_name);
                let node = KeepAliveNode::start(spec, layer.record.encode(), Ok(()));
                creations.push(layer.node.insert(node).wait_until_created());
            }
        }
        if !creations.is_empty() {
            let created = while_connected(&self.zk, async { Ok(join_all(creations).await) });
            // The task of each report logs its failures, and retries.
            let _created = timeout(FIRST_REPORT_TIMEOUT, created).await;
        }
    }

    /// Reports the outcome of the layer with this index, if its path exists.
    pub(super) fn report(
        &mut self,
        index: usize,
        outcome: LayerOutcome,
        revision: Option<ActiveRevision>,
        is_confirmed: bool,
    ) {
        let layer = self.layers.get_mut(index);
        let layer = layer.expect("each outcome belongs to a layer");
        let min_ready_ms = outcome.min_ready.as_millis().try_into().ok();
        let rejected = outcome.rejection.as_ref().map(|reason| reason.is_staged);
        layer.rejects_last_write = rejected == Some(outcome.has_staged_value);
        layer.record = ReportRecord {
            seen: outcome.seen.to_string(),
            revision,
            rejection: outcome.rejection,
            id_hash: Some(self.id_hash),
            survived_ms: min_ready_ms.filter(|_| is_confirmed),
        };
        layer.write();
    }

    /// Takes back the confirmations, because a handler has yet to apply the value.
    pub(super) fn retract_confirmations(&mut self) {
        for layer in &mut self.layers {
            layer.record.survived_ms = None;
            layer.write();
        }
    }

    /// Records an orderly exit, and deletes the reports. An instance that rejects a value records
    /// no exit, because its rejection would otherwise disappear.
    pub(super) async fn leave(self) {
        let zk = &self.zk;
        let node_name = &self.node_name;
        let exits = self.layers.into_iter().map(async |layer| {
            let Some(node) = layer.node.filter(|_| !layer.rejects_last_write) else {
                return;
            };
            let log = exit_log_of(&layer.path, node_name);
            let left = tokio::select! {
                biased;
                left = log.leave(node) => left,
                () = wait_for_outage(zk) => Err(Error::NotConnected),
            };
            if let Err(error) = left {
                warn!(path = layer.path, %error, "cannot record the exit, so it counts as a loss");
            }
        });
        join_all(Vec::from_iter(exits)).await;
    }
}

impl LayerReport {
    fn write(&self) {
        if let Some(node) = &self.node {
            node.request_data(self.record.encode());
        }
    }
}

/// The log in which the owner of this report records an orderly exit.
pub(super) fn exit_log_of(path: &str, node_name: &str) -> ExitLog {
    ExitLog::new(&child_path(path, CONFIG_REPORTS), EXIT_LOGS, node_name)
}

/// Waits until the client has lost its connection, and has none a few seconds later.
async fn wait_for_outage(zk: &Handle) {
    loop {
        wait_for_disconnect(zk).await;
        sleep(RECORD_TIMEOUT).await;
        if zk.state() != State::Connected {
            return;
        }
    }
}

fn report_spec(zk: &Handle, path: &str, node_name: &str) -> NodeSpec {
    NodeSpec {
        zk: zk.for_recipe(path, AclRole::Directory),
        path: child_path(&child_path(path, CONFIG_REPORTS), node_name),
        // An instance that created the configuration's path would choose its ACL.
        parents: ParentRule::NONE,
        // A whole fleet may lack the permission for a long time.
        backoff: RetryPolicy::default().max_backoff(acl_poll_interval()),
        role: AclRole::Member,
        on_conflict: ConflictPolicy::Replace,
    }
}
