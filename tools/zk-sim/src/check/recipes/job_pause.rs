//! R25: in a paused job queue, only the jobs begin that a worker has claimed before the pause.

use zk_model::TreeModel;
use zk_proto::TxnHeader;

use crate::apps::workloads::jobs::JOBS_PATH;

pub(super) const PAUSE_PATH: &str = "/jobs/paused";

pub(super) fn is_paused(model: &TreeModel) -> bool {
    model.latest_node(PAUSE_PATH).is_some()
}

/// The path of a job's claim. It never exists for a delayed or dead job.
pub(super) fn claim_path(job_path: &str) -> String {
    let name = job_path.rsplit('/').next().unwrap_or_default();
    format!("{JOBS_PATH}/running/{name}")
}

/// Checks the transaction that begins an attempt of the job at this path.
pub(super) fn check_begin(model: &TreeModel, header: &TxnHeader, path: &str) -> Result<(), String> {
    if let Some(pause) = model.latest_node(PAUSE_PATH)
        && let Some(claim) = model.latest_node(&claim_path(path))
        && claim.owner == header.session.0
        && claim.czxid > pause.czxid
    {
        return Err(format!(
            "{path} begins with a claim from {}, although the queue is paused since {}",
            claim.czxid, pause.czxid
        ));
    }
    Ok(())
}
