//! Clients that write to an ensemble during faults, and remember the acknowledged writes.
//!
//! Each writer owns the znode `/load/W` and everything below it. So the tests can compare its
//! ledger with the trees of the members:
//!
//! | znode | writes | rule |
//! |---|---|---|
//! | `/load/W` | setData with the version that was read | no acknowledged version is lost |
//! | `/load/W/c-N`, `m-N`, `s-…` | create, multi, sequential create | an acknowledged one exists |
//! | the same | delete | an acknowledged deletion is final |
//! | `/load/W/e-N` | ephemeral create | the znode ends with the session |
//!
//! A request without a reply is in doubt: the server may apply it at once, later, or never.
//! Therefore each setData has a version, and each name is used only once. So a request that is
//! applied late cannot undo an acknowledged write.
#![expect(
    clippy::disallowed_methods,
    reason = "writers are threads, and take time"
)]

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use zk_proto::{
    Acl, CreateMode, ErrorCode, MultiOp, MultiResult, Perms, Request, Response, SessionId, Stat,
};

use crate::tree::Tree;
use crate::{RawClient, create_op};

const ROOT: &str = "/load";
/// The number of znodes that a writer keeps before it deletes the oldest one.
const KEPT_MAX: usize = 60;
const TRY_AGAIN_AFTER: Duration = Duration::from_millis(10);
/// The pause between two batches of requests. The tests are about the order of writes, not about
/// the speed of the machine.
const BREATH: Duration = Duration::from_millis(3);
/// How long a server may take to answer before the writer tries the next one.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How long a writer tries to close its session at the end.
const CLOSE_WITHIN: Duration = Duration::from_secs(30);

/// The record of one writer's requests and their acknowledgements.
#[derive(Debug, Default)]
pub struct Ledger {
    writer: usize,
    /// The highest acknowledged version of the writer's znode.
    version: i32,
    next_name: u64,
    /// Znodes whose creation was acknowledged, and whose deletion was not requested.
    present: VecDeque<String>,
    /// Znodes whose deletion was acknowledged.
    deleted: Vec<String>,
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// The number of sessions that ended before they were closed.
    pub expired: u64,
    /// The number of connections that broke.
    pub broken: u64,
    /// The longest time between two acknowledged writes.
    pub longest_gap: Duration,
}

impl Ledger {
    fn root(&self) -> String {
        format!("{ROOT}/{}", self.writer)
    }

    fn name(&mut self, kind: char) -> String {
        self.next_name += 1;
        format!("{}/{kind}-{}", self.root(), self.next_name)
    }

    /// Compares the tree of a member with this ledger.
    ///
    /// # Panics
    /// If an acknowledged write is lost.
    pub fn check(&self, member: &str, tree: &Tree) {
        let own = tree.get(&self.root());
        let version = own.map(|znode| znode.stat.version);
        assert!(
            version >= Some(self.version),
            "{member}: {} has version {version:?}, acknowledged {}",
            self.root(),
            self.version
        );
        for path in &self.present {
            let data = tree.get(path).map(|znode| znode.data.clone());
            assert_eq!(data, Some(data_of(path)), "{member}: {path}");
        }
        for path in &self.deleted {
            assert!(!tree.contains_key(path), "{member}: {path} was deleted");
        }
        let left = tree.range(format!("{}/e-", self.root())..format!("{}/e.", self.root()));
        assert_eq!(
            left.map(|(path, _)| path).next(),
            None,
            "{member}: the session is closed"
        );
    }

    /// Forgets everything that needs no second check.
    pub fn settle(&mut self) {
        self.deleted.clear();
        self.expired = 0;
        self.broken = 0;
        self.longest_gap = Duration::ZERO;
    }
}

/// The data of every znode except for the writer's own: its name, without the number of a
/// sequential znode.
fn data_of(path: &str) -> Option<Bytes> {
    let name = path.rsplit('/').next().unwrap_or(path);
    let stays = if name.starts_with("s-") { "s-" } else { name };
    Some(Bytes::from(stays.to_owned()))
}

/// The settings of the writers.
#[derive(Debug, Clone)]
pub struct LoadSettings {
    /// The number of writers.
    pub writers: usize,
    /// The session timeout that they request.
    pub session_timeout: Duration,
    /// How long a server may take to answer before a writer tries the next one.
    pub answer_timeout: Duration,
}

impl Default for LoadSettings {
    fn default() -> Self {
        Self {
            writers: 6,
            session_timeout: Duration::from_secs(20),
            answer_timeout: ANSWER_WITHIN,
        }
    }
}

