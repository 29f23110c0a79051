//! Applications in their own containers compete for locks. Meanwhile the test kills, pauses and
//! disconnects the holders.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use zk_testkit::container::{Container, Ensemble};
use zk_tests::Needs;

use crate::common::{IMAGE, SOON, TAG, builder, seconds};

/// Prints `held TOKEN TIME`. If zk stops the command because the lock may be lost, the command
/// prints `ended TOKEN TIME`. The time is in seconds since the start of the host.
const WORK: &str = r#"
    say() { read -r now _ </proc/uptime; echo "$1 $ZK_TOKEN $now"; }
    trap 'say ended; exit 1' TERM
    say held
    while :; do sleep 0.05; done
"#;

/// The line that an application printed when it began to hold a lock, or when it stopped.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
struct Moment {
    token: u64,
    seconds: f64,
}

/// Applications that compete for the same lock.
struct Contest {
    contenders: Vec<Container>,
}

impl Contest {
    async fn start(ensemble: &mut Ensemble, recipe: &[&str], path: &str) -> Self {
        let zk = ["zk", "--timeout", "4s"];
        let command = [&zk, recipe, &[path, "--", "sh", "-c", WORK]].concat();
        let mut contenders = Vec::new();
        for _ in 0..4 {
            contenders.push(ensemble.run(IMAGE, TAG, &command).await.unwrap());
        }
        Self { contenders }
    }

    /// Waits for a holder with a newer token than `token`.
    async fn holder_after(&self, token: u64) -> (&Container, Moment) {
        let holder = async {
            loop {
                for contender in &self.contenders {
                    if let Some(held) = moment(contender, "held").await
                        && held.token > token
                    {
                        return (contender, held);
                    }
                }
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(SOON, holder)
            .await
            .expect("a contender gets the lock")
    }
}

async fn moment(contender: &Container, word: &str) -> Option<Moment> {
    let log = contender.log().await.unwrap();
    let line = log.lines().find_map(|line| line.strip_prefix(word))?;
    let mut numbers = line.split_whitespace();
    Some(Moment {
        token: numbers.next()?.parse().unwrap(),
        seconds: numbers.next()?.parse().unwrap(),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_passes_on_when_its_holder_is_killed_paused_or_disconnected() {
    let test = "a_lock_passes_on_when_its_holder_is_killed_paused_or_disconnected";
    if Needs::image(test).is_none() {
        return;
    }
    let mut ensemble = builder().start().await.unwrap();
    let mut contests = Vec::new();
    for (recipe, path) in [
        (&["lock"][..], "/lock"),
        (&["rwlock", "write"], "/rwlock"),
        (&["semaphore", "--limit", "1"], "/semaphore"),
        (&["elect"], "/election"),
    ] {
        contests.push(Contest::start(&mut ensemble, recipe, path).await);
    }
    join_all(contests.iter().map(pass_on)).await;
}

async fn pass_on(contest: &Contest) {
    let (killed, held) = contest.holder_after(0).await;
    let fault = seconds();
    killed.kill().await.unwrap();

    let (paused, held) = contest.holder_after(held.token).await;
    assert!(held.seconds >= fault, "{held:?} before {fault}");
    let fault = seconds();
    paused.pause().await.unwrap();

    let (disconnected, held) = contest.holder_after(held.token).await;
    assert!(held.seconds >= fault, "{held:?} before {fault}");
    disconnected.disconnect().await.unwrap();

    let (_, next) = contest.holder_after(held.token).await;
    let ended = moment(disconnected, "ended").await;
    let ended = ended.expect("zk ends the work of a disconnected holder");
    assert!(ended.seconds <= next.seconds, "{ended:?}, {next:?}");

    paused.resume().await.unwrap();
    let code = timeout(SOON, paused.wait()).await;
    let code = code.expect("zk ends the work of a holder that was paused");
    assert_eq!(code.unwrap(), 1);
}
