//! Ensembles of real processes: our servers and Apache's, in any mix.
//!
//! Members are numbered from 1, and each has its own address ([`subnet`]). They find each other
//! directly, by [`names`], or through relays that can fail ([`links`]). Their answers to
//! four-letter words show their state ([`state`]). The module [`load`](crate::load) contains
//! clients that write during faults, and [`check`](crate::check) the checks afterwards.

mod gateway;
mod links;
mod names;
mod secured;
mod state;
mod subnet;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use gateway::SecureGateways;
pub use links::FaultyLinks;
use names::HostsFile;
pub use state::{MntrStats, ServerMode, SrvrStatus};
use subnet::{PeerPort, Subnet};

use crate::RawClient;
use crate::process::{ServerKind, ServerProcess, ServerSettings};
use crate::tree::SUPER_DIGEST;
use crate::wait::{POLL_INTERVAL, wait_until};

/// How long a member may take to answer. It may be paused or busy.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a failed member stays away. Our servers slow down if failovers follow each other
/// sooner (ADR 25).
pub const FAILURE_DURATION_MIN: Duration = Duration::from_secs(4);

/// Whether a member votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are ZooKeeper's")]
pub enum PeerType {
    Participant,
    Observer,
}

/// The settings of an ensemble.
#[derive(Debug, Clone)]
pub struct EnsembleSettings {
    members: Vec<(ServerKind, PeerType)>,
    /// At first, the others do not know the members from this number on.
    first_joiner_sid: Option<u8>,
    lines: Vec<(String, String)>,
    properties: Vec<(String, String)>,
    addressing: PeerAddressing,
    reconfigurable: bool,
    is_standalone: bool,
    parent_directory: PathBuf,
    benchmark_java_options: Option<Vec<String>>,
    binary: Option<PathBuf>,
    launcher: Vec<String>,
}

/// How members find each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerAddressing {
    Direct,
    FaultyLinks,
    HostsFile,
}

impl EnsembleSettings {
    /// Participants, numbered from 1, that find each other directly. They have the tick and the
    /// limits of `deploy/zoo.cfg`. Session timeouts are between two ticks and a minute.
    #[must_use]
    pub fn new(participants: &[ServerKind]) -> Self {
        let members = participants
            .iter()
            .map(|kind| (*kind, PeerType::Participant));
        let settings = Self {
            members: members.collect(),
            first_joiner_sid: None,
            lines: Vec::new(),
            properties: Vec::new(),
            addressing: PeerAddressing::Direct,
            reconfigurable: false,
            is_standalone: false,
            parent_directory: std::env::temp_dir(),
            benchmark_java_options: None,
            binary: None,
            launcher: Vec::new(),
        };
        settings
            .with_shipped_times()
            .set("maxSessionTimeout", "60000")
            .set("autopurge.purgeInterval", "0")
            .with_system_property(
                "zookeeper.DigestAuthenticationProvider.superDigest",
                SUPER_DIGEST,
            )
    }

    /// One standalone server with the number 1, which counts as the leader.
    #[must_use]
    pub fn standalone(kind: ServerKind) -> Self {
        let mut settings = Self::new(&[kind]);
        settings.is_standalone = true;
        settings
    }

    /// Replaces the settings for tests by those of a production server: its preallocation of logs,
    /// and these options for Java. The data goes below `parent_directory`.
    #[must_use]
    pub fn for_benchmark(mut self, parent_directory: &Path, java_options: &[&str]) -> Self {
        self.parent_directory = parent_directory.to_owned();
        self.benchmark_java_options =
            Some(java_options.iter().map(|&option| option.into()).collect());
        self.lines.clear();
        self.with_shipped_times()
    }

    /// Shortens `syncLimit` to `timeout` and the tick to 100 ms, for a test that waits for that
    /// limit. `initLimit` is five times as long.
    #[must_use]
    pub fn with_short_sync_limit(self, timeout: Duration) -> Self {
        const TICK_MS: u128 = 100;
        let ticks = timeout.as_millis() / TICK_MS;
        self.set("tickTime", &TICK_MS.to_string())
            .set("initLimit", &(5 * ticks).to_string())
            .set("syncLimit", &ticks.to_string())
    }

