//! Steps that many suites share.

use std::fmt::Debug;
use std::io::{BufRead, BufReader, Lines, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use zk_proto::CreateMode;
use zk_tests::{
    Ensemble, RawClient, SUPER_DIGEST, ServerKind, ServerSettings, TreeDump, check_files, create,
    python_interpreter, script_path,
};

pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(30);
/// The `syncLimit` of a test that waits for it.
pub(crate) const SHORT_SYNC_LIMIT: Duration = Duration::from_secs(2);

#[track_caller]
pub(crate) fn connect(address: SocketAddr) -> RawClient {
    RawClient::connect(address, SESSION_TIMEOUT).unwrap()
}

#[track_caller]
pub(crate) fn create_persistent(client: &mut RawClient, path: &str, data: Option<&[u8]>) {
    let request = create(path, data, CreateMode::Persistent);
    client.call_ok(request).unwrap();
}

/// Polls `read` until it returns `expected`. Fails with the last value after [`WAIT_MAX`].
#[track_caller]
pub(crate) fn wait_for_value<T: PartialEq + Debug>(what: &str, expected: &T, read: impl Fn() -> T) {
    let (began, mut seen) = (Instant::now(), read());
    while seen != *expected && began.elapsed() < WAIT_MAX {
        std::thread::sleep(Duration::from_millis(20));
        seen = read();
    }
    assert_eq!(seen, *expected, "{what}");
}

/// The settings of the golden data: a super user exists, and empty containers stay.
pub(crate) fn golden_settings(data_dir: &Path) -> ServerSettings {
    let super_user = "zookeeper.DigestAuthenticationProvider.superDigest";
    ServerSettings::new(data_dir)
        .with_system_property(super_user, SUPER_DIGEST)
        .with_system_property("znode.container.checkIntervalMs", "100000000")
}

/// Stops all members. Servers of both kinds must then read `tree` from the files of each.
pub(crate) fn stop_and_check_files(ensemble: &mut Ensemble, tree: &TreeDump) {
    for sid in ensemble.sids() {
        ensemble.stop(sid);
    }
    check_files(ensemble, tree, &[ServerKind::Ours, ServerKind::Apache]);
}

/// Whether a log file of a member contains this path.
pub(crate) fn txn_log_contains(ensemble: &Ensemble, sid: u8, path: &[u8]) -> bool {
    let directory = ensemble.data_dir(sid).join("version-2");
    let logs = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let logs = logs.filter(|path| path.to_string_lossy().contains("/log."));
    logs.map(|log| std::fs::read(log).unwrap())
        .any(|log| log.windows(path.len()).any(|bytes| bytes == path))
}

pub(crate) fn unhex(text: &str) -> Bytes {
    let digits = text.as_bytes().chunks(2);
    let bytes = digits.map(|pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap());
    bytes.collect()
}

/// The command for a Python program of the directory `scripts`.
pub(crate) fn python_command(script: &str, servers: &str) -> Command {
    let mut command = Command::new(python_interpreter());
    command.arg(script_path(script)).arg(servers);
    command
}

/// Starts a command with a pipe as its input. Also returns the lines of its output.
pub(crate) fn spawn_piped(command: &mut Command) -> (Child, Lines<BufReader<ChildStdout>>) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    (child, lines)
}

/// Writes the whole input of a command, and closes the pipe.
pub(crate) fn send_input(child: &mut Child, input: &str) {
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(input.as_bytes()).unwrap();
}

/// Runs a command that must succeed. Returns its output and its errors.
pub(crate) fn run_command(command: &mut Command, input: &str) -> (String, String) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    // The input fits into the pipe, so unread output cannot block this write.
    send_input(&mut child, input);
    let output = child.wait_with_output().unwrap();
    let (status, printed) = (output.status, String::from_utf8(output.stdout).unwrap());
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(status.success(), "{command:?}: {status}: {printed}{errors}");
    (printed, errors)
}
