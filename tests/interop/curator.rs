//! Apache Curator works with our server as with Apache's, and its mutex and ours exclude each
//! other. A path has one holder at a time, in the order in which the znodes were created.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use zk_client::Client;
use zk_recipes::Mutex;
use zk_tests::{
    APACHE_CLASS_PATH, Ensemble, EnsembleSettings, GuidePage, ServerKind, ServerProcess,
    ServerSettings, compile_java, java_command, other_jars_directory, script_path,
};

use super::protection::{Deployment, Protection};
use crate::common::{run_command, send_input, spawn_piped};

const LOCK_ROUNDS: usize = 40;
const TOUR_OUTPUT: &str = "first true\nagain true\nsecond false\nstill held true 1\n\
    then second true\nleads true\nleader first false\nnext true second\n";

#[test]
fn curator_tours_either_server() {
    let curator = CuratorProgram::compile("CuratorTour");
    for (kind, protection) in [
        (ServerKind::Apache, Protection::None),
        (ServerKind::Ours, Protection::None),
        (ServerKind::Ours, Protection::TlsAndSasl),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let deployment = Deployment::new(directory.path(), protection).without_pings();
        let server = ServerProcess::start(kind, &deployment.settings);
        let mut tour = curator.command(deployment.address(&server), &["tour"]);
        tour.env("JDK_JAVA_OPTIONS", &deployment.java_flags);
        let (printed, errors) = run_command(&mut tour, "");
        assert_eq!(printed, TOUR_OUTPUT, "{kind:?}, {protection:?}: {errors}");
    }
}

/// Curator parses `/zookeeper/config` by default.
#[test]
fn curator_tours_the_ensemble_of_the_guide_with_its_settings_for_java() {
    let curator = CuratorProgram::compile("CuratorTour");
    let mut ensemble = Ensemble::start_secured(&EnsembleSettings::new(&[ServerKind::Ours; 3]));
    GuidePage::read("docs/operators/tls-and-sasl.md").follow("Connect from Java", &mut ensemble);
    let classes = curator.classes.path().display();
    let logger = "/usr/share/java/slf4j-api.jar:/usr/share/java/slf4j-simple.jar";
    let jars = other_jars_directory().map_or(APACHE_CLASS_PATH.into(), |dir| format!("{dir}/*"));
    let server = format!("{}:2281", ensemble.address(1).ip());
    let mut tour = java_command(&format!("{classes}:{logger}:{jars}"));
    tour.args(["@java.options", "CuratorTour", &server, "tour"]);
    let (printed, log) = run_command(tour.current_dir(ensemble.directory()), "");
    assert_eq!(printed, TOUR_OUTPUT, "{log}");
    assert!(log.contains("New config event received"), "{log}");
    assert!(!log.contains(" ERROR "), "{log}");
}

#[test]
fn curators_mutex_and_ours_exclude_each_other() {
    let curator = CuratorProgram::compile("CuratorTour");
    let directory = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(ServerKind::Ours, &ServerSettings::new(directory.path()));
    let address = server.address();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime.block_on(async {
        let client = Client::connect(address.to_string()).await.unwrap();
        client.create("/mixed-counter", "").await.unwrap();
        client
    });
    let mut command = curator.command(address, &["hold", "/mixed", &LOCK_ROUNDS.to_string()]);
    let (mut java, mut lines) = spawn_piped(&mut command);
    assert_eq!(lines.next().unwrap().unwrap(), "ready");
    // Both libraries begin now.
    send_input(&mut java, "go\n");
    let mut held = runtime.block_on(async {
        let mutex = Mutex::new(&client, "/mixed");
        let mut held = Vec::new();
        for _ in 0..LOCK_ROUNDS {
            let guard = mutex.lock().await.unwrap();
            let token = guard.token().get();
            let before = client.get("/mixed-counter").await.unwrap().stat.version;
            let after = client.set("/mixed-counter", token.to_string());
            held.push((before, after.await.unwrap().version, token, "ours"));
            guard.release().await.unwrap();
        }
        let report = client.close(Duration::from_secs(10)).await;
        assert!(report.session_closed, "{report:?}");
        held
    });
    let rest: Vec<_> = lines.map(Result::unwrap).collect();
    assert!(java.wait().unwrap().success());
    for line in rest {
        let numbers: Vec<i64> = line.split(' ').map(|word| word.parse().unwrap()).collect();
        let [token, before, after] = numbers.try_into().unwrap();
        let version = |number: i64| i32::try_from(number).unwrap();
        held.push((version(before), version(after), token, "Curator's"));
    }
    assert_eq!(held.len(), 2 * LOCK_ROUNDS);
    held.sort_unstable();
    for (round, (before, after, ..)) in held.iter().enumerate() {
        let round = i32::try_from(round).unwrap();
        assert_eq!(
            (*before, *after),
            (round, round + 1),
            "two clients hold the lock at once: {held:?}"
        );
    }
    assert!(
        held.is_sorted_by_key(|(_, _, token, _)| *token),
        "the lock passes in the order of creation: {held:?}"
    );
}

/// A compiled program of `scripts` that uses Curator.
pub(crate) struct CuratorProgram {
    program: &'static str,
    classes: TempDir,
}

impl CuratorProgram {
    pub(crate) fn compile(program: &'static str) -> Self {
        let classes = compile_java(&script_path(&format!("{program}.java")), APACHE_CLASS_PATH);
        Self { program, classes }
    }

    pub(crate) fn command(&self, address: SocketAddr, words: &[&str]) -> Command {
        let mut command = self.command_without_arguments();
        command.arg(address.to_string()).args(words);
        command
    }

    pub(crate) fn command_without_arguments(&self) -> Command {
        let classes = self.classes.path().display();
        let mut command = java_command(&format!("{classes}:{APACHE_CLASS_PATH}"));
        command.arg(self.program);
        command
    }
}