    fn with_shipped_times(self) -> Self {
        self.set("tickTime", "2000")
            .set("initLimit", "10")
            .set("syncLimit", "5")
    }

    /// Runs this build of our server, through a [launcher](ServerSettings::launcher).
    #[must_use]
    pub fn with_binary(mut self, binary: &Path, launcher: Vec<String>) -> Self {
        (self.binary, self.launcher) = (Some(binary.to_owned()), launcher);
        self
    }

    /// Adds an observer.
    #[must_use]
    pub fn with_observer(mut self, kind: ServerKind) -> Self {
        self.members.push((kind, PeerType::Observer));
        self
    }

    /// Gives each member an admin server, at its own address and the default port.
    #[must_use]
    pub fn with_admin_server(self) -> Self {
        self.set("admin.enableServer", "true")
    }

    /// Allows reconfigs. The line of each member contains its client port, and servers keep the
    /// changes that they make to their configuration files.
    #[must_use]
    pub fn with_reconfig_enabled(mut self) -> Self {
        self.reconfigurable = true;
        self.set("reconfigEnabled", "true")
            .set("standaloneEnabled", "false")
    }

    /// Adds a participant that the others do not know. It knows them, and joins with a reconfig.
    #[must_use]
    pub fn with_joining_member(mut self, kind: ServerKind) -> Self {
        self.members.push((kind, PeerType::Participant));
        let sid = u8::try_from(self.members.len()).expect("members are few");
        self.first_joiner_sid.get_or_insert(sid);
        self
    }

    /// Sets a key in the `zoo.cfg` of every member.
    #[must_use]
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.lines.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Purges as the shipped server does. Otherwise the members keep all files.
    #[must_use]
    pub fn with_default_purge(mut self) -> Self {
        self.lines
            .retain(|(key, _)| key != "autopurge.purgeInterval");
        self
    }

    /// Adds a setting that Apache's server accepts only as `-D`.
    #[must_use]
    pub fn with_system_property(mut self, key: &str, value: &str) -> Self {
        self.properties.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Lets members find each other through [`FaultyLinks`].
    #[must_use]
    pub const fn with_faulty_links(mut self) -> Self {
        self.addressing = PeerAddressing::FaultyLinks;
        self
    }

    /// Lets members find each other by names. Each name also has an IPv6 address, on which no
    /// member listens. Needs the right to mount.
    #[must_use]
    pub const fn with_host_names(mut self) -> Self {
        self.addressing = PeerAddressing::HostsFile;
        self
    }

    /// The numbers of all members except joiners.
    fn initial_sids(&self) -> Vec<u8> {
        let is_known = |sid: &u8| self.first_joiner_sid.is_none_or(|first| *sid < first);
        (1..).take(self.members.len()).filter(is_known).collect()
    }
}

/// One member, running or not.
#[derive(Debug)]
struct MemberProcess {
    kind: ServerKind,
    role: PeerType,
    settings: ServerSettings,
    process: Option<ServerProcess>,
    is_paused: bool,
}

/// An ensemble. Dropping this kills its members. If the test has failed, their directories stay.
#[derive(Debug)]
pub struct Ensemble {
    members: BTreeMap<u8, MemberProcess>,
    links: Option<FaultyLinks>,
    names: Option<HostsFile>,
    gateways: Option<SecureGateways>,
    subnet: Subnet,
    directory: TempDir,
    is_standalone: bool,
}

impl Ensemble {
    /// Creates the directories of the members, but starts no member.
    ///
    /// # Panics
    /// If a directory cannot be created.
    #[must_use]
    pub fn new(settings: &EnsembleSettings) -> Self {
        let directory =
            TempDir::new_in(&settings.parent_directory).expect("the directory is writable");
        let subnet = Subnet::reserve();
        let sids: Vec<u8> = (1..).take(settings.members.len()).collect();
        let links = (settings.addressing == PeerAddressing::FaultyLinks)
            .then(|| FaultyLinks::start(&subnet, &sids));
        let names = (settings.addressing == PeerAddressing::HostsFile).then(|| {
            let addresses = sids.iter().map(|sid| (*sid, subnet.member_ip(*sid)));
            HostsFile::new(directory.path(), addresses.collect())
        });
        let numbered = sids.iter().copied().zip(&settings.members);
        let members = numbered.map(|(sid, &(kind, role))| {
            let data_dir = directory.path().join(format!("server{sid}"));
            fs::create_dir(&data_dir).expect("the directory is ours");
            fs::write(data_dir.join("myid"), format!("{sid}\n")).expect("the directory is ours");
            let servers = server_lines(settings, &subnet, &sids, sid);
            let mut server = server_settings(settings, &data_dir, role, servers);
            if server
                .lines
                .iter()
                .any(|line| line == "admin.enableServer=true")
            {
                server = server.set("admin.serverAddress", &subnet.member_ip(sid).to_string());
            }
            server.launcher = names.as_ref().map(HostsFile::launcher).unwrap_or_default();
            server.launcher.extend(settings.launcher.clone());
            server.binary.clone_from(&settings.binary);
            let member = MemberProcess {
                kind,
                role,
                settings: server,
                process: None,
                is_paused: false,
            };
            (sid, member)
        });
        Self {
            members: members.collect(),
            links,
            names,
            gateways: None,
            subnet,
            directory,
            is_standalone: settings.is_standalone,
        }
    }

