//! The web console shows a live ensemble in a browser.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use zk_client::Client;
use zk_proto::quorum::ServerState;
use zk_recipes::config::ConfigStoreOptions;
use zk_recipes::{ConfigStore, Group, JobError, JobQueue, LeaderLatch, LockOptions, Mutex, Queue};
use zk_server::config::{ConsoleMode, FourLetterWords};
use zk_server::{Config, RunningServer, Server, local_ensemble};
use zk_tests::reserve_address;

use crate::common::{python_command, send_input, spawn_piped};

/// Starts three members with admin servers.
async fn start_ensemble(dir: &Path, whitelist: &str) -> Vec<RunningServer> {
    let ports = [(); 3].map(|()| reserve_address().port());
    let mut servers = Vec::new();
    for (member, port) in local_ensemble(&ports).unwrap().into_iter().zip(ports) {
        let mut config = Config::dev(&dir.join(port.to_string()), port);
        config.client_port.four_letter_words = FourLetterWords::parse(whitelist);
        config.admin.is_enabled = true;
        config.admin.port = 0;
        config.admin.console = Some(ConsoleMode::Writable);
        let server = Server::builder().config(config).member(member.membership);
        let server = server.peer_listeners(member.listeners);
        servers.push(server.start().await.unwrap());
    }
    for server in &servers {
        server.wait_until(|status| status.is_serving).await.unwrap();
    }
    servers
}

/// Leaves two dead letters, a delayed job and a ready one. No worker remains.
async fn fill_job_queue(zk: &Client) {
    let queue = JobQueue::new(zk, "/app/webhooks");
    let job = |order: u32| json!({ "order": order, "url": "https://shop.example/hooks/paid" });
    for (order, dead) in [(17, 1), (18, 2)] {
        queue.put(&job(order)).await.unwrap();
        let error = "shop.example has answered with status 410: <h1>This shop is closed</h1>";
        let fail = |_| async move { Err(JobError::permanent(error)) };
        // A job that fails during the worker's shutdown would stay ready.
        let has_died = async {
            while queue.stats().await.unwrap().dead < dead {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        queue.run(has_died, fail).await.unwrap();
    }
    let hour = Duration::from_secs(3600);
    queue.put_after(hour, &job(19)).await.unwrap();
    queue.put(&job(20)).await.unwrap();
}

/// `CONSOLE_SCREENSHOTS` names a directory for screenshots.
#[tokio::test(flavor = "multi_thread")]
async fn a_browser_shows_every_view_and_follows_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut servers = start_ensemble(dir.path(), "*").await;
    let addresses: Vec<_> = servers
        .iter()
        .map(|server| server.local_addr().to_string())
        .collect();
    let connect = addresses.join(",");
    let zk = Client::connect(&*connect).await.unwrap();
    let other = Client::connect(&*connect).await.unwrap();

    let lock =
        |zk, name: &str| Mutex::with_options(zk, "/app/lock", LockOptions::default().data(name));
    let _held = lock(&zk, "reporter-1").lock().await.unwrap();
    let waiting = lock(&other, "reporter-2");
    let _waiting = tokio::spawn(async move { waiting.lock().await });
    let leader = LeaderLatch::new(&zk, "/app/election", "host-1");
    let leading = leader.campaign().await.unwrap();
    let _leading = tokio::spawn(async move {
        leading.stopping().await;
        leading.release().await
    });
    let candidate = LeaderLatch::new(&other, "/app/election", "host-2");
    candidate.set_rank(Some(u64::MAX));
    let _candidate = tokio::spawn(async move { candidate.campaign().await });
    let group = Group::new(&zk, "/app/members");
    let members = ["host-1", "host-2"].map(|id| group.join(id, "up"));
    for member in &members {
        member.ready().await.unwrap();
    }
    let queue = Queue::new(&zk, "/app/jobs");
    for job in ["resize 1", "resize 2", "resize 3"] {
        queue.put(job).await.unwrap();
    }
    fill_job_queue(&zk).await;
    let note = ConfigStoreOptions::default().author("ann@ops-1");
    let config = ConfigStore::with_options(&zk, "/app/config", note.message("<i>the sale</i>"));
    for rate in [50, 100] {
        config
            .publish(&json!({ "rate": rate, "id": u64::MAX }))
            .await
            .unwrap();
    }
    let check = |value: &serde_json::Value| match value["rate"] == 100 {
        true => Err("<b>too fast</b>"),
        false => Ok(()),
    };
    let options = |name: &str| zk_recipes::config::ConfigOptions::default().report_as(name);
    let _instances = [
        zk_recipes::Config::with_options(&zk, "/app/config", options("web-1")),
        zk_recipes::Config::with_options(&zk, "/app/config", options("web-2").check(check)),
    ];
    while config.instances().await.unwrap().len() < 2 {}
    let staged = json!({ "rate": 70 });
    config
        .stage_for_instances(&staged, ["web-1"])
        .await
        .unwrap();
    zk.create("/app/text", "<img src=x onerror=alert(1)>")
        .await
        .unwrap();
    zk.ensure("/zookeeper/quota/app").await.unwrap();
    let used = "/zookeeper/quota/app/zookeeper_stats";
    zk.create(used, "count=21,bytes=300").await.unwrap();
    let limits = "/zookeeper/quota/app/zookeeper_limits";
    let quota = "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=1000";
    zk.create(limits, quota).await.unwrap();

    // The page comes from a server that will not be stopped.
    let leads = |server: &RunningServer| server.status().role == Some(ServerState::Leading);
    let leader = servers.iter().position(leads).unwrap();
    let leader = servers.remove(leader);
    let admin_address = servers[0].admin_addr().unwrap().to_string();
    let mut tour = python_command("console_tour.py", &admin_address);
    tour.arg("all-words");
    tour.args(std::env::var_os("CONSOLE_SCREENSHOTS"));
    let (mut tour, mut lines) = spawn_piped(&mut tour);
    let line = lines.next().unwrap().unwrap();
    let old = format!("Server {}", leader.status().leader.unwrap().0);
    leader.shutdown().await.unwrap();
    assert_eq!(line, old);
    send_input(&mut tour, "go on\n");
    assert!(tour.wait().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_shows_no_invented_number_with_the_default_whitelist() {
    let dir = tempfile::tempdir().unwrap();
    let servers = start_ensemble(dir.path(), "srvr").await;
    let [host, other, _] = &servers[..] else {
        panic!("the ensemble has three members");
    };
    let mut clients = Vec::new();
    for (server, paths) in [(host, &["/a", "/b"][..]), (other, &["/c"])] {
        let address = server.local_addr().to_string();
        let zk = Client::connect(&*address).await.unwrap();
        for &path in paths {
            zk.create(path, "").ephemeral().await.unwrap();
        }
        let watch = zk.exists("/missing").watched().await.unwrap();
        clients.push((zk, watch));
    }
    let admin_address = host.admin_addr().unwrap().to_string();
    let mut tour = python_command("console_tour.py", &admin_address);
    tour.arg("default-words");
    tour.args(std::env::var_os("CONSOLE_SCREENSHOTS"));
    let (mut tour, _lines) = spawn_piped(&mut tour);
    assert!(tour.wait().unwrap().success());
}
