//! Kills the server under load with `kill -9`, again and again. Afterwards, every acknowledged
//! write must exist, and nothing that was never sent.
//!
//! Each writer owns one znode, and writes a growing number into it. After a crash, the number must
//! be between the last acknowledged and the last sent one. Each writer also creates sequential
//! znodes. Every acknowledged one must exist.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use zk_proto::{CreateMode, Response, Stat};
use zk_testkit::raw::{exists, get_children, get_data, set_data};
use zk_tests::{RawClient, ServerKind, ServerProcess, ServerSettings, create};

use crate::common::{SESSION_TIMEOUT, connect, create_persistent};

const WRITER_COUNT: usize = 8;
const REQUESTS_IN_FLIGHT: usize = 16;
const KILL_DELAY_MS: std::ops::Range<u64> = 5..80;

/// The record of one writer's requests and their acknowledgements.
#[derive(Debug, Default)]
struct WriterHistory {
    /// The highest number that was sent.
    sent: u64,
    /// The highest number that was acknowledged.
    acknowledged: u64,
    /// The acknowledged sequential znodes, and the number of requests to create them.
    created: Vec<String>,
    creates_sent: usize,
    /// The number of these znodes that the test has looked for so far.
    checked: usize,
}

fn counter_path(writer: usize) -> String {
    format!("/counter-{writer}")
}

/// Writes until the server is gone.
fn write_until_killed(
    address: SocketAddr,
    writer: usize,
    mut ledger: WriterHistory,
) -> WriterHistory {
    let Ok(mut client) = RawClient::connect(address, SESSION_TIMEOUT) else {
        return ledger;
    };
    loop {
        let mut window = Vec::with_capacity(REQUESTS_IN_FLIGHT);
        let mut counts = Vec::with_capacity(REQUESTS_IN_FLIGHT);
        for slot in 0..REQUESTS_IN_FLIGHT {
            if slot % 4 == 3 {
                let path = format!("/created-{writer}/n-");
                window.push(create(&path, None, CreateMode::PersistentSequential));
                counts.push(None);
                ledger.creates_sent += 1;
            } else {
                ledger.sent += 1;
                let data = ledger.sent.to_string();
                window.push(set_data(&counter_path(writer), data.as_bytes()));
                counts.push(Some(ledger.sent));
            }
        }
        if client.send(&window).is_err() {
            return ledger;
        }
        for count in counts {
            let Ok(reply) = client.receive() else {
                return ledger;
            };
            match (count, reply.response) {
                (Some(count), Some(Response::Stat(_))) => ledger.acknowledged = count,
                (None, Some(Response::PathAndStat(path, _))) => ledger.created.push(path),
                (_, response) => panic!("{:?} {response:?}", reply.header),
            }
        }
    }
}

/// Compares the data of the server with the ledger of a writer.
fn check_recent_writes(client: &mut RawClient, writer: usize, ledger: &mut WriterHistory) {
    let read = get_data(&counter_path(writer));
    let Response::Data(Some(data), Stat { .. }) = client.call_ok(read).unwrap() else {
        panic!("{} has no data", counter_path(writer))
    };
    let count: u64 = std::str::from_utf8(&data).unwrap().parse().unwrap();
    assert!(
        (ledger.acknowledged..=ledger.sent).contains(&count),
        "{}: {count}, acknowledged {}, sent {}",
        counter_path(writer),
        ledger.acknowledged,
        ledger.sent
    );
    ledger.acknowledged = count;
    let new = ledger.created.get(ledger.checked..).unwrap();
    for chunk in new.chunks(1_000) {
        let requests: Vec<_> = chunk.iter().map(|path| exists(path, false)).collect();
        client.send(&requests).unwrap();
        for path in chunk {
            let reply = client.receive().unwrap();
            assert!(reply.header.err.is_ok(), "{path} is lost");
        }
    }
    ledger.checked = ledger.created.len();
}

/// Checks the sequential znodes after many rounds, snapshots and purges. Every acknowledged one
/// must exist, and there must not be more than were requested.
fn check_all_created_znodes(client: &mut RawClient, writer: usize, ledger: &WriterHistory) {
    let list = get_children(&format!("/created-{writer}"), false);
    let Response::Children(names) = client.call_ok(list).unwrap() else {
        panic!("no list")
    };
    assert!(names.len() <= ledger.creates_sent, "{}", names.len());
    let names: BTreeSet<&str> = names.iter().map(|name| &**name).collect();
    let name = |path: &String| path.rsplit('/').next().unwrap().to_owned();
    let lost = ledger
        .created
        .iter()
        .map(name)
        .find(|name| !names.contains(&**name));
    assert_eq!(lost, None, "of writer {writer}");
}

#[test]
fn every_acknowledged_write_survives_thirty_kills() {
    kill_under_load(30);
}

pub(crate) fn kill_under_load(kills: usize) {
    let mut random = StdRng::seed_from_u64(super::seed());
    let directory = tempfile::tempdir().unwrap();
    let settings = ServerSettings::new(directory.path()).with_config_line("snapCount=2000");

    let mut server = ServerProcess::start(ServerKind::Ours, &settings);
    let mut client = connect(server.address());
    for writer in 0..WRITER_COUNT {
        create_persistent(&mut client, &counter_path(writer), Some(b"0"));
        let parent = format!("/created-{writer}");
        create_persistent(&mut client, &parent, None);
    }

    let mut ledgers: Vec<_> = (0..WRITER_COUNT)
        .map(|_| WriterHistory::default())
        .collect();
    // A slow machine writes less between two kills, so it needs more of them.
    for round in 0..kills * 10 {
        if round >= kills && ledgers.iter().all(|ledger| ledger.created.len() > kills) {
            break;
        }
        let address = server.address();
        let writers: Vec<_> = ledgers
            .drain(..)
            .enumerate()
            .map(|(writer, ledger)| {
                thread::spawn(move || write_until_killed(address, writer, ledger))
            })
            .collect();
        thread::sleep(Duration::from_millis(random.random_range(KILL_DELAY_MS)));
        server.kill();
        ledgers.extend(writers.into_iter().map(|writer| writer.join().unwrap()));
        server = ServerProcess::start(ServerKind::Ours, &settings);
        let mut client = connect(server.address());
        for (writer, ledger) in ledgers.iter_mut().enumerate() {
            check_recent_writes(&mut client, writer, ledger);
        }
    }
    let mut client = connect(server.address());
    for (writer, ledger) in ledgers.iter().enumerate() {
        check_all_created_znodes(&mut client, writer, ledger);
        let created = ledger.created.len();
        println!("{created} znodes, {} counts", ledger.acknowledged);
        assert!(
            created > kills,
            "writer {writer} has created too few znodes: {created}"
        );
    }
}
