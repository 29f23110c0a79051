//! Applications in their own containers compete for locks. Meanwhile the test kills, pauses and
//! disconnects the holders.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use zk_testkit::container::{Container, Ensemble};

use crate::common::{WAIT_TIMEOUT, short_tick_ensemble_builder, start_zk_command, uptime_seconds};

/// Prints `held TOKEN TIME`. If zk stops the command because the lock may be lost, the command
/// prints `ended TOKEN TIME`. The time is in seconds since the start of the host.
const HOLDER_SCRIPT: &str = r#"
    say() { read -r now _ </proc/uptime; echo "$1 $ZK_TOKEN $now"; }
    trap 'say ended; exit 1' TERM
    say held
    while :; do sleep 0.05; done
"#;

/// The line that an application printed when it began to hold a lock, or when it stopped.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
struct HolderEvent {
    token: u64,
    uptime: f64,
}

/// Applications that compete for the same lock.
struct LockContest {
    contenders: Vec<Container>,
}

impl LockContest {
    async fn start(ensemble: &Ensemble, recipe: &[&str], path: &str) -> Self {
        let command = [recipe, &[path, "--", "sh", "-c", HOLDER_SCRIPT]].concat();
        let mut contenders = Vec::new();
        for _ in 0..4 {
            contenders.push(start_zk_command(ensemble, &command).await);
        }
        Self { contenders }
    }

    /// Waits for a holder with a newer token than `token`.
    async fn wait_for_next_holder(&self, token: u64) -> (&Container, HolderEvent) {
        let holder = async {
            loop {
                for contender in &self.contenders {
                    if let Some(held) = find_holder_event(contender, "held").await
                        && held.token > token
                    {
                        return (contender, held);
                    }
                }
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(WAIT_TIMEOUT, holder)
            .await
            .expect("a contender gets the lock")
    }
}

async fn find_holder_event(contender: &Container, word: &str) -> Option<HolderEvent> {
    let log = contender.log().await.unwrap();
    let line = log.lines().find_map(|line| line.strip_prefix(word))?;
    let mut numbers = line.split_whitespace();
    Some(HolderEvent {
        token: numbers.next()?.parse().unwrap(),
        uptime: numbers.next()?.parse().unwrap(),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_passes_on_when_its_holder_is_killed_paused_or_disconnected() {
    let ensemble = short_tick_ensemble_builder().start().await.unwrap();
    let mut contests = Vec::new();
    for (recipe, path) in [
        (&["lock"][..], "/lock"),
        (&["rwlock", "write"], "/rwlock"),
        (&["semaphore", "--limit", "1"], "/semaphore"),
        (&["elect"], "/election"),
    ] {
        contests.push(LockContest::start(&ensemble, recipe, path).await);
    }
    join_all(contests.iter().map(fail_holders_in_turn)).await;
}

async fn fail_holders_in_turn(contest: &LockContest) {
    let (killed, held) = contest.wait_for_next_holder(0).await;
    let fault = uptime_seconds();
    killed.kill().await.unwrap();

    let (paused, held) = contest.wait_for_next_holder(held.token).await;
    assert!(held.uptime >= fault, "{held:?} before {fault}");
    let fault = uptime_seconds();
    paused.pause().await.unwrap();

    let (disconnected, held) = contest.wait_for_next_holder(held.token).await;
    assert!(held.uptime >= fault, "{held:?} before {fault}");
    disconnected.disconnect().await.unwrap();

    let (_, next) = contest.wait_for_next_holder(held.token).await;
    let ended = find_holder_event(disconnected, "ended").await;
    let ended = ended.expect("zk ends the work of a disconnected holder");
    assert!(ended.uptime <= next.uptime, "{ended:?}, {next:?}");

    paused.unpause().await.unwrap();
    let code = timeout(WAIT_TIMEOUT, paused.wait_for_exit()).await;
    let code = code.expect("zk ends the work of a holder that was paused");
    assert_eq!(code.unwrap(), 123, "the exit code after a loss");
}