/// Creates the znodes below which the writers write.
///
/// # Errors
/// An I/O error if the server cannot be reached, or if a znode cannot be created.
pub fn prepare_load(address: SocketAddr, settings: &LoadSettings) -> io::Result<Vec<Ledger>> {
    let mut client = RawClient::connect(address, settings.session_timeout)?;
    client.get(create(ROOT, CreateMode::Persistent))?;
    let mut ledgers = Vec::new();
    for writer in 0..settings.writers {
        let ledger = Ledger {
            writer,
            ..Ledger::default()
        };
        client.get(create(&ledger.root(), CreateMode::Persistent))?;
        ledgers.push(ledger);
    }
    client.get(Request::CloseSession)?;
    Ok(ledgers)
}

/// The running writers.
#[derive(Debug)]
pub struct Load {
    stop: Arc<OnceLock<Instant>>,
    rest: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    writers: Vec<JoinHandle<Ledger>>,
}

impl Load {
    /// Starts a writer for each ledger. Each of them begins at another member.
    #[must_use]
    pub fn start(addresses: &[SocketAddr], settings: &LoadSettings, ledgers: Vec<Ledger>) -> Self {
        let stop = Arc::new(OnceLock::new());
        let rest = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let writers = ledgers.into_iter().map(|ledger| {
            let mut addresses = addresses.to_vec();
            let first = ledger.writer % addresses.len();
            addresses.rotate_left(first);
            let writer = Writer {
                addresses,
                settings: settings.clone(),
                stop: Arc::clone(&stop),
                rest: Arc::clone(&rest),
                counted: Arc::clone(&acknowledged),
                ledger,
                last_acknowledged: Instant::now(),
            };
            thread::spawn(move || writer.run())
        });
        let writers = writers.collect();
        Self {
            stop,
            rest,
            acknowledged,
            writers,
        }
    }

    /// The number of writes that were acknowledged so far.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until this many more writes are acknowledged.
    ///
    /// # Panics
    /// If this takes longer than `within`, or if a writer has failed.
    pub fn wait_for(&self, more: u64, within: Duration) {
        let (began, before) = (Instant::now(), self.acknowledged());
        while self.acknowledged() < before + more {
            let ended = self.writers.iter().any(JoinHandle::is_finished);
            assert!(!ended, "a writer has failed: see its message");
            assert!(
                began.elapsed() < within,
                "{} writes acknowledged in {within:?}, {more} expected",
                self.acknowledged() - before
            );
            thread::sleep(TRY_AGAIN_AFTER);
        }
    }

    /// Keeps the writers from sending new requests until `meanwhile` has returned. Requests that
    /// were sent before may still be applied meanwhile.
    pub fn rest<T>(&self, meanwhile: impl FnOnce() -> T) -> T {
        self.rest.store(true, Ordering::Relaxed);
        let result = meanwhile();
        self.rest.store(false, Ordering::Relaxed);
        result
    }

    /// Lets every writer finish its current requests and close its session. Returns their ledgers.
    ///
    /// # Panics
    /// If a writer has failed.
    #[must_use]
    pub fn stop(self) -> Vec<Ledger> {
        self.stop.get_or_init(Instant::now);
        let join = |writer: JoinHandle<Ledger>| {
            writer
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        self.writers.into_iter().map(join).collect()
    }
}

struct Writer {
    addresses: Vec<SocketAddr>,
    settings: LoadSettings,
    stop: Arc<OnceLock<Instant>>,
    rest: Arc<AtomicBool>,
    counted: Arc<AtomicU64>,
    ledger: Ledger,
    last_acknowledged: Instant,
}

/// The connection broke, or the session has moved or is over. The writer tries another server.
#[derive(Debug)]
struct Broken;

impl From<io::Error> for Broken {
    fn from(_: io::Error) -> Self {
        Self
    }
}

impl Writer {
    fn run(mut self) -> Ledger {
        let mut before = None;
        while !self.stopping() || before.is_some() {
            let Some(mut client) = self.connect(&mut before) else {
                self.turn_to_the_next();
                continue;
            };
            let Err(Broken) = self.write_until_stopped(&mut client) else {
                self.close(client);
                break;
            };
            self.ledger.broken += 1;
            self.turn_to_the_next();
            before = Some(client);
        }
        self.ledger
    }

    fn stopping(&self) -> bool {
        self.stop.get().is_some()
    }

