//! The extensions work while leadership moves between both kinds of servers, and Apache's server
//! reads the transactions that they become.

use std::time::Duration;

use futures::future::join_all;
use tokio_util::sync::CancellationToken;
use zk_client::{Client, RetryPolicy};
use zk_model::choose_extended_op;
use zk_proto::{CreateMode, Request};
use zk_recipes::{AtomicLong, Queue, TreeCache};
use zk_tests::ServerKind::{Apache, Ours};
use zk_tests::{Ensemble, EnsembleSettings, check_members};

use crate::common::{WAIT_MAX, connect, create_persistent, stop_and_check_files};

/// Counts, puts each number into the queue, and takes one. Returns the numbers that it took.
async fn work(zk: &Client, stop: &CancellationToken) -> Vec<i64> {
    let (counter, queue) = (
        AtomicLong::new(zk, "/app/count"),
        Queue::new(zk, "/app/queue"),
    );
    let (mut items, mut taken) = (queue.items(), Vec::new());
    while !stop.is_cancelled() {
        let number = counter.add(1).await.unwrap();
        queue.put(number.to_string()).await.unwrap();
        let item = items.next().await.unwrap().unwrap();
        taken.push(std::str::from_utf8(&item).unwrap().parse().unwrap());
    }
    taken
}

#[test]
fn recipes_lose_nothing_while_leadership_moves_between_both_kinds_of_servers() {
    let settings = EnsembleSettings::new(&[Ours, Apache, Ours]).set("maxSessionTimeout", "120000");
    let mut ensemble = Ensemble::start(&settings);
    let servers = Vec::from_iter(ensemble.addresses().iter().map(ToString::to_string));
    let (runtime, stop) = (
        tokio::runtime::Runtime::new().unwrap(),
        CancellationToken::new(),
    );
    let stopped = stop.clone();
    let application = runtime.spawn(async move {
        let builder = Client::builder().session_timeout(Duration::from_secs(120));
        let builder = builder
            .backoff(Duration::from_millis(20))
            .max_backoff(Duration::from_millis(200));
        let clients = (0..6).map(|n| {
            // Every other client stays with our servers.
            let servers = Vec::from_iter(servers.iter().step_by(1 + n % 2).cloned());
            builder.clone().servers(servers.join(",")).connect()
        });
        let clients = join_all(clients).await;
        let clients = Vec::from_iter(clients.into_iter().map(Result::unwrap));
        let zk = clients
            .first()
            .unwrap()
            .with_retry(RetryPolicy::until_answered());
        let cache = TreeCache::new(&zk, "/app");
        let mut taken = join_all(clients.iter().map(|zk| work(zk, &stopped)))
            .await
            .concat();
        taken.sort_unstable();
        let count = zk.get("/app/count").linearizable().await.unwrap();
        let last = i64::from_be_bytes((*count.data).try_into().unwrap());
        assert!(taken.into_iter().eq(1..=last));
        let end = zk.create_or_set("/app/end", "").await.unwrap().mzxid;
        let copy = cache.reached(end).await.unwrap();
        assert_eq!(
            (copy.len(), copy.get("/app/count").unwrap().data()),
            (4, &count.data)
        );
        zk.delete_all("/app").await.unwrap();
        join_all(clients.iter().map(|zk| zk.close(WAIT_MAX))).await;
    });
    for (round, leader) in [1, 2, 3, 2, 1].into_iter().enumerate() {
        let write = |at| create_persistent(&mut connect(at), &format!("/{round}"), None);
        ensemble.force_leader(leader, WAIT_MAX, write);
        let zxid = || ensemble.status(leader).unwrap().zxid.0;
        let end = zxid() + 300;
        zk_tests::wait_until("the clients work", WAIT_MAX, || {
            zxid() > end || application.is_finished()
        });
    }
    let adds = |member| ensemble.mntr_stats(member).number("op_count_add");
    zk_tests::wait_until("a client sends add", WAIT_MAX, || {
        adds(1) + adds(3) > 0 || application.is_finished()
    });
    stop.cancel();
    runtime.block_on(application).unwrap();
    let tree = check_members(&ensemble, &[]);
    stop_and_check_files(&mut ensemble, &tree);
}

#[test]
fn apaches_server_follows_and_replays_every_kind_of_extended_write() {
    let mut ensemble = Ensemble::start(&EnsembleSettings::new(&[Ours, Apache, Ours]));
    ensemble.force_leader(1, WAIT_MAX, |at| {
        create_persistent(&mut connect(at), "/1", None)
    });
    let mut client = connect(ensemble.address(3));
    let (paths, mut applied) = (
        ["/a", "/a/b", "/a/b/c", "/d", "/d/e"],
        std::collections::BTreeSet::new(),
    );
    for round in 0..3000_u32 {
        let bits = round.wrapping_mul(0x9e37_79b9);
        let path =
            |shift: u32| String::from(*paths.get((bits >> shift) as usize % paths.len()).unwrap());
        let op = choose_extended_op(bits >> 4, path(20), "s", path(26));
        let item = zk_testkit::raw::create(
            &format!("{}/s", path(23)),
            None,
            CreateMode::PersistentSequential,
        );
        let request = match round % 4 {
            0 => item,
            1 => Request::Multi(vec![
                choose_extended_op(1, path(20), "", path(0)).into(),
                op.into(),
            ]),
            _ => Request::Extended(Box::new(op)),
        };
        let op = request.op();
        applied.extend(client.call(request).unwrap().response.map(|_| op));
    }
    assert!(applied.len() >= 9, "{applied:?}");
    client.call(Request::CloseSession).unwrap();
    let tree = check_members(&ensemble, &[]);
    stop_and_check_files(&mut ensemble, &tree);
}
