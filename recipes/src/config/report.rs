//! The report in which an instance records which value it uses: an ephemeral znode
//! `<path>/instances/<escaped name>-<16 hex digits>`.
//!
//! ```text
//!  {"seen":"0x1a","revision":{"number":3,"is_staged":false},"rejection":null}
//!  {"seen":"0x1b","revision":{"number":3,"is_staged":false},
//!   "rejection":{"reason":"not a valid value: 0 threads","is_staged":true}}
//! ```
//!
//! `seen` is the [`RevisionId`] that the instance has handled. So a report never counts for a later
//! write, even if that write has the same value.
//!
//! The digits are random. Otherwise one of two instances with the same name would be invisible,
//! and a publisher would conclude that all instances use its value.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use futures::TryStreamExt;
use rand::RngExt;
use serde::{Deserialize, Serialize};
use zk_client::__private::{READS_PER_REQUEST_MAX, pipeline};
use zk_client::{ErrorKind, Handle, Result, RetryPolicy, Stat};
use zk_proto::inheritance::AclRole;

use super::RevisionId;
use crate::group::keep_alive::{ConflictPolicy, KeepAliveNode, NodeSpec};
use crate::layout::config::{
    CONFIG_REPORTS, CONFIG_STAGED, is_config_report, is_config_report_node, parse_report_name,
};
use crate::layout::{child_path, escape_name};
use crate::support::environment::{acl_poll_interval, rng};
use crate::support::parents::ParentRule;

/// Identifies the value that a [`Config`](crate::Config) uses. Its text is the number, `staged` or
/// `unnumbered`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActiveRevision {
    /// The [number in the history](super::Revision::number). It is `None` for a staged value, for
    /// one that the history lacks or that came from the local file, and if the client may not read
    /// the history.
    pub number: Option<i32>,
    /// Whether the value is the staged one.
    pub is_staged: bool,
}

impl fmt::Display for ActiveRevision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            Some(number) => number.fmt(f),
            None if self.is_staged => f.pad("staged"),
            None => f.pad("unnumbered"),
        }
    }
}

/// The report of an instance that has the option [`report_as`](super::ConfigOptions::report_as).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct InstanceReport {
    /// The name under which the instance reports.
    pub name: String,
    /// The value that the instance uses, if it has one.
    pub revision: Option<ActiveRevision>,
    /// Why the instance rejects the newest value that it has read.
    pub rejection: Option<String>,
    /// Whether the instance has handled the last publication, staging or withdrawal. This is also
    /// `false` if the report is unreadable.
    pub is_current: bool,
}

/// The data of a report.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ReportRecord {
    pub(super) seen: String,
    pub(super) revision: Option<ActiveRevision>,
    pub(super) rejection: Option<Rejection>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Rejection {
    pub(super) reason: String,
    /// Whether the rejected value is the staged one.
    pub(super) is_staged: bool,
}

/// A report as a publisher reads it.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) name: String,
    pub(super) record: ReportRecord,
}

impl Report {
    /// Returns `None` if the znode is no report.
    pub(super) fn parse(node_name: &str, data: &[u8], stat: &Stat) -> Option<Self> {
        if !is_config_report_node(node_name, data, stat) {
            return None;
        }
        Some(Self {
            name: parse_report_name(node_name)?,
            record: serde_json::from_slice(data).unwrap_or_default(),
        })
    }

    /// A report that the client may not read. Its instance has seen nothing, so a publisher waits.
    fn unreadable(node_name: &str) -> Option<Self> {
        Some(Self {
            name: parse_report_name(node_name)?,
            record: ReportRecord::default(),
        })
    }

    pub(super) fn has_seen(&self, id: RevisionId) -> bool {
        self.record.seen.parse() == Ok(id)
    }

