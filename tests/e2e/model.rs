//! Runs the simulator's clients with real servers of either kind. The simulator's checks and its
//! model of the tree judge the replies.
#![expect(clippy::unwrap_used, reason = "a test")]

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use zk_proto::{Request, TxnRecord};
use zk_sim::RealClients;
use zk_storage::{RealFileSystem, TxnLogItem, TxnLogReader};
use zk_tests::{RawClient, ServerKind, ServerProcess, ServerSettings};

use crate::common::WAIT_MAX;

const SESSION_TIMEOUT: Duration = Duration::from_secs(60);
const SEEDS: std::ops::Range<u64> = 0..6;
const CLIENT_COUNT: usize = 7;
const WORKLOAD_ROUNDS: usize = 200;
/// The number of rounds after which a client connects again, and after which one begins another
/// session.
const ROUNDS_PER_RECONNECT: usize = 5;
const ROUNDS_PER_SESSION_CLOSE: usize = 23;

/// The simulator's clients, each with a connection.
struct ConnectedClients {
    server: SocketAddr,
    judged: RealClients,
    connections: Vec<RawClient>,
}

impl ConnectedClients {
    fn send(&mut self, client: usize, requests: &[Request]) {
        let connection = self.connections.get_mut(client).unwrap();
        connection.send(requests).unwrap();
    }

    /// Reads this many replies, and the events before them.
    fn receive(&mut self, client: usize, answers: usize) {
        let connection = self.connections.get_mut(client).unwrap();
        for _ in 0..answers {
            let before = connection.events().len();
            let reply = connection.receive().unwrap();
            for (zxid, event) in connection.events().iter().skip(before) {
                self.judged.on_event(client, *zxid, event.clone());
            }
            let zxid = reply.header.zxid;
            self.judged.on_reply(client, zxid, reply.into_result());
        }
    }

    /// Lets all clients send requests, and then waits for all replies.
    fn exchange_requests(&mut self, draw: fn(&mut RealClients, usize) -> Vec<Request>) {
        let mut asked = Vec::new();
        for client in 0..CLIENT_COUNT {
            let requests = draw(&mut self.judged, client);
            self.send(client, &requests);
            asked.push(requests.len());
        }
        for (client, answers) in asked.into_iter().enumerate() {
            self.receive(client, answers);
        }
    }

    /// Connects a client, with the session of its previous connection or with a new one.
    fn connect(&mut self, client: usize, before: Option<&RawClient>) {
        let connection =
            RawClient::open_or_resume(before, self.server, SESSION_TIMEOUT, WAIT_MAX).unwrap();
        let session = connection.session().session_id;
        self.connections.insert(client, connection);
        if let Some(request) = self.judged.on_session_connected(client, session) {
            self.send(client, &[request]);
            self.receive(client, 1);
        }
    }

    fn run_workload(&mut self) {
        for client in 0..CLIENT_COUNT {
            self.connect(client, None);
        }
        for round in 0..WORKLOAD_ROUNDS {
            self.exchange_requests(RealClients::draw_writes);
            self.exchange_requests(RealClients::draw_reads);
            let client = round % CLIENT_COUNT;
            if round % ROUNDS_PER_SESSION_CLOSE == 0 {
                let request = self.judged.close_session(client);
                self.send(client, &[request]);
                self.receive(client, 1);
                self.connections.remove(client);
                self.connect(client, None);
            } else if round % ROUNDS_PER_RECONNECT == 0 {
                let before = self.connections.remove(client);
                self.connect(client, Some(&before));
            }
        }
    }
}

/// The log of a server that has stopped.
fn read_txn_log(directory: &Path) -> Vec<TxnRecord> {
    let files = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let is_log = |path: &std::path::PathBuf| path.file_stem().is_some_and(|stem| stem == "log");
    let items = files
        .filter(is_log)
        .flat_map(|path| TxnLogReader::open(&RealFileSystem, &path).unwrap());
    let mut records: Vec<_> = items
        .filter_map(|item| match item.unwrap() {
            TxnLogItem::Txn { record, .. } => Some(record.unwrap()),
            TxnLogItem::Header(_) | TxnLogItem::End { .. } => None,
            corruption @ TxnLogItem::Corruption { .. } => panic!("{corruption:?}"),
        })
        .collect();
    records.sort_by_key(|record| record.header.zxid);
    records
}

pub(crate) fn compare_with_model(kind: ServerKind) {
    for seed in SEEDS {
        let directory = tempfile::tempdir().unwrap();
        let settings = ServerSettings::new(directory.path())
            .with_system_property("zookeeper.extendedTypesEnabled", "true")
            .with_system_property("znode.container.checkIntervalMs", "100000000");
        let server = ServerProcess::start(kind, &settings);
        let mut clients = ConnectedClients {
            server: server.address(),
            judged: RealClients::new(seed, CLIENT_COUNT),
            connections: Vec::new(),
        };
        clients.run_workload();
        _ = server.stop();
        let log = read_txn_log(&directory.path().join("version-2"));
        if let Err(violation) = clients.judged.check_against_log(log) {
            panic!("{kind:?}, seed {seed}: {violation:#?}");
        }
    }
}

#[test]
fn our_server_answers_as_the_model_says() {
    compare_with_model(ServerKind::Ours);
}
