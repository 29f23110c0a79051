//! The znode of a job. Each write also reads the ensemble's clock, from the `mtime` of its result.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use serde_json::{Map, Value};
use tokio::time::Instant;
use zk_client::ops::TxnOp;
use zk_client::{CodecError, ErrorKind, Handle, Stat, TxnResult};

use super::CronJob;
use super::status::CronStatus;
use crate::error::{Error, Result};
use crate::guard::term::Term;
use crate::layout::json::set_fields;
use crate::support::attempts::{Attempt, RetryExt, repeat};
use crate::support::clock::{from_unix_ms, now};
use crate::support::stale_reads::sync_unless_read_only;

/// The znode as this instance has written it.
#[derive(Debug, Clone)]
pub(super) struct JobNode {
    pub(super) path: String,
    pub(super) status: CronStatus,
    pub(super) stat: Stat,
    /// The version of the leader's znode in the election, which each write of the status raises
    /// too. An attempt is fenced with this version and not with the version of the job's znode, so
    /// an operator's edit of the job's znode does not break the fence.
    pub(super) leader_version: i32,
    /// The JSON of the status. It keeps the fields that newer versions have added.
    data: Bytes,
    /// When the reply to the write has arrived.
    written_at: Instant,
}

impl JobNode {
    /// Changes the status, if `leader` still leads. After a lost reply, `change` is applied to its
    /// own result, so it must be idempotent.
    ///
    /// `last` is this leader's last write. It saves the read, unless the znode has changed since.
    pub(super) async fn write(
        job: &CronJob,
        leader: &Term,
        mut last: Option<&Self>,
        change: impl Fn(&mut CronStatus),
    ) -> Result<Self> {
        let zk = &job.zk.until_answered();
        let path = &*job.path;
        let change = &change;
        let attempt = |last: Option<(Bytes, i32)>| async move {
            let (old_data, version) = match last {
                Some(last) => last,
                None => {
                    let old = zk.get(path).optional().await?;
                    // The election is below the job's znode, so if that znode is gone, the
                    // leadership is too.
                    let old = old.ok_or_else(|| leader.rejected_write_loss())?;
                    // A lock that has used the path before can have left its container.
                    zk.allow_data(path, &old.stat).await?;
                    (old.data, old.stat.version)
                }
            };
            let old_status = decode_status(path, &old_data)?.unwrap_or_default();
            let mut status = old_status.clone();
            change(&mut status);
            let data = if status == old_status {
                old_data
            } else {
                encode_status(&old_data, &old_status, &status)?.into()
            };

            let set = zk.set(path, &data).version(version);
            let txn = zk.txn().op(set).set(leader.path(), &*job.host);
            match txn.await.as_deref() {
                Ok([TxnResult::Set(stat), TxnResult::Set(leader_stat)]) => {
                    Ok(Attempt::Done(Self {
                        path: path.to_owned(),
                        status,
                        stat: *stat,
                        leader_version: leader_stat.version,
                        data,
                        written_at: now(),
                    }))
                }
                Ok(_) => Err(CodecError::new("the reply to a write has no Stat").into()),
                Err(error) => match error.kind() {
                    ErrorKind::BadVersion => Ok(Attempt::Conflict),
                    ErrorKind::NoNode => Err(leader.rejected_write_loss().into()),
                    _ => Err(error.clone().into()),
                },
            }
        };
        let to_content = |last: &Self| (last.data.clone(), last.stat.version);
        repeat(zk, || attempt(last.take().map(to_content))).await
    }

    /// Prepares a write for a transaction. It fails if the znode has changed.
    pub(super) fn prepare_write(&self, zk: &Handle, status: &CronStatus) -> Result<TxnOp> {
        let data = encode_status(&self.data, &self.status, status)?;
        Ok(zk.set(&*self.path, data).version(self.stat.version).into())
    }

    /// The ensemble's time of the write.
    pub(super) fn time(&self) -> SystemTime {
        from_unix_ms(self.stat.mtime)
    }

    /// The time since the write, in whole milliseconds.
    pub(super) fn age(&self) -> Duration {
        let age = now() - self.written_at;
        Duration::from_secs(age.as_secs()) + Duration::from_millis(age.subsec_millis().into())
    }

    /// Waits until another client, such as an operator, has changed the znode.
    pub(super) async fn wait_for_change(&self, zk: &Handle) -> Result<()> {
        let (stat, watch) = zk.exists(&*self.path).watched().await?;
        if stat.is_some_and(|stat| stat.mzxid == self.stat.mzxid) {
            watch.await?;
        }
        Ok(())
    }
}

/// Reads the status after all finished writes. Returns `None` if the job has none yet.
pub(super) async fn read_status(zk: &Handle, path: &str) -> Result<Option<CronStatus>> {
    sync_unless_read_only(zk, path).await?;
    match zk.get(path).optional().await? {
        Some(node) if node.stat.ephemeral_owner != 0 => Err(foreign_znode(path)),
        Some(node) => decode_status(path, &node.data),
        None => Ok(None),
    }
}

/// Returns `None` for a znode without data: the job is new, or was reset.
fn decode_status(path: &str, data: &[u8]) -> Result<Option<CronStatus>> {
    if data.is_empty() {
        return Ok(None);
    }
    // The settings of an application may well have a `schedule` too.
    let is_status = |fields: Map<String, Value>| {
        let has_run = fields.get("last_run").is_some_and(Value::is_object);
        fields.contains_key("schedule") && (fields.contains_key("next_time") || has_run)
    };
    if !serde_json::from_slice(data).is_ok_and(is_status) {
        return Err(foreign_znode(path));
    }
    serde_json::from_slice(data).map_err(|error| {
        let error = zk_client::__private::describe_json_error(&error);
        let message = format!(
            "{path} does not contain the status of a cron job ({error}); choose another path, or \
             reset the job with: zk set {path} ''"
        );
        CodecError::new(message).into()
    })
}

fn foreign_znode(path: &str) -> Error {
    Error::ForeignZnode {
        path: path.to_owned(),
        expected: "the znode of a scheduled job",
    }
}

/// Writes only the fields that have changed, so that a run which a later release has recorded stays
/// as it is. A run that has changed is replaced as a whole.
fn encode_status(old_data: &[u8], old: &CronStatus, new: &CronStatus) -> Result<Vec<u8>> {
    if old_data.is_empty() {
        return Ok(serde_json::to_vec(new).map_err(CodecError::new)?);
    }
    let old_fields = serde_json::to_value(old).map_err(CodecError::new)?;
    let mut changes = serde_json::to_value(new).map_err(CodecError::new)?;
    if let Some(changes) = changes.as_object_mut() {
        changes.retain(|name, value| old_fields.get(name) != Some(value));
    }
    set_fields(old_data, &changes)
}
