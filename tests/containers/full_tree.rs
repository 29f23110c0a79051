//! No leak makes the kernel kill a server with 128 MiB, even in a burst, snapshot or freeze.

use std::net::SocketAddr;

use futures::future::{join_all, try_join_all};
use zk_client::{Acl, Client, ErrorKind, Id, Perms, Txn};
use zk_testkit::raw::{AsyncRawClient, exists, is_disconnect};

use crate::common::{WAIT_TIMEOUT, image_name, run_cleanup_command, run_command, wait_until};

const SERVERS: &str = "ZOO_SERVERS=server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181 \
                       server.3=zk3:2888:3888;2181";

/// Adds the creation of a znode near this path to a transaction.
type Leak = fn(&Client, Txn, String) -> Txn;

/// Each leak with the number of its znodes in one transaction.
const LEAKS: [(Leak, usize); 5] = [
    (|_, txn, path| txn.create(path, vec![1; 530_000]), 1),
    (|_, txn, path| txn.create(path, [1; 1_000].as_slice()), 100),
    (
        |_, txn, path| txn.create(path + &"n".repeat(4_100), "1"),
        20,
    ),
    (
        |zk, txn, path| {
            let acl = [
                Acl::open(),
                Acl::new(Perms::READ, Id::new("digest", format!("{path}:x"))),
            ];
            txn.op(zk.create(path, "1").acl(acl))
        },
        200,
    ),
    (|zk, txn, path| txn.op(zk.create(path, "").ephemeral()), 200),
];

/// Three containers, and their network with this name.
struct SmallEnsemble(String);

impl SmallEnsemble {
    fn start() -> Self {
        let ensemble = Self(format!("zk-full-tree-{}", std::process::id()));
        let network = &ensemble.0;
        run_command(
            "docker",
            &[
                "network",
                "create",
                "--internal",
                "--label=zk-testkit",
                network,
            ],
            "",
        );
        for id in 1..=3 {
            let options = format!(
                "run --detach --label=zk-testkit --name={network}-{id} --network={network} \
                 --hostname=zk{id} --memory=128m --memory-swap=128m --env=ZOO_MY_ID={id} \
                 --env=JVMFLAGS=-Dzookeeper.snapSizeLimitInKb=8000 --env"
            );
            let arguments: Vec<_> = options.split(' ').chain([SERVERS, image_name()]).collect();
            run_command("docker", &arguments, "");
        }
        ensemble
    }

    fn docker(&self, command: &[&str], id: u8, arguments: &[&str]) -> String {
        let name = format!("{}-{id}", self.0);
        run_command("docker", &[command, &[&name], arguments].concat(), "")
    }

    /// Restarts a server without its data, so that it needs a snapshot.
    fn replace_disk(&self, id: u8) {
        self.docker(&["stop"], id, &[]);
        self.docker(
            &["run", "--rm", "--entrypoint=rm", "--volumes-from"],
            id,
            &[image_name(), "-r", "/data/version-2", "/datalog/version-2"],
        );
        self.docker(&["start"], id, &[]);
    }

    fn read_log(&self, id: u8) -> String {
        let command = format!("docker logs {}-{id} 2>&1 || true", self.0);
        run_command("sh", &["-c", &command], "")
    }

    fn read_heap_mib(&self, id: u8) -> u64 {
        let awk = ["awk", "/^RssAnon/ { print $2 }", "/proc/1/status"];
        let kib = self.docker(&["exec"], id, &awk);
        kib.trim().parse::<u64>().expect("Linux reports it") >> 10
    }

    fn address(&self, id: u8) -> SocketAddr {
        let format = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let ip = self.docker(&["inspect", format], id, &[]);
        SocketAddr::new(ip.trim().parse().expect("the server runs"), 2181)
    }

    async fn connect(&self, id: u8) -> Client {
        let address = self.address(id).to_string();
        // The server may have to load a snapshot first.
        let builder = Client::builder()
            .servers(address)
            .connect_timeout(WAIT_TIMEOUT);
        builder.connect().await.expect("the server runs")
    }
}