    /// Starts all members except joiners, and waits until they serve.
    ///
    /// # Panics
    /// If they do not serve within a minute.
    #[must_use]
    pub fn start(settings: &EnsembleSettings) -> Self {
        let mut ensemble = Self::new(settings);
        let known = settings.initial_sids();
        ensemble.spawn_each(&known);
        ensemble.wait_until_serving(&known, Duration::from_secs(60));
        ensemble
    }

    /// The numbers of all members.
    #[must_use]
    pub fn sids(&self) -> Vec<u8> {
        self.members.keys().copied().collect()
    }

    /// The numbers of the members that run and are not paused.
    #[must_use]
    pub fn running_sids(&self) -> Vec<u8> {
        let mut sids = self.sids();
        sids.retain(|&sid| self.member(sid).process.is_some() && !self.member(sid).is_paused);
        sids
    }

    /// The numbers of all members except one.
    #[must_use]
    pub fn other_sids(&self, sid: u8) -> Vec<u8> {
        self.sids()
            .into_iter()
            .filter(|other| *other != sid)
            .collect()
    }

    /// The kind of server that a member runs.
    #[must_use]
    pub fn server_kind(&self, sid: u8) -> ServerKind {
        self.member(sid).kind
    }

    /// The address of a member for clients without TLS.
    #[must_use]
    pub fn address(&self, sid: u8) -> SocketAddr {
        match self.gateways {
            Some(_) => self.subnet.gateway_address(sid),
            None => self.subnet.client_address(sid),
        }
    }

    /// The addresses of all members for clients, in the order of their numbers.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.members.keys().map(|sid| self.address(*sid)).collect()
    }

    /// A directory for more files of a test. It also contains the directories of the members.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// A member's `dataDir`.
    #[must_use]
    pub fn data_dir(&self, sid: u8) -> &Path {
        &self.member(sid).settings.data_dir
    }

    /// The output of a member.
    #[must_use]
    pub fn output(&self, sid: u8) -> String {
        self.member(sid).settings.read_server_output()
    }

    /// The relays between the members.
    ///
    /// # Panics
    /// If members find each other directly.
    #[must_use]
    pub fn links(&self) -> &FaultyLinks {
        self.links
            .as_ref()
            .expect("the ensemble has links that fail")
    }

