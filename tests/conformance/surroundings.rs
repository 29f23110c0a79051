//! Rules for the surroundings of a real service: its runtime, its ACLs and its bursts.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::StreamExt;
use futures::future::join_all;
use tokio::runtime::Builder;
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};
use zk_client::{Client, Handle};
use zk_proto::{Acl, Id, OpCode, Perms};

use super::SESSION_TIMEOUT;
use super::Verdict::{self, Empty, Passed};
use super::network::{Fault, Role};
use super::run::LifecycleStep::{Prepare, Start, Stop, Work};
use super::run::{SETTLE_TIME, TableCell, VirtualRuntime, is_marker};

/// With the default threads of the client, no guard and no task depends on the caller's runtime.
/// Only this rule uses the real clock.
pub(super) fn a_recipe_outlives_the_runtime_of_its_caller(cell: &mut TableCell) -> Result<Verdict> {
    let mut run = VirtualRuntime::new().block_on(Box::pin(cell.begin_run()))?;
    let builder = Client::builder().servers(cell.server.to_string());
    let builder = builder.session_timeout(SESSION_TIMEOUT);
    let runtime = Builder::new_current_thread().enable_time().build()?;
    // The tasks of the descriptions are local, so the runtime counts only those of the recipe.
    LocalSet::new().block_on(&runtime, async {
        for actor in run.both_actors() {
            actor.zk = Handle::clone(&*builder.clone().connect().await?);
        }
        run.steps(&[Prepare, Start]).await?;
        tokio::task::yield_now().await;
        let tasks = runtime.metrics().num_alive_tasks();
        let handlers = usize::from(run.recipe.properties().spawns_handler);
        ensure!(
            tasks == handlers,
            "{tasks} tasks would end with the runtime"
        );
        Ok(Passed)
    })
}

/// An operator protects the path, and the client has no default ACL. Each znode of the recipe gets
/// the ACL of the path.
pub(super) fn derived_znodes_follow_the_path(cell: &mut TableCell) -> Result<Verdict> {
    let acl = vec![Acl::new(Perms::ALL, Id::new("ip", "127.0.0.0/8"))];
    cell.check(async |mut run| {
        run.admin
            .create(&run.actors.peer.path, "")
            .acl(acl.clone())
            .await?;
        for step in [Prepare, Start, Work, Stop] {
            run.steps(&[step]).await?;
            let znodes = run.network.state().znodes.clone();
            for path in znodes.into_keys() {
                let Some((actual, _)) = run.admin.get_acl(&path).submit().optional().await? else {
                    continue;
                };
                let is_derived = path != run.root && !is_marker(&path);
                let is_same = run.network.state().is_same_acl(&path, &actual, &acl);
                ensure!(!is_derived || is_same, "{path} has {actual:?}");
            }
        }
        Ok(())
    })
}

/// Whether the znode is an item or a job, or has a name that the caller has chosen for it.
pub(super) fn is_callers_znode(path: &str) -> bool {
    let (parent, name) = path.rsplit_once('/').unwrap();
    let is_item = name.starts_with("queue-") || name.starts_with("entry-");
    let is_job = ["/ready", "/delayed", "/dead"]
        .iter()
        .any(|directory| parent.ends_with(directory));
    let chosen = [
        "a",
        "b",
        "barrier",
        "node",
        "peer",
        "web/peer",
        "web/subject",
    ];
    let is_chosen = |name| format!("{path}/").contains(&format!("/recipe/{name}/"));
    is_item || is_job || chosen.iter().any(is_chosen)
}

/// Many calls give up while the server stalls. Finding their znodes takes few lists.
pub(super) fn abandoned_calls_share_their_search(cell: &mut TableCell) -> Result<Verdict> {
    const CALLS: usize = 100;
    cell.run(async |mut run| {
        if run.recipe.try_acquire(&run.actors.subject).is_none() {
            return Ok(Empty("the calls have no try_* form"));
        }
        run.steps(&[Prepare]).await?;
        run.network.state().log.clear();
        run.network.state().fault = Some((Fault::LateReply, 0));
        let guards = (0..CALLS).filter_map(|_| run.recipe.guards(&run.actors.subject));
        let calls = join_all(guards.map(StreamExt::into_future));
        ensure!(timeout(Duration::from_secs(1), calls).await.is_err());

        sleep(SETTLE_TIME).await;
        run.check_no_ephemerals()?;
        let mut lists = std::mem::take(&mut run.network.state().log);
        let ops = [OpCode::GET_CHILDREN, OpCode::GET_CHILDREN2, OpCode::PAGE];
        lists.retain(|(role, ..)| *role == Role::Subject);
        if !lists.iter().any(|(_, request, _)| request.is_write()) {
            return Ok(Empty(
                "the calls begin with a read, so they leave nothing to clean up",
            ));
        }
        lists.retain(|(_, request, _)| ops.contains(&request.op()));
        ensure!(
            lists.len() < CALLS / 2,
            "the calls take {} lists",
            lists.len()
        );
        Ok(Passed)
    })
}
