//! R23: each job has one id of its own. The producer, the handler, the list, the JSON and the names
//! of the znodes all show that id.

use std::collections::BTreeMap;

use zk_recipes::JobId;

use super::FailedCheck;

#[derive(Debug, Clone, Default)]
pub(super) struct IdChecker {
    ids_by_name: BTreeMap<String, JobId>,
    names_by_id: BTreeMap<JobId, String>,
}

impl IdChecker {
    pub(super) fn id_of(&self, name: &str) -> Option<JobId> {
        self.ids_by_name.get(name).copied()
    }

    /// Checks an id that a client or a znode shows for this job.
    pub(super) fn on_id(&mut self, name: &str, id: JobId) -> Result<(), FailedCheck> {
        let first_id = *self.ids_by_name.entry(name.to_owned()).or_insert(id);
        if first_id != id {
            return Err(("R23", format!("{name} has the ids {first_id} and {id}")));
        }
        let first_name = self
            .names_by_id
            .entry(id)
            .or_insert_with(|| name.to_owned());
        if first_name != name {
            return Err(("R23", format!("{first_name} and {name} have the id {id}")));
        }
        Ok(())
    }

    /// Checks a znode that the queue has created. `id` is the one in its JSON.
    pub(super) fn on_stored(
        &mut self,
        name: &str,
        path: &str,
        id: Option<JobId>,
    ) -> Result<(), FailedCheck> {
        let id = id.ok_or_else(|| ("R23", format!("{path} has no valid id")))?;
        if !path.contains("/ready/") && !path.ends_with(&format!("-{id}")) {
            return Err(("R23", format!("{path} has the id {id} in its JSON")));
        }
        self.on_id(name, id)
    }
}