    /// Whether members find each other through relays, so that each has other addresses for the
    /// rest.
    #[must_use]
    pub const fn has_faulty_links(&self) -> bool {
        self.links.is_some()
    }

    /// Starts a member, and does not wait until it serves.
    ///
    /// # Panics
    /// If it already runs.
    pub fn spawn(&mut self, sid: u8) {
        let address = self.address(sid);
        let member = self.member_mut(sid);
        assert!(member.process.is_none(), "member {sid} runs");
        let process = ServerProcess::spawn(member.kind, &member.settings, address);
        member.process = Some(process);
    }

    /// [Starts](Self::spawn) these members in order.
    pub fn spawn_each(&mut self, sids: &[u8]) {
        sids.iter().for_each(|sid| self.spawn(*sid));
    }

    /// Starts a stopped member as if its disk were full. Returns its exit code and its output.
    ///
    /// # Panics
    /// If its binary is missing.
    #[must_use]
    pub fn run_with_full_disk(&self, sid: u8) -> (Option<i32>, String) {
        let member = self.member(sid);
        ServerProcess::run_until_exit(member.kind, &member.settings.clone().with_full_disk())
    }

    /// Kills a member, as `kill -9` does.
    ///
    /// # Panics
    /// If it does not run.
    pub fn kill(&mut self, sid: u8) {
        self.take_process(sid).kill();
    }

    /// [Kills](Self::kill) these members in order.
    pub fn kill_each(&mut self, sids: &[u8]) {
        sids.iter().for_each(|sid| self.kill(*sid));
    }

    /// Sends SIGTERM to a member, and returns its exit code.
    ///
    /// # Panics
    /// If it does not run, or does not stop.
    pub fn stop(&mut self, sid: u8) -> Option<i32> {
        self.take_process(sid).stop()
    }

    /// Suspends the process of a member (SIGSTOP).
    pub fn pause(&mut self, sid: u8) {
        self.process(sid).pause();
        self.member_mut(sid).is_paused = true;
    }

    /// Lets the process of a paused member continue (SIGCONT).
    pub fn resume(&mut self, sid: u8) {
        self.process(sid).resume();
        self.member_mut(sid).is_paused = false;
    }

    /// A running member's process.
    ///
    /// # Panics
    /// If it does not run.
    #[must_use]
    pub fn process(&self, sid: u8) -> &ServerProcess {
        let process = self.member(sid).process.as_ref();
        process.unwrap_or_else(|| panic!("member {sid} does not run"))
    }

    /// Waits until the process of a member has ended by itself, and returns its exit code.
    ///
    /// # Panics
    /// If it does not end.
    pub fn wait_for_exit(&mut self, sid: u8, within: Duration) -> Option<i32> {
        let (mut process, what) = (self.take_process(sid), format!("member {sid} ends"));
        wait_until(&what, within, || process.exit_status().is_some());
        process.exit_status()?.code()
    }

    /// The line `server.N` of a member in this role, for a reconfig. Afterwards the test expects
    /// the member in that role.
    pub fn reconfig_line(&mut self, sid: u8, role: PeerType) -> String {
        self.member_mut(sid).role = role;
        let host = self.subnet.member_ip(sid).to_string();
        server_line(&self.subnet, sid, &host, role, true)
    }

    /// Gives a stopped member another address under the same name.
    ///
    /// # Panics
    /// If the member runs, or members have no names.
    pub fn change_address(&mut self, sid: u8) {
        assert!(self.member(sid).process.is_none(), "member {sid} runs");
        let names = self.names.as_mut().expect("members have names");
        names.set_address(sid, self.subnet.moved_member_ip(sid));
    }

    /// Replaces a stopped member by a server of another kind, with the same data.
    ///
    /// # Panics
    /// If the member runs.
    pub fn set_server_kind(&mut self, sid: u8, kind: ServerKind) {
        let member = self.member_mut(sid);
        assert!(member.process.is_none(), "member {sid} runs");
        member.kind = kind;
    }

