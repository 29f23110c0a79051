//! Ranks and handovers with Apache's server and with Curator's candidates, and the example
//! `failover` while servers fail.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use zk_client::Client;
use zk_recipes::election::{HandoverError, LeaderGuard};
use zk_recipes::{Error, LeaderLatch, LeaderView};
use zk_tests::{
    Ensemble, EnsembleSettings, RecipeAgent, ServerKind, ServerProcess, ServerSettings, binary_path,
};

use super::curator::CuratorProgram;
use super::recipes::with_timeout;

const ELECTION: &str = "/election";
const WAIT_MAX: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn curators_candidates_lead_in_their_turn_among_ranked_ones() {
    let curator = CuratorProgram::compile("CuratorAgent");
    for kind in [ServerKind::Ours, ServerKind::Apache] {
        let directory = tempfile::tempdir().unwrap();
        let server = ServerProcess::start(kind, &ServerSettings::new(directory.path()));
        let address = server.address().to_string();
        let zk = Client::connect(&*address).await.unwrap();
        let view = LeaderView::new(&zk, ELECTION);
        let mut command = curator.command(server.address(), &[]);
        command.args(["60000", "curator", "java"]);
        let mut java = RecipeAgent::start(command);

        let first = join_election(&zk, "first", 1).await.await.unwrap();
        let worse = join_election(&zk, "worse", 2).await;
        let java_leads = java.send_request("take", "latch", ELECTION).await;
        wait_for_candidate(&zk, "java", None).await;
        let best = join_election(&zk, "best", 3).await;
        let refusal = view.hand_over(Some("best"), WAIT_MAX).await.unwrap_err();
        let is_blocked = matches!(refusal, Error::Handover(HandoverError::CannotYield { .. }));
        assert!(is_blocked, "{refusal}");

        first.release().await.unwrap();
        assert_eq!(
            with_timeout("Curator leads", java_leads).await.unwrap(),
            "done"
        );
        assert_eq!(view.get().await.unwrap().unwrap().id, "java");
        wait_for_candidate(&zk, "worse", Some(2)).await;
        assert!(!worse.is_finished() && !best.is_finished());

        let released = java.send_request("release", "latch", ELECTION).await;
        with_timeout("Curator releases", released).await.unwrap();
        let best = with_timeout("the best one leads", best).await.unwrap();
        let step_down = async move { best.stopping().await };
        let (successor, ()) = tokio::join!(view.hand_over(Some("worse"), WAIT_MAX), step_down);
        assert_eq!(successor.unwrap().token, worse.await.unwrap().token());
    }
}

async fn join_election(zk: &Client, id: &str, rank: u64) -> JoinHandle<LeaderGuard> {
    let latch = LeaderLatch::new(zk, ELECTION, id);
    latch.set_rank(Some(rank));
    let campaign = tokio::spawn(async move { latch.campaign().await.unwrap() });
    wait_for_candidate(zk, id, Some(rank)).await;
    campaign
}

async fn wait_for_candidate(zk: &Client, id: &str, rank: Option<u64>) {
    let observer = LeaderLatch::new(zk, ELECTION, "");
    let is_listed = async || {
        let participants = observer.participants().await.unwrap();
        participants
            .iter()
            .any(|client| client.id == id && client.rank == rank)
    };
    with_timeout("the candidate has joined", async {
        while !is_listed().await {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_failover_survives_crashes_of_our_servers() {
    run_failover_example(ServerKind::Ours).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_failover_survives_crashes_of_apaches_servers() {
    run_failover_example(ServerKind::Apache).await;
}

/// The ensemble's leader crashes together with the primary, and again during the switchover.
async fn run_failover_example(kind: ServerKind) {
    let mut ensemble = Ensemble::start(&EnsembleSettings::new(&[kind; 3]));
    let mut leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let addresses = Vec::from_iter(ensemble.addresses().iter().map(ToString::to_string));
    let mut command = Command::new(binary_path("failover"));
    command.arg(addresses.join(",")).stdout(Stdio::piped());
    let mut example = command.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(example.stdout.take().unwrap()).lines();

    for (text, crashes) in [
        ("db-1      <-- crashes", true),
        ("db-3      is the primary", false),
        ("hands over to db-2", true),
        ("db-2      is the primary", false),
        ("has taken writes all the time", false),
        ("one primary at a time", false),
    ] {
        with_timeout(text, async {
            while !lines.next_line().await.unwrap().expect(text).contains(text) {}
        })
        .await;
        if crashes {
            ensemble.kill(leader);
            ensemble.spawn(leader);
            leader = ensemble.wait_until_all_serve(WAIT_MAX);
        }
    }
    assert!(example.wait().await.unwrap().success());
}
