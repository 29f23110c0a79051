//! Tests of the binary: its output, how it stops, and its exit codes.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::tempdir;
use zk_client::ClientLogin;
use zk_proto::{ErrorCode, Request, SessionId};
use zk_server::FULL_VERSION;
use zk_testkit::ReservedPort;
use zk_testkit::raw::get_data;

use crate::common::secured::golden;
use crate::common::{
    WAIT_MAX, assert_contains, connect_request, create_request, open_connection, open_session,
    reply_code, resume_request, send_four_letter_word, try_handshake, try_send, wait_until,
};

/// The binary, without settings from the environment.
fn server_command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_zk-server"));
    command.env_remove("RUST_LOG").env_remove("JVMFLAGS");
    command.env_remove("ZK_LOG_FORMAT");
    command
}

/// Runs the binary until it ends.
fn run_to_exit(arguments: &[&str]) -> Output {
    server_command().args(arguments).output().unwrap()
}

fn to_text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// The binary with these arguments for `ulimit`.
fn server_command_with_ulimit(limit: &str) -> Command {
    let mut shell = Command::new("sh");
    let limited = format!("ulimit {limit}; exec \"$0\" \"$@\"");
    shell.args(["-c", &limited, env!("CARGO_BIN_EXE_zk-server")]);
    shell
}

/// A pipe whose reading end is closed.
fn broken_pipe() -> Stdio {
    let (_, writer) = std::io::pipe().unwrap();
    writer.into()
}

/// Starts a development server on a free port. Returns its address and the lines of its greeting.
fn start_dev_server(data: &Path) -> (Child, SocketAddr, Vec<String>) {
    let (child, addresses, greeting) = start_dev_servers(data, Some("1"));
    let address = *addresses.first().unwrap();
    (child, address, greeting)
}

/// Starts a number of development servers. `None` means the default number.
fn start_dev_servers(data: &Path, servers: Option<&str>) -> (Child, Vec<SocketAddr>, Vec<String>) {
    let servers = servers.map(|servers| ["--servers", servers]);
    // The server must continue to run although nobody reads its log.
    let mut child = server_command()
        .args(["dev", "--port", "0", "--data"])
        .arg(data)
        .args(servers.into_iter().flatten())
        .stdout(Stdio::piped())
        .stderr(broken_pipe())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let greeting: Vec<_> = lines.take(5).map(Result::unwrap).collect();
    let first = greeting.first().unwrap();
    let words = first.split([' ', ',']);
    let addresses: Vec<_> = words.filter_map(|word| word.parse().ok()).collect();
    assert!(!addresses.is_empty(), "the first line has the addresses");
    (child, addresses, greeting)
}

/// Starts a server on a free port. Its configuration file contains the data directory and these
/// lines. Returns its address and the path of its log.
pub(crate) fn start_foreground(dir: &Path, lines: &str) -> (Child, SocketAddr, PathBuf) {
    start_foreground_with(server_command(), dir, lines)
}

fn start_foreground_with(
    mut command: Command,
    dir: &Path,
    lines: &str,
) -> (Child, SocketAddr, PathBuf) {
    let config = write_config(dir, &dir.join("data"), lines);
    let log = dir.join("log");
    let child = command
        .args(["start-foreground", &config])
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    (child, wait_for_logged_address(&log), log)
}

/// Writes `zoo.cfg` into `dir`, for a server on a free port. Returns the path of the file.
fn write_config(dir: &Path, data: &Path, lines: &str) -> String {
    let config = dir.join("zoo.cfg");
    let text = format!("dataDir={}\nclientPort=0\n{lines}", data.display());
    std::fs::write(&config, text).unwrap();
    config.to_str().unwrap().to_owned()
}

#[cfg(target_os = "linux")]
#[test]
fn systemd_gets_each_state_and_the_pings_of_its_watchdog_at_either_kind_of_socket() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let dir = tempdir().unwrap();
    let name = dir.path().join("notify").display().to_string();
    for (variable, address) in [
        (name.clone(), SocketAddr::from_pathname(&name)),
        (format!("@{name}"), SocketAddr::from_abstract_name(&name)),
    ] {
        let manager = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        manager.set_read_timeout(Some(WAIT_MAX)).unwrap();
        let wait_for = |state: &str| {
            let mut message = [0; 64];
            while !message.starts_with(state.as_bytes()) {
                manager.recv(&mut message).unwrap();
            }
        };
        let mut command = server_command();
        command.env("NOTIFY_SOCKET", variable);
        command.env("WATCHDOG_USEC", "400000");
        let (mut child, ..) = start_foreground_with(command, dir.path(), "");
        for state in ["READY=1", "WATCHDOG=1", "WATCHDOG=1"] {
            wait_for(state);
        }
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        wait_for("STOPPING=1");
        assert!(child.wait().unwrap().success());
    }
}

#[tokio::test]
async fn a_manager_that_reads_no_notifications_stops_neither_the_server_nor_its_end() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("notify");
    let _manager = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    let mut command = server_command();
    command
        .env("NOTIFY_SOCKET", path)
        .env("WATCHDOG_USEC", "2000");
    let (mut child, address, log) = start_foreground_with(command, dir.path(), "");
    wait_for_log_line(&log, "cannot send a notification");
    assert_contains(&send_four_letter_word(address, "srvr").await, "Mode:");
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    assert!(child.wait().unwrap().success());
}

/// This can happen in a container whose log driver stops reading for a while.
/// Starts a server whose log is a pipe, and reads the log only until the server serves.
fn start_with_unread_log(
    dir: &Path,
    lines: &str,
    filter: &str,
) -> (Child, SocketAddr, impl BufRead + use<>) {
    let config = write_config(dir, &dir.join("data"), lines);
    let mut child = server_command()
        .args(["start-foreground", &config, "--log", filter])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = BufReader::new(child.stderr.take().unwrap());
    let serving = read_line_with(&mut log, "serving address=");
    let port = serving.rsplit_once(':').unwrap().1;
    let address = SocketAddr::from(([127, 0, 0, 1], port.parse().unwrap()));
    (child, address, log)
}