impl Drop for SmallEnsemble {
    fn drop(&mut self) {
        for id in 1..=3 {
            if std::thread::panicking() {
                eprintln!("server {id}:\n{}", self.read_log(id));
            }
            run_cleanup_command(
                "docker",
                &["rm", "--force", "--volumes", &format!("{}-{id}", self.0)],
            );
        }
        run_cleanup_command("docker", &["network", "rm", &self.0]);
    }
}

async fn leak_until_refused(zk: &Client, (leak, count): (Leak, usize), writer: usize) {
    for round in 0_u32.. {
        let paths = (0..count).map(|number| format!("/leak/{writer}-{round}-{number}"));
        if let Err(error) = paths.fold(zk.txn(), |txn, path| leak(zk, txn, path)).await {
            return assert_eq!(error.kind(), ErrorKind::QuotaExceeded, "{error}");
        }
    }
}

async fn leak_watches_until_disconnected(address: SocketAddr) {
    let mut client = AsyncRawClient::connect(address).await.unwrap();
    for number in 0_u32.. {
        let path = format!("/{number:020000}");
        if let Err(error) = client.call(exists(&path, true)).await {
            return assert!(is_disconnect(&error), "{error}");
        }
    }
}

/// The remaining znodes keep all pages of their size class resident.
async fn delete_nine_of_ten(zk: &Client) {
    let mut names = zk.children("/leak").await.unwrap().names;
    names.retain(|name| !name.ends_with('0'));
    for chunk in names.chunks(500) {
        let delete = |txn: Txn, name| txn.delete(format!("/leak/{name}"));
        chunk.iter().fold(zk.txn(), delete).await.unwrap();
    }
}

/// Sends 86 MB at once through all servers, several times. No write may fail.
async fn write_bursts(ensemble: &SmallEnsemble) {
    let clients = join_all((0..12).map(|number| ensemble.connect(number % 3 + 1))).await;
    let write = async |zk: &Client| {
        for round in 0..4 {
            zk.set("/large", vec![round; 900_000]).await.unwrap();
        }
    };
    join_all(clients.iter().flat_map(|zk| [zk; 8]).map(write)).await;
}

#[tokio::test]
async fn small_servers_survive_each_leak() {
    for leak in LEAKS {
        let ensemble = SmallEnsemble::start();
        let zk = ensemble.connect(1).await;
        zk.ensure("/leak").await.unwrap();
        zk.create("/large", vec![0; 900_000]).await.unwrap();
        join_all((0..4).map(|writer| leak_until_refused(&zk, leak, writer))).await;
        write_bursts(&ensemble).await;

        // Server 3 gets a snapshot, while these writes cause further ones.
        ensemble.replace_disk(3);
        for round in 0..150 {
            zk.set("/large", vec![round; 900_000]).await.unwrap();
        }

        // The writes for a frozen member wait in the leader's memory.
        ensemble.connect(3).await;
        ensemble.docker(&["pause"], 3, &[]);
        for round in 0..150 {
            zk.set("/large", vec![round; 900_000]).await.unwrap();
        }
        ensemble.docker(&["unpause"], 3, &[]);

        let count = zk.all_children_number("/leak").await;
        for id in 1..=3 {
            assert_eq!(
                ensemble
                    .connect(id)
                    .await
                    .all_children_number("/leak")
                    .await,
                count
            );
        }

        ensemble.docker(&["stop"], 3, &[]);
        ensemble.docker(&["update", "--memory=24m", "--memory-swap=24m"], 3, &[]);
        ensemble.docker(&["start"], 3, &[]);
        let is_reported = async || ensemble.read_log(3).contains("may not fit into the memory");
        wait_until("the start reports the lack of memory", is_reported).await;
    }
}