    fn turn_to_the_next(&mut self) {
        let late = |stop: &Instant| stop.elapsed() > CLOSE_WITHIN;
        assert!(
            !self.stop.get().is_some_and(late),
            "a session cannot be closed"
        );
        self.addresses.rotate_left(1);
        thread::sleep(TRY_AGAIN_AFTER);
    }

    /// Resumes the session at the first address, or opens a new one.
    fn connect(&mut self, before: &mut Option<RawClient>) -> Option<RawClient> {
        let connected = self.reconnect(before.as_ref())?;
        if is_over(&connected) {
            self.ledger.expired += 1;
            *before = None;
            return None;
        }
        Some(connected)
    }

    fn reconnect(&self, before: Option<&RawClient>) -> Option<RawClient> {
        let address = *self.addresses.first().expect("there are addresses");
        let (timeout, answer_timeout) =
            (self.settings.session_timeout, self.settings.answer_timeout);
        RawClient::reconnect(before, address, timeout, answer_timeout).ok()
    }

    /// Closes the session, which deletes its ephemerals. If the next server reports that the
    /// session is over, only the reply was lost.
    fn close(&mut self, mut client: RawClient) {
        while !is_over(&client) && client.get(Request::CloseSession).is_err() {
            self.turn_to_the_next();
            client = self.reconnect(Some(&client)).unwrap_or(client);
        }
    }

    fn write_until_stopped(&mut self, client: &mut RawClient) -> Result<(), Broken> {
        let mut version = self.read_version(client)?;
        while !self.stopping() {
            if self.rest.load(Ordering::Relaxed) {
                thread::sleep(TRY_AGAIN_AFTER);
                continue;
            }
            version = match self.write_some(client, version)? {
                Some(version) => version,
                None => self.read_version(client)?,
            };
            thread::sleep(BREATH);
        }
        Ok(())
    }

    /// The version of the writer's znode. An earlier request in doubt may have changed it.
    fn read_version(&self, client: &mut RawClient) -> Result<i32, Broken> {
        let path = self.ledger.root();
        let stat = |reply: crate::RawReply| match reply.response {
            Some(Response::Data(_, stat)) => Ok(stat.version),
            None => Err(refused(reply.header.err)),
            Some(other) => panic!("getData answered by {other:?}"),
        };
        let sync = Request::Sync { path: path.clone() };
        let read = Request::GetData { path, watch: false };
        client.send(&[sync, read])?;
        let synced = client.receive()?;
        if !synced.header.err.is_ok() {
            return Err(refused(synced.header.err));
        }
        let version = stat(client.receive()?)?;
        assert!(
            version >= self.ledger.version,
            "{} has version {version}, acknowledged {}",
            self.ledger.root(),
            self.ledger.version
        );
        Ok(version)
    }

    /// Sends one batch of requests. Returns the version of the writer's own znode, if it is known.
    fn write_some(&mut self, client: &mut RawClient, version: i32) -> Result<Option<i32>, Broken> {
        let plan = self.plan(version);
        let requests: Vec<_> = plan.iter().map(|step| step.request.clone()).collect();
        client.send(&requests)?;
        let mut known = None;
        for step in plan {
            let reply = client.receive()?;
            match reply.response {
                Some(response) => self.was_done(&step, response, &mut known),
                None => was_refused(&step, reply.header.err)?,
            }
        }
        Ok(known)
    }

    fn plan(&mut self, version: i32) -> Vec<Step> {
        let root = self.ledger.root();
        let set = Request::SetData {
            path: root.clone(),
            data: Some(Bytes::from(format!("{}", version + 1))),
            version,
        };
        let plain = self.ledger.name('c');
        let multi = self.ledger.name('m');
        let ephemeral = self.ledger.name('e');
        let acl = vec![
            Acl::open(),
            Acl::new(Perms::READ, zk_proto::Id::new("ip", "127.0.0.1")),
        ];
        let mut plan = vec![
            Step::new(set, Effect::Set(version + 1)),
            Step::new(
                create(&plain, CreateMode::Persistent),
                Effect::Created(plain.clone()),
            ),
            Step::new(
                create(&format!("{root}/s-"), CreateMode::PersistentSequential),
                Effect::Numbered,
            ),
            Step::new(create_and_set(&multi), Effect::Created(multi)),
            Step::new(
                Request::SetAcl {
                    path: plain,
                    acl,
                    version: 0,
                },
                Effect::Changed,
            ),
            Step::new(create(&ephemeral, CreateMode::Ephemeral), Effect::Changed),
            Step::new(
                Request::GetData {
                    path: root,
                    watch: false,
                },
                Effect::Read,
            ),
        ];
        while self.ledger.present.len() > KEPT_MAX
            && let Some(oldest) = self.ledger.present.pop_front()
        {
            let delete = Request::Delete {
                path: oldest.clone(),
                version: -1,
            };
            plan.push(Step::new(delete, Effect::Deleted(oldest)));
        }
        plan
    }

