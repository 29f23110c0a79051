//! The report in which an instance records which value it uses: an ephemeral znode
//! `<path>/instances/<escaped name>-<16 hex digits>`.
//!
//! ```text
//!  {"seen":"0x1a","revision":{"number":3,"is_staged":false},"rejection":null,
//!   "id_hash":7210,"survived_ms":null}
//!  {"seen":"0x1b","revision":{"number":3,"is_staged":false},
//!   "rejection":{"reason":"not a valid value: 0 threads","is_staged":true},
//!   "id_hash":7210,"survived_ms":2000}
//! ```
//!
//! `seen` is the [`RevisionId`] that the instance has handled. So a report never counts for a later
//! write, even if that write has the same value. An instance of 0.2.0 lacks the last two fields.
//!
//! The digits are random. Otherwise one of two instances with the same name would be invisible,
//! and a publisher would conclude that all instances use its value.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use zk_client::__private::{READS_PER_REQUEST_MAX, pipeline};
use zk_client::ops::Pending;
use zk_client::{Children, ErrorKind, Handle, Result, Stat};

use super::RevisionId;
use crate::layout::child_path;
use crate::layout::config::{
    CONFIG_REPORTS, CONFIG_STAGED, is_config_report, is_config_report_node, parse_report_name,
};
use crate::support::hash::StableHasher;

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
    /// Whether the instance has [confirmed](crate::Config#reports) that it has survived the value
    /// that it uses. An instance of version 0.2.0 never confirms.
    pub is_confirmed: bool,
}

/// The data of a report.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ReportRecord {
    pub(super) seen: String,
    pub(super) revision: Option<ActiveRevision>,
    pub(super) rejection: Option<Rejection>,
    /// Lets a publisher compute whether the instance is in a share.
    pub(super) id_hash: Option<StableHasher>,
    /// The time that the note of the value demands, once the instance has used the value so long.
    pub(super) survived_ms: Option<u64>,
}

impl ReportRecord {
    pub(super) fn encode(&self) -> Bytes {
        let json = serde_json::to_vec(self).expect("texts and numbers are valid JSON");
        json.into()
    }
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
    pub(super) is_readable: bool,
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
            is_readable: true,
        })
    }

    /// A report that the client may not read. Its instance has seen nothing, so a publisher waits.
    fn unreadable(node_name: &str) -> Option<Self> {
        Some(Self {
            name: parse_report_name(node_name)?,
            record: ReportRecord::default(),
            is_readable: false,
        })
    }

    pub(super) fn has_seen(&self, id: RevisionId) -> bool {
        self.record.seen.parse() == Ok(id)
    }

    /// Whether the instance confirms values, and takes those that are staged for its name.
    pub(super) const fn can_confirm(&self) -> bool {
        self.record.id_hash.is_some()
    }

    pub(super) fn uses_staged_value(&self) -> bool {
        let revision = self.record.revision;
        revision.is_some_and(|revision| revision.is_staged)
    }

    fn to_instance_report(&self, current: RevisionId) -> InstanceReport {
        let rejection = self.record.rejection.as_ref();
        InstanceReport {
            name: self.name.clone(),
            revision: self.record.revision,
            rejection: rejection.map(|rejection| rejection.reason.clone()),
            is_current: self.has_seen(current),
            is_confirmed: self.record.survived_ms.is_some(),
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
    Ok(to_instance_reports(reports.values(), current))
}

pub(super) async fn read_reports(zk: &Handle, path: &str) -> Result<Reports> {
    let names = select_report_names(list_reports(zk, path).await?);
    read_named_reports(zk, path, &names).await
}

pub(super) fn list_reports(zk: &Handle, path: &str) -> Pending<Option<Children>> {
    zk.children(child_path(path, CONFIG_REPORTS)).optional()
}

pub(super) fn select_report_names(children: Option<Children>) -> Vec<String> {
    let mut names = children.map(|children| children.names).unwrap_or_default();
    names.retain(|name| is_config_report(name));
    names
}

/// Reads those of the reports that exist.
pub(super) async fn read_named_reports(
    zk: &Handle,
    path: &str,
    names: &[String],
) -> Result<Reports> {
    let nodes = read_report_nodes(zk, path, names).await?.into_iter();
    Ok(Reports::from_iter(
        nodes.filter_map(|(name, report)| Some((name, report?))),
    ))
}

/// Reads those of the znodes that exist. A znode that is no report has `None`.
pub(super) async fn read_report_nodes(
    zk: &Handle,
    path: &str,
    names: &[String],
) -> Result<BTreeMap<String, Option<Report>>> {
    let directory = child_path(path, CONFIG_REPORTS);
    let batches = names.chunks(READS_PER_REQUEST_MAX);
    let reads = Vec::from_iter(batches.map(|names| read_batch(zk, &directory, names)));
    pipeline(reads).try_concat().await.map(BTreeMap::from_iter)
}

async fn read_batch(
    zk: &Handle,
    directory: &str,
    names: &[String],
) -> Result<Vec<(String, Option<Report>)>> {
    let paths = Vec::from_iter(names.iter().map(|name| child_path(directory, name)));
    let mut reports = Vec::new();
    for (name, reply) in names.iter().zip(zk.get_all(&paths).await) {
        let report = match reply {
            Ok((node, _)) => Report::parse(name, &node.data, &node.stat),
            Err(error) if error.kind() == ErrorKind::NoNode => continue,
            Err(error) if error.kind() == ErrorKind::NoAuth => Report::unreadable(name),
            Err(error) => return Err(error),
        };
        reports.push((name.clone(), report));
    }
    Ok(reports)
}

pub(super) fn to_instance_reports<'a>(
    reports: impl Iterator<Item = &'a Report>,
    current: RevisionId,
) -> Vec<InstanceReport> {
    let mut instances = Vec::from_iter(reports.map(|report| report.to_instance_report(current)));
    instances.sort_by(|left, right| left.name.cmp(&right.name));
    instances
}
