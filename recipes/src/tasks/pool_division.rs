//! Divides the tasks of a pool. The members and [`TaskPool::status`](super::TaskPool::status)
//! compute the same division from the same znodes.

use std::collections::BTreeMap;

use tokio::task::coop::consume_budget;

use super::assignment::assign_evenly;
use super::declines::Declines;

/// Everything except the members on which the division depends.
pub(super) struct PoolDivision<'a> {
    /// The names of the tasks that are not paused, in order.
    pub(super) tasks: Vec<&'a str>,
    /// Each running task with its worker, in the order in which the workers got them. So a member
    /// that has too many tasks gives back those that it got last.
    pub(super) workers: Vec<(&'a str, &'a str)>,
    pub(super) declines: &'a Declines,
}

impl<'a> PoolDivision<'a> {
    /// Returns each task with the member that should work on it.
    pub(super) async fn assign(&self, members: &[&'a str]) -> BTreeMap<&'a str, &'a str> {
        let mut owners = assign_evenly(&self.tasks, members, &self.workers).await;
        // Declines apply after the even division, so that failing tasks displace no healthy ones.
        let workers = BTreeMap::from_iter(self.workers.iter().copied());
        for (task, owner) in &mut owners {
            let choose = |preferred| {
                self.declines
                    .choose_member(task, preferred, members.iter().copied())
            };
            let mut chosen = choose(owner);
            // A move to a third member would change the even division, and so move other tasks.
            if chosen != Some(owner)
                && let Some(worker) = workers.get(task)
            {
                chosen = choose(worker);
            }
            *owner = chosen.expect("the owner is a member");
            consume_budget().await;
        }
        owners
    }

    /// Returns each running task with the member that gets it when its worker is gone.
    pub(super) async fn assign_successors(
        &self,
        members: &[&'a str],
    ) -> BTreeMap<&'a str, &'a str> {
        let mut tasks_by_worker = BTreeMap::<_, Vec<_>>::new();
        for &(task, worker) in &self.workers {
            tasks_by_worker.entry(worker).or_default().push(task);
        }
        let mut successors = BTreeMap::new();
        for (gone, tasks) in tasks_by_worker {
            let mut others = members.to_vec();
            others.retain(|member| *member != gone);
            let mut next_workers = self.assign(&others).await;
            successors.extend(
                tasks
                    .iter()
                    .filter_map(|task| next_workers.remove_entry(task)),
            );
        }
        successors
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_stays_with_its_worker_if_its_owner_has_declined_it() {
        let members = ["host-1", "host-2", "host-3", "host-4"];
        for worker in members {
            let mut division = PoolDivision {
                tasks: vec!["a", "b"],
                workers: vec![("a", worker), ("b", worker)],
                declines: &Declines::default(),
            };
            let owner = division.assign(&members).await["b"];
            assert_ne!(owner, worker);

            let mut declines = Declines::default();
            declines
                .add_member(owner, br#"{"declined": {"b": 1}}"#)
                .await;
            division.declines = &declines;
            assert_eq!(division.assign(&members).await["b"], worker);
        }
    }
}