#[tokio::test]
async fn a_full_tree_is_overwritten_restarted_and_emptied_during_snapshots() {
    const DATA_BYTES: usize = 10_000;
    let ensemble = SmallEnsemble::start();
    let zk = ensemble.connect(1).await;
    zk.ensure("/leak").await.unwrap();
    let leak: Leak = |_, txn, path| txn.create(path, vec![1; DATA_BYTES]);
    leak_until_refused(&zk, (leak, 10), 0).await;
    let names = zk.children("/leak").await.unwrap().names;
    let overwrite_all = async || {
        for chunk in names.chunks(100) {
            let overwrite = async |name| zk.set(format!("/leak/{name}"), vec![2; DATA_BYTES]).await;
            try_join_all(chunk.iter().map(overwrite)).await.unwrap();
        }
    };

    // Each pass causes several snapshots on each server.
    overwrite_all().await;
    ensemble.replace_disk(3);
    let has_rejoined = async || {
        overwrite_all().await;
        let log = ensemble.read_log(3);
        let after_snapshot = log.rsplit_once("replaced the history");
        after_snapshot.is_some_and(|(_, lines)| lines.contains("serving clients"))
    };
    wait_until(
        "server 3 rejoins although the writes continue",
        has_rejoined,
    )
    .await;

    ensemble.docker(&["restart"], 3, &[]);
    let restarted = ensemble.connect(3).await;
    for chunk in names.chunks(50) {
        // Deletes alone are too short to cause a snapshot.
        let mut txn = restarted
            .txn()
            .set("/leak", vec![3; 40 * DATA_BYTES])
            .set("/leak", "");
        for name in chunk {
            txn = txn.delete(format!("/leak/{name}"));
        }
        txn.await.unwrap();
    }
    for id in 1..=3 {
        assert_eq!(
            ensemble
                .connect(id)
                .await
                .all_children_number("/leak")
                .await,
            Ok(0)
        );
    }
}

#[tokio::test]
async fn small_servers_survive_leaks_after_scattered_deletions() {
    let leaks: [Leak; 4] = [
        |_, txn, path| txn.create(path, vec![1; 1_000]),
        |_, txn, path| txn.create(path, vec![1; 1_400]),
        |_, txn, path| txn.create(path, vec![1; 2_000]),
        |_, txn, path| txn.create(path, vec![1; 3_000]),
    ];
    let ensemble = SmallEnsemble::start();
    let zk = ensemble.connect(1).await;
    zk.ensure("/leak").await.unwrap();
    for (writer, leak) in leaks.into_iter().enumerate() {
        leak_until_refused(&zk, (leak, 100), writer).await;
        delete_nine_of_ten(&zk).await;
    }
    // Only the reserve and the clients' share remain after these znodes.
    let large_values: Leak = |_, txn, path| txn.create(path, vec![1; 10_000]);
    leak_until_refused(&zk, (large_values, 10), leaks.len()).await;
    leak_until_refused(&zk, LEAKS[4], leaks.len() + 1).await;
    for id in 1..=3 {
        let bystander = ensemble.connect(id).await;
        leak_watches_until_disconnected(ensemble.address(id)).await;
        let lock = bystander.create(format!("/lock-{id}"), "").ephemeral();
        lock.await.unwrap();
    }
    for id in 1..=3 {
        let state = ensemble.docker(&["inspect", "--format={{.State.Status}}"], id, &[]);
        assert_eq!(state.trim(), "running");
    }
}

#[tokio::test]
async fn a_restart_frees_the_fragmentation_after_scattered_deletions() {
    let ensemble = SmallEnsemble::start();
    let zk = ensemble.connect(1).await;
    zk.ensure("/leak").await.unwrap();
    leak_until_refused(&zk, LEAKS[1], 0).await;
    delete_nine_of_ten(&zk).await;
    let count = zk.all_children_number("/leak").await.unwrap();
    for id in 1..=3 {
        let before = ensemble.read_heap_mib(id);
        ensemble.docker(&["restart", "--time=60"], id, &[]);
        let zk = ensemble.connect(id).await;
        assert_eq!(zk.all_children_number("/leak").await, Ok(count));
        let after = ensemble.read_heap_mib(id);
        assert!(after + 16 < before, "{before} MiB, then {after} MiB");
    }
}