fn read_line_with(log: &mut impl BufRead, part: &str) -> String {
    let found = log
        .lines()
        .map(Result::unwrap)
        .find(|line| line.contains(part));
    found.unwrap_or_else(|| panic!("no {part:?}"))
}

#[tokio::test]
async fn a_server_uses_the_configured_number_of_threads() {
    for threads in ["1", "4"] {
        let dir = tempdir().unwrap();
        let mut command = server_command();
        command.env("ZK_THREADS", threads);
        let (child, address, log) = start_foreground_with(command, dir.path(), "");
        wait_for_log_line(&log, &format!("started the runtime threads={threads}\n"));
        let mut client = open_session(address).await;
        client.call_ok(create_request("/a", b"")).await.unwrap();
        assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
    }
    let refused = run_to_exit(&["dev", "--threads", "0"]);
    assert_contains(&to_text(&refused.stderr), "0 is not in 1..=1024");
}

#[tokio::test]
async fn connections_on_all_threads_get_replies_and_end_with_the_server() {
    let dir = tempdir().unwrap();
    let mut command = server_command();
    command.env("ZK_THREADS", "3");
    let (child, address, _log) = start_foreground_with(command, dir.path(), "maxClientCnxns=0\n");
    // The first 128 connections share the thread of the loop.
    let mut clients = futures::future::join_all((0..150).map(|_| open_session(address))).await;
    for (index, client) in clients.iter_mut().enumerate() {
        let request = create_request(&format!("/{index}"), b"");
        client.call_ok(request).await.unwrap();
    }
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
}

#[tokio::test]
async fn a_server_stops_although_nobody_reads_its_audit_log() {
    let dir = tempdir().unwrap();
    let (child, address, _log) = start_with_unread_log(dir.path(), "audit.enable=true", "info");
    let mut client = open_session(address).await;
    // These lines do not all fit into the pipe and the queue.
    for number in 0..20 {
        let request = create_request(&format!("/{number:060000}"), b"");
        client.call_ok(request).await.unwrap();
    }
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
}