    fn was_done(&mut self, step: &Step, response: Response, known: &mut Option<i32>) {
        match (&step.effect, response) {
            (Effect::Set(version), Response::Stat(Stat { version: now, .. })) => {
                assert_eq!(now, *version, "setData of {}", self.ledger.root());
                self.ledger.version = now;
                *known = Some(now);
            }
            (Effect::Created(path), Response::PathAndStat(made, _)) => {
                assert_eq!(made, *path);
                self.ledger.present.push_back(made);
            }
            (Effect::Created(path), Response::Multi(results)) => {
                assert!(
                    matches!(
                        results[..],
                        [
                            MultiResult::Create(_) | MultiResult::Create2(..),
                            MultiResult::SetData(_)
                        ]
                    ),
                    "{results:?}"
                );
                self.ledger.present.push_back(path.clone());
            }
            (Effect::Numbered, Response::PathAndStat(made, _)) => {
                self.ledger.present.push_back(made)
            }
            (Effect::Deleted(path), Response::Empty) => self.ledger.deleted.push(path.clone()),
            (Effect::Changed, _) => {}
            (Effect::Read, Response::Data(_, stat)) => {
                if let Some(version) = *known {
                    assert_eq!(
                        stat.version,
                        version,
                        "{} read after written",
                        self.ledger.root()
                    );
                }
                return;
            }
            (effect, response) => panic!("{effect:?} answered by {response:?}"),
        }
        self.ledger.acknowledged += 1;
        self.counted.fetch_add(1, Ordering::Relaxed);
        let now = Instant::now();
        let gap = now - std::mem::replace(&mut self.last_acknowledged, now);
        self.ledger.longest_gap = self.ledger.longest_gap.max(gap);
    }
}

fn was_refused(step: &Step, code: ErrorCode) -> Result<(), Broken> {
    match (&step.effect, code) {
        // An earlier request in doubt was applied in between.
        (Effect::Set(_), ErrorCode::BAD_VERSION) => Ok(()),
        _ => Err(refused(code)),
    }
}

fn is_over(client: &RawClient) -> bool {
    client.session().session_id == SessionId(0)
}

/// Checks that the error means that the session has moved or is over.
fn refused(code: ErrorCode) -> Broken {
    let expected = [ErrorCode::SESSION_EXPIRED, ErrorCode::SESSION_MOVED];
    assert!(expected.contains(&code), "unexpected error {code}");
    Broken
}

/// A request, and the effect that its success has.
#[derive(Debug)]
struct Step {
    request: Request,
    effect: Effect,
}

#[derive(Debug)]
enum Effect {
    /// The writer's own znode has this version.
    Set(i32),
    Created(String),
    /// A sequential znode. The reply contains its name.
    Numbered,
    Deleted(String),
    /// A change that no check uses.
    Changed,
    Read,
}

impl Step {
    const fn new(request: Request, effect: Effect) -> Self {
        Self { request, effect }
    }
}

fn create(path: &str, mode: CreateMode) -> Request {
    crate::create(path, data_of(path).as_deref(), mode)
}

fn create_and_set(path: &str) -> Request {
    let set = MultiOp::SetData {
        path: path.to_owned(),
        data: data_of(path),
        version: 0,
    };
    let create = create_op(path, data_of(path).as_deref(), CreateMode::Persistent);
    Request::Multi(vec![MultiOp::Create(create), set])
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use bytes::BytesMut;
    use zk_proto::{ConnectResponse, Record, write_frame};

    use super::*;
    use crate::tree::Znode;

    fn tree(znodes: &[(&str, i32)]) -> Tree {
        let znode = |&(path, version): &(&str, i32)| {
            let stat = Stat {
                version,
                ..Stat::default()
            };
            let data = data_of(path);
            let acl = vec![Acl::open()];
            (path.to_owned(), Znode { data, stat, acl })
        };
        znodes.iter().map(znode).collect()
    }

    fn writer(address: SocketAddr) -> Writer {
        Writer {
            addresses: vec![address],
            settings: LoadSettings::default(),
            stop: Arc::default(),
            rest: Arc::default(),
            counted: Arc::default(),
            ledger: Ledger::default(),
            last_acknowledged: Instant::now(),
        }
    }

    /// Answers each handshake with the next session id, and closes the connection after the next
    /// request.
    fn serve(listener: &TcpListener, sessions: &[i64]) -> io::Result<()> {
        thread::scope(|scope| {
            for &session_id in sessions {
                let (mut socket, _) = listener.accept()?;
                scope.spawn(move || answer_handshake(&mut socket, SessionId(session_id)));
            }
            Ok(())
        })
    }

    fn answer_handshake(socket: &mut TcpStream, session_id: SessionId) -> io::Result<usize> {
        let mut request = [0; 1024];
        _ = socket.read(&mut request)?;
        let answer = ConnectResponse {
            session_id,
            ..ConnectResponse::expired(Some(false))
        };
        let mut out = BytesMut::new();
        write_frame(&mut out, |out| answer.encode(out));
        socket.write_all(&out)?;
        socket.read(&mut request)
    }

    #[test]
    fn a_session_that_ends_after_a_request_to_close_it_does_not_count_as_expired() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut writer = writer(listener.local_addr().unwrap());
        let server = thread::spawn(move || serve(&listener, &[7, 0]));
        let client = writer.connect(&mut None).unwrap();
        writer.close(client);
        assert_eq!(writer.ledger.expired, 0);
        server.join().unwrap().unwrap();
    }

