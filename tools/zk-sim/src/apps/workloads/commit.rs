//! Two-phase commit. Each application proposes changes, and votes for a site or stands by.

use std::time::Duration;

use zk_client::ErrorKind;
use zk_recipes::TwoPhaseCommit;
use zk_recipes::tasks::{CommitOptions, Decision, Proposal};

use crate::apps::AppReport;
use crate::apps::task::AppTask;

const COMMIT_PATH: &str = "/commit";
/// Every simulation has at least one application for each site.
pub(crate) const SITES: [&str; 2] = ["even", "odd"];

/// An event in the life of one proposal.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ProposalReport {
    /// This site begins to vote for the change.
    Accepted(&'static str),
    /// This site has received the decision.
    Applied(&'static str, Decision),
    /// The proposer has received the decision.
    Decided(Decision),
}

pub(super) fn start(task: &mut AppTask) {
    let options = CommitOptions::default().timeout(Duration::from_secs(2));
    let commit = TwoPhaseCommit::with_options(&task.zk, COMMIT_PATH, options);
    task.spawn(|task| propose_changes(task, commit.clone()));
    task.spawn_background(|task| serve_site(task, commit));
}

async fn propose_changes(mut task: AppTask, commit: TwoPhaseCommit) {
    task.think_time *= 2;
    while task.wait_think_time().await {
        let change = format!("change-{:x}", task.draw_unique_number());
        let decided = match commit.propose(&change, SITES).await {
            // All sites have finished before the proposer could read the decision.
            Err(error) if error.kind() == Some(&ErrorKind::NoNode) => None,
            decided => task.allow_loss("propose", decided),
        };
        if let Some(decision) = decided {
            task.report(AppReport::Proposal(
                change,
                ProposalReport::Decided(decision),
            ));
        }
    }
}

async fn serve_site(mut task: AppTask, commit: TwoPhaseCommit) {
    let [even, odd] = SITES;
    let site = if task.app.is_multiple_of(2) {
        even
    } else {
        odd
    };
    let mut proposals = commit.join(site);
    while let Some(proposal) = task.expect_item("proposals", proposals.next().await) {
        task.spawn(|task| vote(task, site, proposal));
    }
}

/// Votes at random. Sometimes it drops the proposal, which must then return.
async fn vote(mut task: AppTask, site: &'static str, proposal: Proposal) {
    if task.draw_mishap(100) {
        return;
    }
    let change = String::from_utf8_lossy(proposal.data()).into_owned();
    let accepts = task.random.chance(800);
    if accepts {
        task.report(AppReport::Proposal(
            change.clone(),
            ProposalReport::Accepted(site),
        ));
    }
    let Some(decision) = task.allow_loss("vote", proposal.vote(accepts).await) else {
        return;
    };
    task.report(AppReport::Proposal(
        change,
        ProposalReport::Applied(site, decision),
    ));
    if !task.draw_mishap(100) {
        task.allow_loss("done", proposal.done().await);
    }
}