#[tokio::test]
#[ignore = "long: cargo xtask test slow"]
async fn a_server_serves_while_nobody_reads_its_log_and_reports_dropped_lines() {
    let dir = tempdir().unwrap();
    let (mut child, address, mut log) =
        start_with_unread_log(dir.path(), "maxClientCnxns=0", "debug");
    // The server logs a line for each connection. Nobody reads these lines, and they do not all fit
    // into the pipe and the queue.
    for number in 0..12_000 {
        let socket = std::net::TcpStream::connect(address).unwrap();
        // A reset frees the port at once, so the other tests still find ports.
        let socket = socket2::Socket::from(socket);
        socket.set_linger(Some(Duration::ZERO)).unwrap();
        if number % 500 == 0 {
            // The server catches up, so its backlog does not overflow.
            send_four_letter_word(address, "srvr").await;
        }
    }
    let mut client = open_session(address).await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    read_line_with(&mut log, "log lines were dropped");
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    read_line_with(&mut log, " stopped");
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

/// The address in the log of a server.
fn wait_for_logged_address(log: &Path) -> SocketAddr {
    let line = wait_for_log_line(log, "serving address=");
    let port = line.trim_end().rsplit_once(':').unwrap().1;
    SocketAddr::from(([127, 0, 0, 1], port.parse().unwrap()))
}

/// Waits for a line that contains `part`, and returns the first such line of the log.
fn wait_for_log_line(log: &Path, part: &str) -> String {
    let started = Instant::now();
    loop {
        let text = std::fs::read_to_string(log).unwrap();
        let mut whole = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        if let Some(line) = whole.find(|line| line.contains(part)) {
            return line.to_owned();
        }
        assert!(started.elapsed() < WAIT_MAX, "no {part:?}: {text}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) fn stop_with_signal(mut child: Child, signal: Signal) -> Option<i32> {
    let pid = Pid::from_child(&child);
    kill_process(pid, signal).unwrap();
    child.wait().unwrap().code()
}

#[tokio::test]
async fn a_development_server_keeps_its_data_after_a_restart() {
    let dir = tempdir().unwrap();
    for (signal, path) in [(Signal::TERM, "/a"), (Signal::INT, "/b")] {
        let (child, address, greeting) = start_dev_server(dir.path());
        let pasted = greeting
            .iter()
            .filter(|line| line.contains(&address.to_string()));
        assert_eq!(pasted.count(), 4, "{greeting:?}");
        let mut client = open_session(address).await;
        client.call_ok(create_request(path, b"")).await.unwrap();
        client.call_ok(get_data("/a")).await.unwrap();
        assert_eq!(stop_with_signal(child, signal), Some(0));
        client.wait_for_close().await.unwrap();
    }
}

#[test]
fn a_development_server_warns_about_data_that_it_does_not_serve() {
    let dir = tempdir().unwrap();
    for directory in ["version-2", "1/version-2"] {
        std::fs::create_dir_all(dir.path().join(directory)).unwrap();
    }
    let log = dir.path().join("log");
    let child = server_command()
        .args(["dev", "--port", "0", "--data"])
        .arg(dir.path())
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    wait_for_log_line(&log, "also contains the data of an ensemble");
    stop_with_signal(child, Signal::KILL);
}

#[test]
fn a_development_ensemble_prints_only_a_summary_with_a_fixed_port_of_the_console() {
    let dir = tempdir().unwrap();
    // The system assigns no port in this range, and no other test uses these.
    let mut child = server_command()
        .args(["dev", "--port", "12181", "--data"])
        .arg(dir.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let console = lines.nth(5).unwrap().unwrap();
    child.kill().unwrap();
    assert_eq!(console, "Web console: http://127.0.0.1:18080/");
    assert_eq!(to_text(&child.wait_with_output().unwrap().stderr), "");
}

#[tokio::test]
async fn a_development_ensemble_keeps_its_data_after_a_restart() {
    let dir = tempdir().unwrap();
    for (path, seen) in [("/a", vec!["/a"]), ("/b", vec!["/a", "/b"])] {
        let (child, addresses, greeting) = start_dev_servers(dir.path(), None);
        assert!(greeting[0].contains("3 servers"), "{greeting:?}");
        assert_eq!(addresses.len(), 3);
        let mut writer = open_session(addresses[0]).await;
        writer.call_ok(create_request(path, b"")).await.unwrap();
        for &address in &addresses {
            let mut reader = open_session(address).await;
            let request = Request::Sync { path: "/".into() };
            reader.call_ok(request).await.unwrap();
            for path in &seen {
                reader.call_ok(get_data(path)).await.unwrap();
            }
        }
        assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
    }
    assert!(dir.path().join("3").join("version-2").is_dir());
}

#[tokio::test]
async fn an_acknowledged_write_survives_a_kill() {
    let dir = tempdir().unwrap();
    let (child, address, _) = start_dev_server(dir.path());
    let mut client = open_session(address).await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    assert_eq!(stop_with_signal(child, Signal::KILL), None);
    let (child, address, _) = start_dev_server(dir.path());
    let mut client = open_session(address).await;
    client.call_ok(get_data("/a")).await.unwrap();
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
}

/// Apache's server does not lock its data directory. So a running one is recognized only by its
/// port, and it may be about to write to the allocated end of its log.
#[tokio::test]
async fn a_server_whose_port_is_taken_does_not_change_the_data() {
    let dir = tempdir().unwrap();
    let (child, address, _) = start_foreground(dir.path(), "");
    let mut client = open_session(address).await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    stop_with_signal(child, Signal::KILL);
    let log = dir.path().join("data/version-2/log.1");
    let before = std::fs::read(&log).unwrap();
    assert_eq!(before.last(), Some(&0), "the log ends with zeros");

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = format!("clientPort={}", taken.local_addr().unwrap().port());
    let config = dir.path().join("zoo.cfg");
    let config = config.to_str().unwrap();
    let address = "clientPortAddress=127.0.0.1";
    let output = run_to_exit(&["start-foreground", config, "--set", &port, "--set", address]);
    let errors = to_text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{errors}");
    assert_contains(&errors, "cannot listen on");
    let is_unchanged = std::fs::read(&log).unwrap() == before;
    assert!(is_unchanged, "the log was changed");
}

/// A process can continue to write to a deleted file, but after a restart its data is lost.
#[tokio::test]
async fn a_server_stops_with_a_reason_if_its_data_is_deleted_or_moved() {
    type CorruptionFn = fn(&Path) -> std::io::Result<()>;
    let corruptions: [CorruptionFn; 3] = [
        |data| std::fs::remove_dir_all(data),
        |data| std::fs::rename(data, data.with_file_name("moved")),
        |data| {
            let moved = data.with_file_name("moved");
            std::fs::rename(data, &moved)?;
            let copied = Command::new("cp")
                .arg("-a")
                .arg(&moved)
                .arg(data)
                .status()?;
            assert!(copied.success());
            Ok(())
        },
    ];
    for corruption in corruptions {
        let dir = tempdir().unwrap();
        let (mut child, address, log) = start_foreground(dir.path(), "");
        let mut client = open_session(address).await;
        client.call_ok(create_request("/a", b"")).await.unwrap();
        corruption(&dir.path().join("data")).unwrap();
        client.send(&[create_request("/b", b"")]).await.unwrap();
        let reply = client.receive_frame().await.unwrap();
        assert_eq!(reply, None, "the write was acknowledged");
        assert_eq!(child.wait().unwrap().code(), Some(1));
        let reason = "the data directory was deleted, moved or replaced while the server ran";
        wait_for_log_line(&log, reason);
    }
}

#[tokio::test]
async fn a_server_keeps_serving_if_it_may_no_longer_read_its_directory() {
    let dir = tempdir().unwrap();
    let mut command = server_command();
    if rustix::process::geteuid().is_root() {
        command = Command::new("setpriv");
        command.args(["--bounding-set=-all", env!("CARGO_BIN_EXE_zk-server")]);
    }
    let (mut child, address, log) = start_foreground_with(command, dir.path(), "");
    let mut client = open_session(address).await;
    for (mode, path) in [(0, "/a"), (0o700, "/b")] {
        let permissions = std::fs::Permissions::from_mode(mode);
        std::fs::set_permissions(dir.path().join("data"), permissions).unwrap();
        client.call_ok(create_request(path, b"")).await.unwrap();
    }
    wait_for_log_line(&log, "cannot check the data files");
    child.kill().unwrap();
    child.wait().unwrap();
}

#[tokio::test]
async fn a_linked_backup_of_a_running_server_stays_unchanged_and_starts() {
    let [dir, backup] = [(); 2].map(|()| tempdir().unwrap());
    let lines = "snapCount=4\npreAllocSize=8\nautopurge.purgeInterval=1\nautopurge.retainTime=0";
    let (mut child, address, _) = start_foreground(dir.path(), "preAllocSize=8");
    let mut client = open_session(address).await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    let [files, links] = [&dir, &backup].map(|dir| dir.path().join("data/version-2"));
    std::fs::create_dir_all(&links).unwrap();
    for name in ["log.1", "flushed"] {
        std::fs::hard_link(files.join(name), links.join(name)).unwrap();
    }
    let [snapshot, archived] = [&files, &links].map(|dir| dir.join("snapshot.0"));
    std::fs::copy(&snapshot, &archived).unwrap();
    std::os::unix::fs::symlink(&archived, files.join("link")).unwrap();
    std::fs::rename(files.join("link"), &snapshot).unwrap();
    let read = || ["log.1", "snapshot.0"].map(|name| std::fs::read(links.join(name)).unwrap());
    let before = read();
    client.call_ok(create_request("/b", b"")).await.unwrap();

    // Each start purges.
    let has_file =
        |name| files.join(name).exists() || files.join(format!("removed.{name}")).exists();
    let deadline = Instant::now() + WAIT_MAX;
    while has_file("log.1") || has_file("snapshot.0") {
        assert!(Instant::now() < deadline, "nothing is purged");
        child.kill().unwrap();
        child.wait().unwrap();
        let address;
        (child, address, _) = start_foreground(dir.path(), lines);
        for _ in 0..20 {
            open_session(address).await;
        }
    }
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(read() == before, "the backup has changed");

    let (mut child, address, _) = start_foreground(backup.path(), "");
    let mut client = open_session(address).await;
    client.call_ok(get_data("/a")).await.unwrap();
    client.call_ok(create_request("/b", b"")).await.unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
}

#[tokio::test]
async fn the_deepest_tree_survives_snapshots_and_a_restart() {
    let dir = tempdir().unwrap();
    let deepest = "/a".repeat(1_000);
    let (mut child, address, _) = start_foreground(dir.path(), "snapCount=100\nforceSync=no");
    let mut client = open_session(address).await;
    for depth in 1..=1_000 {
        client
            .call_ok(create_request(&"/a".repeat(depth), b""))
            .await
            .unwrap();
    }
    // Refused writes count towards the next snapshot too.
    for _ in 0..200 {
        let deeper = create_request(&format!("{deepest}/a"), b"");
        assert_eq!(
            reply_code(&mut client, deeper).await,
            ErrorCode::BAD_ARGUMENTS
        );
    }
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    assert!(child.wait().unwrap().success());
    let (mut child, address, _) = start_foreground(dir.path(), "");
    open_session(address)
        .await
        .call_ok(get_data(&deepest))
        .await
        .unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
}

#[tokio::test]
async fn the_first_4096_bytes_of_mntr_have_apaches_classic_values() {
    let dir = tempdir().unwrap();
    let (mut child, address, _) = start_foreground(dir.path(), "4lw.commands.whitelist=mntr");
    let ours = send_four_letter_word(address, "mntr").await;
    child.kill().unwrap();
    child.wait().unwrap();
    let apaches = include_str!("../../tests/golden/fourletter/standalone/mntr.txt");
    let names = apaches.lines().map(|line| line.split_once('\t').unwrap().0);
    for name in names.take_while(|&name| name != "zk_proposal_count") {
        assert_contains(&ours[..4096], &format!("{name}\t"));
    }
}

#[tokio::test]
async fn a_server_stops_with_a_reason_at_the_file_size_limit() {
    let dir = tempdir().unwrap();
    let shell = server_command_with_ulimit("-f 586"); // blocks of 512 bytes
    let (mut child, address, log) = start_foreground_with(shell, dir.path(), "");
    let mut client = open_session(address).await;
    let mut acknowledged = 0;
    loop {
        let path = format!("/{acknowledged}");
        let node = create_request(&path, &[1; 20_000]);
        if !try_send(&mut client, &[node]).await || client.receive_frame().await.unwrap().is_none()
        {
            break;
        }
        acknowledged += 1;
    }
    assert!(acknowledged > 10, "{acknowledged} writes fit");
    assert_eq!(child.wait().unwrap().code(), Some(1));
    wait_for_log_line(&log, "File too large");
    let (child, address, _) = start_foreground(dir.path(), "");
    let mut client = open_session(address).await;
    let request = get_data(&format!("/{}", acknowledged - 1));
    client.call_ok(request).await.unwrap();
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
}

#[tokio::test]
async fn the_log_names_the_limit_that_a_create_with_a_long_path_exceeds() {
    let dir = tempdir().unwrap();
    let (child, address, log) = start_foreground(dir.path(), "");
    let mut client = open_session(address).await;
    let path = format!("/{}", "a".repeat(70_000));
    let request = create_request(&path, b"");
    let code = reply_code(&mut client, request).await;
    assert_eq!(code, ErrorCode::BAD_ARGUMENTS);
    let reason = "refusing a request that exceeds the limit length of a path";
    wait_for_log_line(&log, reason);
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
}

#[tokio::test]
async fn other_users_cannot_read_the_data() {
    let dir = tempdir().unwrap();
    let (child, address, _) = start_foreground(dir.path(), "");
    let mut client = open_session(address).await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let data = dir.path().join("data");
    assert_eq!((mode(&data), mode(&data.join("version-2"))), (0o700, 0o700));
    let files: Vec<_> = std::fs::read_dir(data.join("version-2")).unwrap().collect();
    assert!(files.len() >= 4, "{files:?}");
    for file in files {
        let path = file.unwrap().path();
        assert_eq!(mode(&path), 0o600, "{}", path.display());
    }
}

#[test]
fn each_kind_of_error_has_its_exit_code() {
    let dir = tempdir().unwrap();
    let (child, address, _) = start_dev_server(dir.path());
    let data = dir.path().to_str().unwrap();
    let port = address.port().to_string();
    let other = tempdir().unwrap();
    let other = other.path().to_str().unwrap();
    for (arguments, code, message) in [
        (&["start-foreground"][..], 2, "ZOO_CFG"),
        (
            &["start-foreground", "/does/not/exist"],
            2,
            "/does/not/exist",
        ),
        (&["dev", "--servers", "0"], 2, "0 is not in"),
        (&["dev", "--servers", "10"], 2, "10 is not in"),
        (&["dev", "--log", "=="], 2, "--log"),
        (&["dev", "--port", "65534"], 2, "65534"),
        (
            &["dev", "--port", "0", "--data", data],
            3,
            "another server uses this directory",
        ),
        (
            &["dev", "--port", &port, "--data", other],
            1,
            "cannot listen on",
        ),
    ] {
        let output = run_to_exit(arguments);
        let errors = to_text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {errors}");
        assert!(errors.contains(message), "{arguments:?}: {errors}");
    }
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
}

#[test]
fn a_second_development_server_suggests_another_directory_and_port() {
    let dir = tempdir().unwrap();
    let (child, address, _) = start_dev_server(dir.path());
    let data = dir.path().to_str().unwrap();
    let port = address.port().to_string();
    let other = tempdir().unwrap();
    let other = other.path().to_str().unwrap();
    for arguments in [
        ["--port", "0", "--data", data],
        ["--port", &port, "--data", other],
    ] {
        let output = run_to_exit(&[&["dev", "--servers", "1"], &arguments[..]].concat());
        let errors = to_text(&output.stderr);
        let last = errors.lines().last().unwrap();
        assert!(last.contains("such as --data "), "{errors}");
        assert!(last.contains(" --port "), "{errors}");
    }
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
}

#[test]
fn a_server_that_waits_for_a_port_can_be_stopped() {
    let dir = tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let lines = format!(
        "initLimit=5\nsyncLimit=5\nelectionPortBindRetry=0\n\
         server.1=127.0.0.1:{port}:1\nserver.2=127.0.0.1:1:2\n"
    );
    let config = write_config(dir.path(), dir.path(), &lines);
    let log = dir.path().join("log");
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    let child = server_command()
        .args(["start-foreground", &config])
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    wait_for_log_line(&log, "cannot listen on the port; trying again");
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
}

#[test]
fn an_error_mentions_myid_if_the_address_belongs_to_another_machine() {
    let dir = tempdir().unwrap();
    let lines = "initLimit=5\nsyncLimit=5\nelectionPortBindRetry=1\n\
                 server.1=192.0.2.1:1:2\nserver.2=127.0.0.1:1:2\n";
    let config = write_config(dir.path(), dir.path(), lines);
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    let output = run_to_exit(&["start-foreground", &config]);
    let errors = to_text(&output.stderr);
    assert_eq!(output.status.code(), Some(14), "{errors}");
    assert_contains(&errors, "192.0.2.1:1 for the other servers");
    assert_contains(&errors, "correct myid");
}

#[test]
fn version_prints_what_srvr_shows() {
    let output = run_to_exit(&["version"]);
    assert_eq!(to_text(&output.stdout), format!("{FULL_VERSION}\n"));
}

/// Each secret contains `hush`. Each text of a client tries to begin a line with `forged`.
#[tokio::test]
async fn secrets_and_forged_lines_appear_in_no_output() {
    let dir = tempdir().unwrap();
    let jaas = dir.path().join("jaas.conf");
    std::fs::write(&jaas, "Server { M required user_bob=hush1; };").unwrap();
    let providers = "org.apache.zookeeper.server.auth";
    let lines = format!(
        "java.security.auth.login.config={}\nauthProvider.1={providers}.SASLAuthenticationProvider
         authProvider.2={providers}.EnsembleAuthenticationProvider\nensembleAuthName=a
         sessionPasswords.secret=hush2hush2hush2hush2\nssl.keyStore.password=hush3
         audit.enable=true\n4lw.commands.whitelist=*\nadmin.enableServer=false",
        jaas.display()
    );
    let mut command = server_command();
    command.env("RUST_LOG", "trace");
    let (child, address, log) = start_foreground_with(command, dir.path(), &lines);
    let client = || zk_client::Client::builder().servers(address.to_string());
    let login = |user: &str, password| client().sasl(ClientLogin::digest_md5(user, password));
    let forged = "x\nforged\r\x1b[2K\u{2028}";
    let bob = login("bob", "hush1").auth("digest", format!("{forged}:hush4"));
    let bob = bob.connect().await.unwrap();
    bob.set("/", "").await.unwrap();
    for refused in [
        login("bob", "hush5"),
        login(forged, "hush6"),
        client().auth(forged, "hush7"),
        client().auth("app:hush8", ""),
        client()
            .auth("ensemble", forged)
            .connect_timeout(Duration::from_millis(300)),
    ] {
        let error = refused.connect().await.unwrap_err();
        assert!(!format!("{error:?}").contains("hush"));
    }
    let mut output = format!("{bob:?}");
    for word in ["conf", "envi", "cons"] {
        output += &send_four_letter_word(address, word).await;
    }
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
    output += &std::fs::read_to_string(log).unwrap();
    output +=
        &to_text(&run_to_exit(&["check", dir.path().join("zoo.cfg").to_str().unwrap()]).stdout);
    assert_contains(&output, "forged");
    for part in ["hush", "\nforged", "\r", "\x1b", "\u{2028}"] {
        assert!(!output.contains(part), "{part:?} in {output}");
    }
}

#[test]
fn the_error_for_a_malformed_secret_does_not_show_it() {
    let dir = tempdir().unwrap();
    let assert_hidden = |lines: &str| {
        let output = run_to_exit(&["check", &write_config(dir.path(), dir.path(), lines)]);
        let printed = to_text(&output.stdout) + &to_text(&output.stderr);
        assert!(
            !printed.is_empty() && !printed.contains("hush"),
            "{printed}"
        );
    };
    for lines in [
        "DigestAuthenticationProvider.superDigest=super:hush",
        "DigestAuthenticationProvider.superDigest=hush",
        "sessionPasswords.secret=hush",
        "ssl.keyStore.password=hush\\u12",
        "ssl.keyStore.password=a\nssl.keyStore.password=hush",
        "ssl.keyStore.passwordPath=/nowhere\nssl.keyStore.password=hush",
    ] {
        assert_hidden(lines);
    }
    let jaas = dir.path().join("jaas.conf");
    for option in [
        r#"user_a="hush"#,
        r#"user_a "hush";"#,
        "user_a=1hush;",
        r#"user_a="${hush}";"#,
        r#"user_a="x"hush";"#,
    ] {
        std::fs::write(&jaas, format!("Server {{ M required {option} }};")).unwrap();
        assert_hidden(&format!(
            "java.security.auth.login.config={}",
            jaas.display()
        ));
    }
}

#[test]
fn check_prints_the_effective_configuration_and_starts_no_server() {
    let dir = tempdir().unwrap();
    let config = dir.path().join("zoo.cfg");
    let data = dir.path().join("data");
    let lines = format!(
        "dataDir={}\nclientPort=2181\ntickTime=1000\n",
        data.display()
    );
    std::fs::write(&config, lines).unwrap();
    let path = config.to_str().unwrap();
    let output = run_to_exit(&["check", path, "--set", "tickTime=1500", "--set", "typo=1"]);
    assert!(output.status.success());
    let effective = to_text(&output.stdout);
    assert_contains(&effective, "1500");
    assert!(effective.starts_with("warning: --set: typo"), "{effective}");
    assert!(!effective.contains("snapCount"), "{effective}");
    assert_contains(
        &to_text(&run_to_exit(&["check", "--all", path]).stdout),
        "snapCount",
    );
    assert_eq!(to_text(&output.stderr), "");
    assert!(!data.exists());
    let mut other = server_command();
    other
        .args(["check", path])
        .env("JVMFLAGS", "-Djute.maxbuffer=77777");
    let effective = to_text(&other.output().unwrap().stdout);
    assert_contains(&effective, "77777");
    // The reader can close the pipe before the end.
    let status = server_command()
        .args(["check", path])
        .stdout(broken_pipe())
        .status();
    assert_eq!(status.unwrap().code(), Some(0));

    std::fs::write(&config, "clientPort=x\n").unwrap();
    let output = run_to_exit(&["check", path]);
    assert_eq!(output.status.code(), Some(2));
    let errors = to_text(&output.stderr);
    assert_contains(&errors, "zoo.cfg:1");
}

#[tokio::test]
async fn check_and_the_start_warn_about_a_tree_near_its_limit() {
    let dir = tempdir().unwrap();
    let (server, address, _) = start_foreground(dir.path(), "admin.enableServer=false\n");
    let mut client = open_session(address).await;
    for path in ["/a", "/b"] {
        client
            .call_ok(create_request(path, &vec![0; 1_000_000]))
            .await
            .unwrap();
    }
    assert_eq!(stop_with_signal(server, Signal::TERM), Some(0));

    let warning = "the tree needs 2 MiB, which is 200 % of limits.treeBytes, 1 MiB";
    let config = dir.path().join("zoo.cfg");
    let check = |setting: &str| {
        let output = run_to_exit(&["check", config.to_str().unwrap(), "--set", setting]);
        assert!(output.status.success());
        to_text(&output.stdout) + &to_text(&output.stderr)
    };
    assert_contains(&check("limits.treeBytes=1048576"), warning);
    assert!(!check("limits.treeBytes=4000000").contains("the tree needs"));

    let lines = "admin.enableServer=false\nlimits.treeBytes=1048576\n";
    let (server, _, log) = start_foreground(dir.path(), lines);
    wait_for_log_line(&log, warning);
    assert_eq!(stop_with_signal(server, Signal::TERM), Some(0));
}

#[tokio::test]
async fn check_fails_where_a_start_would_and_accepts_a_running_server() {
    let dir = tempdir().unwrap();
    let (server, address, _) = start_foreground(dir.path(), "admin.enableServer=false\n");
    let _session = open_session(address).await;
    let config = dir.path().join("zoo.cfg");
    let check = |setting: &str| run_to_exit(&["check", config.to_str().unwrap(), "--set", setting]);
    assert!(check("tickTime=9").status.success());
    assert!(!check("clientPortAddress=192.0.2.1").status.success());
    assert_eq!(stop_with_signal(server, Signal::TERM), Some(0));

    let logs = dir.path().join("logs");
    assert!(
        !check(&format!("dataLogDir={}", logs.display()))
            .status
            .success()
    );
    assert!(!logs.exists());
    std::fs::write(dir.path().join("data/version-2/log.1"), [7; 999]).unwrap();
    assert_contains(&to_text(&check("tickTime=9").stderr), "log.1");
}

#[test]
fn a_start_and_check_name_a_later_format_and_move_nothing() {
    let dir = tempdir().unwrap();
    let files = dir.path().join("version-2");
    std::fs::create_dir(&files).unwrap();
    std::fs::write(files.join("lock"), "").unwrap();
    let mut mark = *include_bytes!("../../tests/golden/formats/flushed-3/flushed");
    for version_offset in [7, 512 + 7] {
        mark[version_offset] = 99;
    }
    std::fs::write(files.join("flushed"), mark).unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    // A member would quarantine a corrupt file.
    let members = "initLimit=5\nsyncLimit=5\nserver.1=127.0.0.1:1:2\nserver.2=127.0.0.2:1:2\n";
    let config = write_config(dir.path(), dir.path(), members);
    for verb in ["check", "start-foreground"] {
        let output = run_to_exit(&[verb, &config]);
        let errors = to_text(&output.stderr);
        assert_contains(&errors, "flushed was written by a later release");
        assert_contains(&errors, "version 99, and this release writes version 3");
        assert_eq!(output.status.code(), Some(3), "{verb}");
        assert_eq!(files.read_dir().unwrap().count(), 2);
        assert_eq!(std::fs::read(files.join("flushed")).unwrap(), mark);
    }
}

#[test]
fn check_warns_if_only_the_own_name_is_loopback() {
    let dir = tempdir().unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    for (other, listens_on_all, warns) in [
        ("192.0.2.2", false, true),
        ("192.0.2.2", true, false),
        ("127.0.0.2", false, false),
    ] {
        let lines = format!(
            "initLimit=5\nsyncLimit=5\nserver.1=localhost:2888:3888\nserver.2={other}:2888:3888\n\
             quorumListenOnAllIPs={listens_on_all}\n"
        );
        let output = run_to_exit(&["check", &write_config(dir.path(), dir.path(), &lines)]);
        assert!(output.status.success(), "{output:?}");
        assert_eq!(to_text(&output.stdout).contains("/etc/hosts"), warns);
    }
}

#[test]
fn status_prints_the_role_while_the_server_serves() {
    let dir = tempdir().unwrap();
    let port = ReservedPort::new().unwrap();
    let (server, address, _) =
        start_foreground(dir.path(), &format!("clientPort={}", port.number()));
    let config = dir.path().join("status.cfg");
    let data = dir.path().join("data");
    let lines = format!(
        "dataDir={}\nclientPort={}\n",
        data.display(),
        address.port()
    );
    std::fs::write(&config, lines).unwrap();
    let path = config.to_str().unwrap();
    let serving = run_to_exit(&["status", path]);
    assert_eq!(stop_with_signal(server, Signal::TERM), Some(0));
    let stopped = run_to_exit(&["status", path]);

    assert_eq!(to_text(&serving.stdout), "Mode: standalone\n");
    assert_eq!(serving.status.code(), Some(0));
    assert_eq!(stopped.status.code(), Some(1));
    let reason = to_text(&stopped.stderr);
    assert_contains(&reason, "does not serve clients");
}

#[test]
fn status_uses_the_stores_of_the_client_flags() {
    let expand = |text: &str| text.replace('@', golden("").to_str().unwrap());
    let (dir, port) = (tempdir().unwrap(), ReservedPort::new().unwrap());
    let lines = expand(&format!(
        "secureClientPort={}\nssl.keyStore.location=@server-only.pem\nssl.clientAuth=want\n\
         ssl.trustStore.location=@ca.pem\nadmin.enableServer=false\n",
        port.number()
    ));
    let (server, _, _) = start_foreground(dir.path(), &lines);
    let config = dir.path().join("only-tls.cfg");
    std::fs::write(&config, format!("dataDir=data\n{lines}")).unwrap();
    let cases = [
        ("", false),
        ("-DkeyStore.location=@client-only.pem", true),
        ("-Dclient.keyStore.location=@client-only.pem", true),
        (
            "-DkeyStore.location=@server.jks -DkeyStore.password=secret",
            true,
        ),
        ("-DtrustStore.location=@ca.pem", true),
        ("-DtrustStore.location=@other-ca.pem", false),
        ("-DkeyStore.location=@missing.pem", false),
    ];
    let results = cases.map(|(flags, _)| {
        let mut command = server_command();
        command.env(
            "CLIENT_JVMFLAGS",
            expand(&flags.replace("-D", "-Dzookeeper.ssl.")),
        );
        let output = command.arg("status").arg(&config).output().unwrap();
        (flags, output.status.success())
    });
    assert_eq!(stop_with_signal(server, Signal::TERM), Some(0));
    assert_eq!(results, cases);
}

#[test]
fn alive_fails_if_the_client_port_accepts_and_does_not_answer() {
    let dir = tempdir().unwrap();
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = frozen.local_addr().unwrap().port();
    let config = dir.path().join("zoo.cfg");
    let lines = format!("dataDir=data\nclientPort={port}\nclientPortAddress=127.0.0.1\n");
    std::fs::write(&config, lines).unwrap();

    let output = run_to_exit(&["alive", config.to_str().unwrap()]);

    assert_eq!(output.status.code(), Some(1));
    assert_contains(&to_text(&output.stderr), "the server does not answer");
}

#[test]
fn log_format_json_writes_json_lines() {
    let dir = tempdir().unwrap();
    let no_directory = dir.path().join("zoo.cfg/data");
    let config = write_config(dir.path(), &no_directory, "unknownKey=1");
    let with_option = run_to_exit(&["start-foreground", &config, "--log-format", "json"]);
    let mut command = server_command();
    command.args(["start-foreground", &config]);
    let with_variable = command.env("ZK_LOG_FORMAT", "json").output().unwrap();
    for output in [with_option, with_variable] {
        assert_eq!(output.status.code(), Some(3));
        let lines = to_text(&output.stderr);
        let levels = lines.lines().map(|line| {
            let line: serde_json::Value = serde_json::from_str(line).unwrap();
            line["level"].as_str().unwrap().to_owned()
        });
        assert_eq!(
            levels.collect::<Vec<_>>(),
            ["INFO", "WARN", "INFO", "ERROR"],
            "{lines}"
        );
    }
}

#[tokio::test]
async fn a_write_above_a_quota_is_logged() {
    let dir = tempdir().unwrap();
    let (child, address, log) = start_foreground(dir.path(), "");
    let mut client = open_session(address).await;
    let quota = "/zookeeper/quota/a";
    for (path, data) in [
        ("/a", ""),
        (quota, ""),
        (&format!("{quota}/zookeeper_limits"), "count=1,bytes=-1"),
        (&format!("{quota}/zookeeper_stats"), "count=0,bytes=0"),
        ("/a/b", ""),
    ] {
        let node = create_request(path, data.as_bytes());
        client.call_ok(node).await.unwrap();
    }
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
    let log = std::fs::read_to_string(log).unwrap();
    let printed: Vec<_> = log
        .lines()
        .filter(|line| line.contains("quota exceeded"))
        .collect();
    assert_eq!(printed.len(), 1, "{log}");
    let line = "allowing the write quota=\"/a\" of=\"count\" usage=2 limit=1 unlogged=0";
    assert_contains(printed[0], "WARN");
    assert_contains(printed[0], line);
}

/// A server that cannot open its next log must stop. Clients must not be able to cause that.
#[tokio::test]
async fn clients_cannot_use_the_files_that_the_next_log_needs() {
    let dir = tempdir().unwrap();
    let lines = "maxClientCnxns=0\nsnapCount=4";
    let (child, address, log) =
        start_foreground_with(server_command_with_ulimit("-n 64"), dir.path(), lines);
    let mut client = open_session(address).await;
    let mut crowd = Vec::new();
    for _ in 0..64 {
        crowd.push(open_connection(address).await);
    }
    // Sessions displace these connections, until only sessions are left.
    let mut sessions = Vec::new();
    while let Some(session) = try_handshake(address, &connect_request()).await {
        sessions.push(session);
    }
    assert!((16..48).contains(&sessions.len()), "{}", sessions.len());
    for silent in crowd {
        silent.wait_for_close().await.unwrap();
    }
    for number in 0..20 {
        let node = create_request(&format!("/{number}"), b"");
        client.call_ok(node).await.unwrap();
    }
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
    let log = std::fs::read_to_string(log).unwrap();
    assert_contains(
        &log,
        "too many open files: a new client is refused above 48",
    );
}

/// Anyone who reaches the port can repeat such errors. The resulting log lines must not fill the
/// disk.
#[tokio::test]
async fn repeated_errors_of_clients_cause_only_a_few_log_lines() {
    let dir = tempdir().unwrap();
    let (child, address, log) = start_foreground(dir.path(), "");
    for _ in 0..9 {
        for bytes in [&b"\0\0\x10\x01"[..], b"\0\0\0\x03bad"] {
            let mut client = open_connection(address).await;
            client.send_bytes(bytes).await.unwrap();
            client.wait_for_close().await.unwrap();
        }
        let mut unknown = connect_request();
        unknown.session_id = SessionId(1);
        let client = try_handshake(address, &unknown).await.unwrap();
        let refusal = client.session();
        assert_eq!(refusal.session_id, SessionId(0));
        let operation_23 = b"\0\0\0\x08\0\0\0\x01\0\0\0\x17";
        for bytes in [&b"\0\0\0\x07no head"[..], operation_23] {
            let mut client = open_session(address).await;
            client.send_bytes(bytes).await.unwrap();
            while client.receive_frame().await.unwrap().is_some() {}
        }
    }
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
    let log = std::fs::read_to_string(log).unwrap();
    for warning in [
        "length out of bounds",
        "not a handshake",
        "cannot resume the session",
        "not a request",
        "clients must not use this operation",
    ] {
        let lines: Vec<_> = log.lines().filter(|line| line.contains(warning)).collect();
        assert_eq!(lines.len(), 4, "{warning}: {log}");
        for (line, count) in lines.iter().zip([1, 2, 4, 8]) {
            assert_contains(line, &format!(" count={count}"));
        }
    }
}

/// The binary, without root's right to write into every directory.
fn unprivileged_server_command() -> Command {
    if !rustix::process::geteuid().is_root() {
        return server_command();
    }
    let mut command = Command::new("setpriv");
    command.args(["--bounding-set=-dac_override", "--inh-caps=-dac_override"]);
    command.arg(env!("CARGO_BIN_EXE_zk-server"));
    command
}

#[tokio::test]
async fn a_member_with_a_read_only_configuration_warns_once_and_keeps_a_reconfig() {
    let (conf, data) = (tempdir().unwrap(), tempdir().unwrap());
    let ports = [(); 4].map(|()| ReservedPort::new().unwrap());
    let [quorum, election, first, second] = ports.each_ref().map(ReservedPort::number);
    let line = |port| format!("server.1=127.0.0.1:{quorum}:{election};{port}");
    let lines = format!(
        "clientPort={first}\ninitLimit=10\nsyncLimit=5\nstandaloneEnabled=false\nskipACL=yes\n\
         reconfigEnabled=true\nadmin.enableServer=false\n{}",
        line(first)
    );
    let config = write_config(conf.path(), data.path(), &lines);
    std::fs::write(data.path().join("myid"), "1").unwrap();
    let set_mode = |mode| std::fs::set_permissions(&conf, std::fs::Permissions::from_mode(mode));
    for (mode, warns) in [(0o700, false), (0o500, true)] {
        set_mode(mode).unwrap();
        let check = unprivileged_server_command()
            .args(["check", &config])
            .output()
            .unwrap();
        assert!(check.status.success(), "{check:?}");
        assert_eq!(to_text(&check.stdout).contains("cannot replace"), warns);
    }
    let log = data.path().join("log");
    for port in [first, second] {
        let server = unprivileged_server_command()
            .args(["start-foreground", &config])
            .stderr(std::fs::File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let is_serving = async || run_to_exit(&["status", &config]).status.success();
        wait_until("the member serves", is_serving).await;
        let mut client = open_session(SocketAddr::from(([127, 0, 0, 1], port))).await;
        let reconfig = Request::Reconfig(zk_proto::Reconfig {
            joining: Some(line(second)),
            leaving: None,
            new_members: None,
            current_config: zk_proto::Zxid(-1),
        });
        client.call_ok(reconfig).await.unwrap();
        assert_eq!(stop_with_signal(server, Signal::TERM), Some(0));
        let text = std::fs::read_to_string(&log).unwrap();
        assert_eq!(text.matches("cannot replace").count(), 1, "{text}");
    }
    set_mode(0o700).unwrap();
}

#[test]
fn the_first_line_of_the_log_has_the_version_even_if_the_start_fails() {
    let log = to_text(&run_to_exit(&["start-foreground", "missing.cfg"]).stderr);
    assert_contains(log.lines().next().unwrap(), FULL_VERSION);
}

#[tokio::test]
async fn the_log_names_the_session_and_the_timeout_of_a_vanished_client() {
    let dir = tempdir().unwrap();
    let (server, address, log) = start_foreground(dir.path(), "tickTime=100");
    let session = resume_request(&open_session(address).await).session_id;
    let line = wait_for_log_line(&log, "INFO expiry: expiring session");
    assert_eq!(stop_with_signal(server, Signal::TERM), Some(0));
    assert_contains(&line, &format!("session={session} timeout_ms=2000"));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_secret_setting_applies_and_leaves_the_list_of_processes() {
    const SUPER_DIGEST: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
    let dir = tempdir().unwrap();
    let config = write_config(
        dir.path(),
        &dir.path().join("data"),
        "admin.enableServer=false",
    );
    let mut child = server_command()
        .args(["start-foreground", &config, "--set", "snapCount=500"])
        .args(["--set", "ssl.keyStore.password=hush1"])
        .arg("--set=zookeeper.sessionPasswords.secret=hush2hush2hush2hush2")
        .arg(format!(
            "--set=DigestAuthenticationProvider.superDigest={SUPER_DIGEST}"
        ))
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = BufReader::new(child.stderr.take().unwrap());
    let serving = read_line_with(&mut log, "serving address=");
    let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", child.id())).unwrap();
    let address = serving
        .split("address=")
        .nth(1)
        .unwrap()
        .split_whitespace()
        .next()
        .unwrap();
    let builder = zk_client::Client::builder().servers(address);
    let zk = builder
        .auth("digest", "super:test")
        .connect()
        .await
        .unwrap();
    let identities = zk.who_am_i().await.unwrap();
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
    assert!(
        identities.iter().any(|id| id.scheme == "super"),
        "{identities:?}"
    );
    assert_contains(&arguments, "snapCount=500");
    assert!(
        !arguments.contains("hush") && !arguments.contains(SUPER_DIGEST),
        "{arguments}"
    );
}