    #[test]
    fn a_session_that_ends_without_a_request_counts_as_expired_once() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut writer = writer(listener.local_addr().unwrap());
        let server = thread::spawn(move || serve(&listener, &[7, 0, 8]));
        let mut before = writer.connect(&mut None);
        assert!(writer.connect(&mut before).is_none());
        assert!(writer.connect(&mut before).is_some());
        assert_eq!(writer.ledger.expired, 1);
        server.join().unwrap().unwrap();
    }

    fn ledger() -> Ledger {
        Ledger {
            writer: 3,
            version: 7,
            present: VecDeque::from([
                String::from("/load/3/c-1"),
                String::from("/load/3/s-0000000002"),
            ]),
            deleted: vec![String::from("/load/3/c-0")],
            ..Ledger::default()
        }
    }

    #[test]
    fn a_tree_with_all_acknowledged_writes_passes() {
        ledger().check(
            "",
            &tree(&[
                ("/load/3", 7),
                ("/load/3/c-1", 0),
                ("/load/3/s-0000000002", 0),
            ]),
        );
        ledger().check(
            "",
            &tree(&[
                ("/load/3", 8),
                ("/load/3/c-1", 0),
                ("/load/3/s-0000000002", 0),
                ("/load/3/c-9", 0),
            ]),
        );
    }

    #[test]
    #[should_panic(expected = "/load/3/c-1")]
    fn a_lost_create_is_found() {
        ledger().check("", &tree(&[("/load/3", 7), ("/load/3/s-0000000002", 0)]));
    }

    #[test]
    #[should_panic(expected = "acknowledged 7")]
    fn a_lost_set_is_found() {
        ledger().check(
            "",
            &tree(&[
                ("/load/3", 6),
                ("/load/3/c-1", 0),
                ("/load/3/s-0000000002", 0),
            ]),
        );
    }

    #[test]
    #[should_panic(expected = "/load/3/c-0 was deleted")]
    fn a_lost_delete_is_found() {
        ledger().check(
            "",
            &tree(&[
                ("/load/3", 7),
                ("/load/3/c-0", 0),
                ("/load/3/c-1", 0),
                ("/load/3/s-0000000002", 0),
            ]),
        );
    }

    #[test]
    #[should_panic(expected = "the session is closed")]
    fn an_ephemeral_of_a_closed_session_is_found() {
        ledger().check(
            "",
            &tree(&[
                ("/load/3", 7),
                ("/load/3/c-1", 0),
                ("/load/3/e-5", 0),
                ("/load/3/s-0000000002", 0),
            ]),
        );
    }

    #[test]
    #[should_panic(expected = "1 znodes differ")]
    fn a_tree_that_differs_is_found() {
        crate::tree::assert_same_tree(
            "",
            &tree(&[("/a", 1), ("/b", 0)]),
            &tree(&[("/a", 2), ("/b", 1)]),
            &["/b"],
        );
    }
}