    /// Changes the settings with which a member starts next.
    pub fn configure(&mut self, sid: u8, change: impl FnOnce(ServerSettings) -> ServerSettings) {
        let settings = &mut self.member_mut(sid).settings;
        *settings = change(settings.clone());
    }

    /// Deletes all data of a stopped member, except for its number.
    ///
    /// # Panics
    /// If the member runs.
    pub fn wipe_data(&mut self, sid: u8) {
        fs::remove_dir_all(self.stopped_member_data_dir(sid)).expect("the directory is ours");
    }

    /// Copies a stopped member's data into a directory.
    ///
    /// # Panics
    /// If the member runs.
    pub fn back_up_data(&self, sid: u8, to: &Path) {
        copy_files(&self.stopped_member_data_dir(sid), to);
    }

    /// Replaces the data of a stopped member by a copy that was [saved](Self::back_up_data).
    ///
    /// # Panics
    /// If the member runs.
    pub fn replace_data(&mut self, sid: u8, from: &Path) {
        self.wipe_data(sid);
        copy_files(from, &self.stopped_member_data_dir(sid));
    }

    fn stopped_member_data_dir(&self, sid: u8) -> PathBuf {
        let member = self.member(sid);
        assert!(member.process.is_none(), "member {sid} runs");
        version_directory(&member.settings.data_dir)
    }

    /// The answer of a member to `srvr`, if it serves.
    #[must_use]
    pub fn status(&self, sid: u8) -> Option<SrvrStatus> {
        let process = self.member(sid).process.as_ref()?;
        SrvrStatus::parse(&process.send_word_within("srvr", ANSWER_TIMEOUT).ok()?)
    }

    /// The answer of a member to `mntr`.
    ///
    /// # Panics
    /// If it does not answer.
    #[must_use]
    pub fn mntr_stats(&self, sid: u8) -> MntrStats {
        let answer = self.process(sid).send_word("mntr");
        MntrStats::parse(&answer.unwrap_or_else(|error| panic!("mntr of member {sid}: {error}")))
    }

    /// Resumes the session of `client` at a member, after the member has applied every transaction
    /// that the client has seen. Before that, the member would refuse the client.
    ///
    /// # Panics
    /// If the member does not catch up within the session timeout, or does not resume the session.
    #[must_use]
    pub fn move_session(&self, client: &RawClient, sid: u8) -> RawClient {
        let session = client.session();
        let timeout = Duration::from_millis(session.timeout_ms.unsigned_abs().into());
        let has_caught_up = || {
            self.status(sid)
                .is_some_and(|status| status.zxid >= client.last_zxid_seen())
        };
        wait_until(&format!("member {sid} catches up"), timeout, has_caught_up);
        let moved = RawClient::open_or_resume(Some(client), self.address(sid), timeout, timeout)
            .unwrap_or_else(|error| panic!("member {sid} refused the session: {error}"));
        assert_eq!(moved.session().session_id, session.session_id, "at {sid}");
        moved
    }