    fn to_instance_report(&self, current: RevisionId) -> InstanceReport {
        let rejection = self.record.rejection.as_ref();
        InstanceReport {
            name: self.name.clone(),
            revision: self.record.revision,
            rejection: rejection.map(|rejection| rejection.reason.clone()),
            is_current: self.has_seen(current),
        }
    }
}

/// The reports by the names of their znodes.
pub(super) type Reports = BTreeMap<String, Report>;

/// Reads the reports of the configuration at `path`, ordered by name.
///
/// # Errors
/// If a server refuses a request.
pub async fn read_config_reports(zk: &Handle, path: &str) -> Result<Vec<InstanceReport>> {
    let reports = read_reports(zk, path).await?;
    let staged = zk.get(child_path(path, CONFIG_STAGED)).optional().await?;
    let value = zk.exists(path).await?;
    let current = RevisionId::from_nodes(value.as_ref(), staged.as_ref());
    Ok(to_instance_reports(&reports, current))
}

pub(super) async fn read_reports(zk: &Handle, path: &str) -> Result<Reports> {
    let directory = child_path(path, CONFIG_REPORTS);
    let children = zk.children(&*directory).optional().await?;
    let mut names = children.map(|children| children.names).unwrap_or_default();
    names.retain(|name| is_config_report(name));
    let batches = names.chunks(READS_PER_REQUEST_MAX);
    let reads = Vec::from_iter(batches.map(|names| read_batch(zk, &directory, names)));
    pipeline(reads).try_concat().await.map(Reports::from_iter)
}

async fn read_batch(
    zk: &Handle,
    directory: &str,
    names: &[String],
) -> Result<Vec<(String, Report)>> {
    let paths = Vec::from_iter(names.iter().map(|name| child_path(directory, name)));
    let mut reports = Vec::new();
    for (name, reply) in names.iter().zip(zk.get_all(&paths).await) {
        let report = match reply {
            Ok((node, _)) => Report::parse(name, &node.data, &node.stat),
            Err(error) if error.kind() == ErrorKind::NoNode => None,
            Err(error) if error.kind() == ErrorKind::NoAuth => Report::unreadable(name),
            Err(error) => return Err(error),
        };
        reports.extend(report.map(|report| (name.clone(), report)));
    }
    Ok(reports)
}

pub(super) fn to_instance_reports(reports: &Reports, current: RevisionId) -> Vec<InstanceReport> {
    let reports = reports.values();
    let mut instances = Vec::from_iter(reports.map(|report| report.to_instance_report(current)));
    instances.sort_by(|left, right| left.name.cmp(&right.name));
    instances
}

/// Keeps the report of this instance. It writes in the background, so no value waits for it.
#[derive(Debug)]
pub(super) struct Reporter {
    spec: NodeSpec,
    node: Option<KeepAliveNode>,
}

impl Reporter {
    pub(super) fn new(zk: &Handle, path: &str, name: &str) -> Self {
        let node_name = format!("{}-{:016x}", escape_name(name), rng().random::<u64>());
        let spec = NodeSpec {
            zk: zk.for_recipe(path, AclRole::Directory),
            path: child_path(&child_path(path, CONFIG_REPORTS), &node_name),
            // An instance that created the configuration's path would choose its ACL.
            parents: ParentRule::NONE,
            // A whole fleet may lack the permission for a long time.
            backoff: RetryPolicy::default().max_backoff(acl_poll_interval()),
            role: AclRole::Member,
            on_conflict: ConflictPolicy::Replace,
        };
        Self { spec, node: None }
    }

    pub(super) fn report(&mut self, record: &ReportRecord) {
        let json = serde_json::to_vec(record).expect("texts and numbers are valid JSON");
        let data = Bytes::from(json);
        match &self.node {
            Some(node) => node.request_data(data),
            None => self.node = Some(KeepAliveNode::start(self.spec.clone(), data, Ok(()))),
        }
    }

    /// Stops the attempts to write, because the configuration's path is missing.
    pub(super) fn pause(&mut self) {
        self.node = None;
    }
}
