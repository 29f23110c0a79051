//! Each fault of an ensemble in the test process has its effect, and the ensemble recovers from it.

use std::time::{Duration, Instant};

use zk_client::{Client, Parents};
use zk_testkit::{Ensemble, Error, Member};

/// Makes the leader fail. Checks that another member leads, and that the first one catches up.
async fn replace_leader(
    fail: impl AsyncFnOnce(&mut Member),
    repair: impl AsyncFnOnce(&mut Member),
) -> Result<(), Error> {
    let mut ensemble = Ensemble::start(3).await?;
    let old = ensemble.leader().await?;
    fail(ensemble.member(old)).await;
    let new = ensemble.leader().await?;
    assert_ne!(new, old);
    let zk = Client::connect(ensemble.member(new).address().to_string()).await?;
    zk.create("/a", "1").await?;
    repair(ensemble.member(old)).await;
    ensemble.leader().await?;
    let zk = Client::connect(ensemble.member(old).address().to_string()).await?;
    assert_eq!(zk.get("/a").await?.data, "1");
    Ok(())
}

#[tokio::test]
async fn a_killed_leader_is_replaced() -> Result<(), Error> {
    replace_leader(Member::kill, async |member| member.start().await.unwrap()).await
}

#[tokio::test]
async fn a_stopped_leader_is_replaced() -> Result<(), Error> {
    let stop = async |member: &mut Member| member.stop().await.unwrap();
    replace_leader(stop, async |member| member.start().await.unwrap()).await
}

#[tokio::test]
async fn a_paused_leader_is_replaced() -> Result<(), Error> {
    replace_leader(Member::pause, async |member| member.resume()).await
}

#[tokio::test]
async fn a_disconnected_leader_is_replaced() -> Result<(), Error> {
    replace_leader(
        async |member| member.disconnect(),
        async |member| member.reconnect(),
    )
    .await
}

#[tokio::test]
async fn a_delay_applies_to_requests_and_replies() -> Result<(), Error> {
    let mut ensemble = Ensemble::start(3).await?;
    let zk = Client::connect(ensemble.member(1).address().to_string()).await?;
    let (delay, start) = (Duration::from_millis(100), Instant::now());
    ensemble.member(1).delay_traffic(delay);
    zk.exists("/").await?;
    assert!(start.elapsed() >= delay * 2);
    Ok(())
}

#[tokio::test]
async fn an_expired_session_leaves_no_container() -> Result<(), Error> {
    let ensemble = Ensemble::builder(3)
        .remove_containers_at_once()
        .start()
        .await?;
    let (zk, other) = (ensemble.client().await?, ensemble.client().await?);
    zk.create("/a/b", "")
        .ephemeral()
        .parents(Parents::Container)
        .await?;
    other.sync("/a").await?;
    let (_, deleted) = other.get("/a").watched().await?;
    ensemble.expire_session(zk.session().id()).await?;
    tokio::time::timeout(Duration::from_secs(20), deleted)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(other.exists("/a").await?, None);
    Ok(())
}