    /// Waits until exactly one of `sids` leads, and the others follow or observe it. Returns the
    /// leader.
    ///
    /// The servers from which the others learn must also count them. A learner that was dropped
    /// while its link was blocked continues to serve until it notices that.
    ///
    /// # Panics
    /// If this does not happen in time.
    pub fn wait_until_serving(&mut self, sids: &[u8], within: Duration) -> u8 {
        let began = Instant::now();
        loop {
            let seen: Vec<_> = sids.iter().map(|sid| (*sid, self.status(*sid))).collect();
            if let Some(leader) = self.leader_among(&seen)
                && sids
                    .iter()
                    .map(|sid| self.count_synced_learners(*sid))
                    .sum::<usize>()
                    >= sids.len() - 1
            {
                return leader;
            }
            self.assert_running(sids);
            assert!(
                began.elapsed() < within,
                "no ensemble within {within:?}: {seen:?}{}",
                self.log_tails(sids)
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The number of synchronized learners of a member; 0 if it does not answer.
    fn count_synced_learners(&self, sid: u8) -> usize {
        let answer = self.process(sid).send_word_within("mntr", ANSWER_TIMEOUT);
        let stats = answer.map(|answer| MntrStats::parse(&answer));
        let count = |stats: MntrStats| {
            let keys = ["synced_followers", "synced_observers"];
            let counts = keys.map(|key| stats.text(key)?.parse::<usize>().ok());
            counts.into_iter().flatten().sum()
        };
        stats.map_or(0, count)
    }

    /// Waits until all members serve. Returns the leader.
    ///
    /// # Panics
    /// If they do not serve in time.
    pub fn wait_until_all_serve(&mut self, within: Duration) -> u8 {
        self.wait_until_serving(&self.sids(), within)
    }

    /// Makes one of three participants the leader, by an election in which only that participant
    /// has the newest transaction. `write` must make a transaction through the member at this
    /// address. All members must run before, and run afterwards.
    ///
    /// # Panics
    /// If the member does not lead.
    pub fn force_leader(&mut self, sid: u8, within: Duration, write: impl FnOnce(SocketAddr)) {
        if self.wait_until_all_serve(within) == sid {
            return;
        }
        let is_voter = |other: &u8| self.member(*other).role == PeerType::Participant;
        let voters: Vec<_> = self.other_sids(sid).into_iter().filter(is_voter).collect();
        let [behind, even] = voters[..] else {
            panic!("three members vote, not {}", voters.len() + 1)
        };
        self.kill(behind);
        self.wait_until_serving(&[sid, even], within);
        write(self.address(sid));
        self.kill(even);
        self.spawn(behind);
        assert_eq!(self.wait_until_serving(&[sid, behind], within), sid);
        self.spawn(even);
        assert_eq!(self.wait_until_all_serve(within), sid);
    }

    fn leader_among(&self, seen: &[(u8, Option<SrvrStatus>)]) -> Option<u8> {
        let mut leader = None;
        for (sid, status) in seen {
            match ((*status)?.mode, self.member(*sid).role) {
                (ServerMode::Leader, PeerType::Participant) if leader.is_none() => {
                    leader = Some(*sid)
                }
                (ServerMode::Standalone, _) if self.is_standalone => leader = Some(*sid),
                (ServerMode::Follower, PeerType::Participant)
                | (ServerMode::Observer, PeerType::Observer) => {}
                _ => return None,
            }
        }
        leader
    }

    fn assert_running(&mut self, sids: &[u8]) {
        for &sid in sids {
            let member = self.member_mut(sid);
            let ended = member.process.as_mut().map(ServerProcess::exit_status);
            assert_eq!(
                ended,
                Some(None),
                "member {sid}, a server of {:?}, does not run: {}",
                self.server_kind(sid),
                self.log_tails(&[sid])
            );
        }
    }

    /// The last lines that members have printed.
    #[must_use]
    pub fn log_tails(&self, sids: &[u8]) -> String {
        let of = |sid: &u8| {
            let output = self.output(*sid);
            let is_asked = |line: &&str| {
                ["four-letter word", " command from "]
                    .iter()
                    .any(|text| line.contains(text))
            };
            let lines: Vec<_> = output.lines().filter(|line| !is_asked(line)).collect();
            let last = lines
                .get(lines.len().saturating_sub(60)..)
                .unwrap_or_default();
            format!(
                "\n--- member {sid}, {:?}\n{}",
                self.server_kind(*sid),
                last.join("\n")
            )
        };
        sids.iter().map(of).collect()
    }

    /// The lines in which our servers have logged how many clients they disconnected, and why.
    #[must_use]
    pub fn logged_disconnects(&self) -> String {
        let mut disconnects = String::new();
        for sid in self.sids() {
            for line in self.output(sid).lines() {
                if line.contains("disconnecting clients") {
                    disconnects += &format!("member {sid}: {line}\n");
                }
            }
        }
        disconnects
    }

    fn take_process(&mut self, sid: u8) -> ServerProcess {
        let member = self.member_mut(sid);
        member.is_paused = false;
        let process = member.process.take();
        process.unwrap_or_else(|| panic!("member {sid} does not run"))
    }

    fn member(&self, sid: u8) -> &MemberProcess {
        self.members
            .get(&sid)
            .unwrap_or_else(|| panic!("there is no member {sid}"))
    }

    fn member_mut(&mut self, sid: u8) -> &mut MemberProcess {
        self.members
            .get_mut(&sid)
            .unwrap_or_else(|| panic!("there is no member {sid}"))
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!(
                "the members' directories stay in {}",
                self.directory.path().display()
            );
            self.directory.disable_cleanup(true);
        }
    }
}

fn server_settings(
    settings: &EnsembleSettings,
    data_dir: &Path,
    role: PeerType,
    servers: Vec<String>,
) -> ServerSettings {
    let mut server = ServerSettings::new(data_dir);
    for (key, value) in &settings.lines {
        server = server.set(key, value);
    }
    if role == PeerType::Observer {
        server = server.set("peerType", "observer");
    }
    if !settings.is_standalone {
        server.lines.extend(servers);
    }
    if let Some(java_options) = &settings.benchmark_java_options {
        server.java_options.clone_from(java_options);
        server.properties.clear();
    }
    server.properties.extend(settings.properties.clone());
    server
}

/// The lines `server.N` of one member.
fn server_lines(settings: &EnsembleSettings, subnet: &Subnet, sids: &[u8], own: u8) -> Vec<String> {
    let is_known =
        |sid: &u8| *sid == own || settings.first_joiner_sid.is_none_or(|first| *sid < first);
    let members = sids.iter().zip(&settings.members);
    let known = members.filter(|(sid, _)| is_known(sid));
    let lines = known.map(|(&sid, &(_, role))| {
        let host = match settings.addressing {
            PeerAddressing::FaultyLinks if sid != own => subnet.relay_ip(own, sid).to_string(),
            PeerAddressing::HostsFile => names::host_name(sid),
            PeerAddressing::Direct | PeerAddressing::FaultyLinks => {
                subnet.member_ip(sid).to_string()
            }
        };
        server_line(subnet, sid, &host, role, settings.reconfigurable)
    });
    lines.collect()
}

/// The line of a member that others find at `host`.
fn server_line(
    subnet: &Subnet,
    sid: u8,
    host: &str,
    role: PeerType,
    with_client_port: bool,
) -> String {
    let [quorum, election] = [PeerPort::Quorum, PeerPort::Election].map(PeerPort::number);
    let role = match role {
        PeerType::Participant => "participant",
        PeerType::Observer => "observer",
    };
    let client = if with_client_port {
        format!(";{}", subnet.client_address(sid))
    } else {
        String::new()
    };
    format!("server.{sid}={host}:{quorum}:{election}:{role}{client}")
}

/// The directory of a member's logs and snapshots.
#[must_use]
pub(crate) fn version_directory(data_dir: &Path) -> PathBuf {
    data_dir.join("version-2")
}

/// Removes the epoch files from the data of a member, so that a server can run alone on the data.
///
/// # Panics
/// If there are no epoch files.
pub fn remove_epoch_files(data_dir: &Path) {
    for name in ["acceptedEpoch", "currentEpoch"] {
        let file = version_directory(data_dir).join(name);
        fs::remove_file(file).expect("a member has epoch files");
    }
}

/// Copies the files of a directory into another one, and creates that if necessary.
pub(crate) fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the directory is ours");
    for entry in fs::read_dir(from).expect("the member has data") {
        let entry = entry.expect("the directory can be listed");
        if entry.path().is_file() {
            fs::copy(entry.path(), to.join(entry.file_name())).expect("the directory is ours");
        }
    }
}
