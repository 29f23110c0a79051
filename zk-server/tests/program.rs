//! Tests of the program: its output, how it stops, and its exit codes.
#![expect(clippy::unwrap_used, reason = "a test")]
#![expect(
    clippy::disallowed_methods,
    reason = "starts programs and writes their files"
)]

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::common::{RawClient, WAIT_MAX, create, get, handshake};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::tempdir;
use zk_proto::{CreateMode, ErrorCode, Request, SessionId};
use zk_server::FULL_VERSION;

/// The program, without settings from the environment.
fn program() -> Command {
    let mut program = Command::new(env!("CARGO_BIN_EXE_zk-server"));
    program.env_remove("RUST_LOG").env_remove("JVMFLAGS");
    program
}

/// Runs the program until it ends.
fn run(arguments: &[&str]) -> Output {
    program().args(arguments).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// The program with a limit on its open files.
fn program_with_files(count: u32) -> Command {
    let mut shell = Command::new("sh");
    let limited = format!("ulimit -n {count}; exec \"$0\" \"$@\"");
    shell.args(["-c", &limited, env!("CARGO_BIN_EXE_zk-server")]);
    shell
}

/// A pipe whose reading end is closed.
fn unread() -> Stdio {
    let (_, writer) = std::io::pipe().unwrap();
    writer.into()
}

/// Starts a development server on a free port. Returns its address and the lines of its greeting.
fn dev(data: &Path) -> (Child, SocketAddr, Vec<String>) {
    let (child, addresses, greeting) = dev_of(data, Some("1"));
    let address = *addresses.first().unwrap();
    (child, address, greeting)
}

/// Starts a number of development servers. `None` means the default number.
fn dev_of(data: &Path, servers: Option<&str>) -> (Child, Vec<SocketAddr>, Vec<String>) {
    let servers = servers.map(|servers| ["--servers", servers]);
    // The server must continue to run although nobody reads its log.
    let mut child = program()
        .args(["dev", "--port", "0", "--data"])
        .arg(data)
        .args(servers.into_iter().flatten())
        .stdout(Stdio::piped())
        .stderr(unread())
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
pub(crate) fn foreground(dir: &Path, lines: &str) -> (Child, SocketAddr, PathBuf) {
    foreground_by(program(), dir, lines)
}

fn foreground_by(mut program: Command, dir: &Path, lines: &str) -> (Child, SocketAddr, PathBuf) {
    let (config, log) = (dir.join("zoo.cfg"), dir.join("log"));
    let data = dir.join("data");
    let text = format!("dataDir={}\nclientPort=0\n{lines}", data.display());
    std::fs::write(&config, text).unwrap();
    let child = program
        .args(["start-foreground", config.to_str().unwrap()])
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    (child, address_in(&log), log)
}

/// This can happen in a container whose log driver stops reading for a while.
#[tokio::test]
async fn a_server_serves_while_nobody_reads_its_log_and_reports_dropped_lines() {
    let dir = tempdir().unwrap();
    let config = dir.path().join("zoo.cfg");
    let lines = format!(
        "dataDir={}\nclientPort=0\nmaxClientCnxns=0\n",
        dir.path().join("data").display()
    );
    std::fs::write(&config, lines).unwrap();
    let mut child = program()
        .args(["start-foreground", config.to_str().unwrap()])
        .args(["--log", "debug"])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = BufReader::new(child.stderr.take().unwrap());
    let mut next_with = |part: &str| {
        let mut line = String::new();
        while !line.contains(part) {
            line.clear();
            assert_ne!(log.read_line(&mut line).unwrap(), 0, "no {part:?}");
        }
        line
    };
    let serving = next_with("serving address=");
    let port = serving.trim_end().rsplit_once(':').unwrap().1;
    let address = SocketAddr::from(([127, 0, 0, 1], port.parse().unwrap()));
    // The server logs a line for each connection. Nobody reads these lines, and they do not all fit
    // into the pipe and the queue.
    for _ in 0..12_000 {
        drop(std::net::TcpStream::connect(address).unwrap());
    }
    let (mut client, _) = RawClient::log_in(address).await;
    client.call(create("/a", b"", CreateMode::Persistent)).await;
    next_with("log lines were dropped");
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    next_with(" stopped");
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

/// The address in the log of a server.
fn address_in(log: &Path) -> SocketAddr {
    let line = line_in(log, "serving address=");
    let port = line.trim_end().rsplit_once(':').unwrap().1;
    SocketAddr::from(([127, 0, 0, 1], port.parse().unwrap()))
}

/// Waits for a line that contains `part`, and returns the first such line of the log.
fn line_in(log: &Path, part: &str) -> String {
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

pub(crate) fn stop(mut child: Child, signal: Signal) -> Option<i32> {
    let pid = Pid::from_child(&child);
    kill_process(pid, signal).unwrap();
    child.wait().unwrap().code()
}

#[tokio::test]
async fn a_development_server_keeps_its_data_after_a_restart() {
    let dir = tempdir().unwrap();
    for (signal, path) in [(Signal::TERM, "/a"), (Signal::INT, "/b")] {
        let (child, address, greeting) = dev(dir.path());
        let pasted = greeting
            .iter()
            .filter(|line| line.contains(&address.to_string()));
        assert_eq!(pasted.count(), 4, "{greeting:?}");
        let (mut client, _) = RawClient::log_in(address).await;
        client.call(create(path, b"", CreateMode::Persistent)).await;
        client.call(get("/a")).await;
        assert_eq!(stop(child, signal), Some(0));
        assert!(client.is_closed().await);
    }
}

#[test]
fn a_development_server_warns_about_data_that_it_does_not_serve() {
    let dir = tempdir().unwrap();
    for folder in ["version-2", "1/version-2"] {
        std::fs::create_dir_all(dir.path().join(folder)).unwrap();
    }
    let log = dir.path().join("log");
    let child = program()
        .args(["dev", "--port", "0", "--data"])
        .arg(dir.path())
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    line_in(&log, "also contains the data of an ensemble");
    stop(child, Signal::KILL);
}

#[tokio::test]
async fn a_development_ensemble_keeps_its_data_after_a_restart() {
    let dir = tempdir().unwrap();
    for (path, seen) in [("/a", vec!["/a"]), ("/b", vec!["/a", "/b"])] {
        let (child, addresses, greeting) = dev_of(dir.path(), None);
        assert!(greeting[0].contains("3 servers"), "{greeting:?}");
        assert_eq!(addresses.len(), 3);
        let (mut writer, _) = RawClient::log_in(addresses[0]).await;
        writer.call(create(path, b"", CreateMode::Persistent)).await;
        for &address in &addresses {
            let (mut reader, _) = RawClient::log_in(address).await;
            reader.call(Request::Sync { path: "/".into() }).await;
            for path in &seen {
                reader.call(get(path)).await;
            }
        }
        assert_eq!(stop(child, Signal::TERM), Some(0));
    }
    assert!(dir.path().join("3").join("version-2").is_dir());
}

#[tokio::test]
async fn an_acknowledged_write_survives_a_kill() {
    let dir = tempdir().unwrap();
    let (child, address, _) = dev(dir.path());
    let (mut client, _) = RawClient::log_in(address).await;
    client.call(create("/a", b"", CreateMode::Persistent)).await;
    assert_eq!(stop(child, Signal::KILL), None);
    let (child, address, _) = dev(dir.path());
    let (mut client, _) = RawClient::log_in(address).await;
    client.call(get("/a")).await;
    assert_eq!(stop(child, Signal::TERM), Some(0));
}

/// Apache's server does not lock its data directory. So a running one is recognized only by its
/// port, and it may be about to write to the allocated end of its log.
#[tokio::test]
async fn a_server_whose_port_is_taken_does_not_change_the_data() {
    let dir = tempdir().unwrap();
    let (child, address, _) = foreground(dir.path(), "");
    let (mut client, _) = RawClient::log_in(address).await;
    client.call(create("/a", b"", CreateMode::Persistent)).await;
    stop(child, Signal::KILL);
    let log = dir.path().join("data/version-2/log.1");
    let before = std::fs::read(&log).unwrap();
    assert_eq!(before.last(), Some(&0), "the log ends with zeros");

    let taken = TcpListener::bind("0.0.0.0:0").unwrap();
    let port = format!("clientPort={}", taken.local_addr().unwrap().port());
    let config = dir.path().join("zoo.cfg");
    let config = config.to_str().unwrap();
    let output = run(&["start-foreground", config, "--set", &port]);
    let errors = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{errors}");
    assert!(errors.contains("cannot listen on"), "{errors}");
    assert!(
        std::fs::read(&log).unwrap() == before,
        "the log was changed"
    );
}

/// A process can continue to write to a deleted file, but after a restart its data is lost.
#[tokio::test]
async fn a_server_stops_with_a_reason_if_its_data_is_deleted_or_moved() {
    type Accident = fn(&Path) -> std::io::Result<()>;
    let accidents: [Accident; 3] = [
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
    for accident in accidents {
        let dir = tempdir().unwrap();
        let (mut child, address, log) = foreground(dir.path(), "");
        let (mut client, _) = RawClient::log_in(address).await;
        client.call(create("/a", b"", CreateMode::Persistent)).await;
        accident(&dir.path().join("data")).unwrap();
        client
            .send(&[create("/b", b"", CreateMode::Persistent)])
            .await;
        assert_eq!(client.frame().await, None, "the write was acknowledged");
        assert_eq!(child.wait().unwrap().code(), Some(1));
        line_in(
            &log,
            "the data directory was deleted, moved or replaced while the server ran",
        );
    }
}

#[tokio::test]
async fn a_server_stops_with_a_reason_at_the_file_size_limit() {
    let dir = tempdir().unwrap();
    let mut shell = Command::new("prlimit");
    shell.args(["--fsize=300000", env!("CARGO_BIN_EXE_zk-server")]);
    let (mut child, address, log) = foreground_by(shell, dir.path(), "");
    let (mut client, _) = RawClient::log_in(address).await;
    let mut acknowledged = 0;
    loop {
        let path = format!("/{acknowledged}");
        let node = create(&path, &[1; 20_000], CreateMode::Persistent);
        if !client.try_send(&[node]).await || client.frame().await.is_none() {
            break;
        }
        acknowledged += 1;
    }
    assert!(acknowledged > 10, "{acknowledged} writes fit");
    assert_eq!(child.wait().unwrap().code(), Some(1));
    line_in(&log, "File too large");
    let (child, address, _) = foreground(dir.path(), "");
    let (mut client, _) = RawClient::log_in(address).await;
    client.call(get(&format!("/{}", acknowledged - 1))).await;
    assert_eq!(stop(child, Signal::TERM), Some(0));
}

#[tokio::test]
async fn the_log_names_the_limit_that_a_create_with_a_long_path_exceeds() {
    let dir = tempdir().unwrap();
    let (child, address, log) = foreground(dir.path(), "");
    let (mut client, _) = RawClient::log_in(address).await;
    let path = format!("/{}", "a".repeat(70_000));
    let request = create(&path, b"", CreateMode::Persistent);
    client.send(&[request]).await;
    assert_eq!(client.reply().await.0.err, ErrorCode::BAD_ARGUMENTS);
    line_in(
        &log,
        "refusing a request that exceeds the limit length of a path",
    );
    assert_eq!(stop(child, Signal::TERM), Some(0));
}

#[tokio::test]
async fn other_users_cannot_read_the_data() {
    let dir = tempdir().unwrap();
    let (child, address, _) = foreground(dir.path(), "");
    let (mut client, _) = RawClient::log_in(address).await;
    client.call(create("/a", b"", CreateMode::Persistent)).await;
    assert_eq!(stop(child, Signal::TERM), Some(0));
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
    let (child, address, _) = dev(dir.path());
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
        let output = run(arguments);
        let errors = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {errors}");
        assert!(errors.contains(message), "{arguments:?}: {errors}");
    }
    assert_eq!(stop(child, Signal::TERM), Some(0));
}

#[test]
fn a_second_development_server_suggests_another_directory_and_port() {
    let dir = tempdir().unwrap();
    let (child, address, _) = dev(dir.path());
    let data = dir.path().to_str().unwrap();
    let port = address.port().to_string();
    let other = tempdir().unwrap();
    let other = other.path().to_str().unwrap();
    for arguments in [
        ["--port", "0", "--data", data],
        ["--port", &port, "--data", other],
    ] {
        let output = run(&[&["dev", "--servers", "1"], &arguments[..]].concat());
        let errors = text(&output.stderr);
        let last = errors.lines().last().unwrap();
        assert!(last.contains("such as --data "), "{errors}");
        assert!(last.contains(" --port "), "{errors}");
    }
    assert_eq!(stop(child, Signal::TERM), Some(0));
}

#[test]
fn a_server_that_waits_for_a_port_can_be_stopped() {
    let dir = tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let (config, log) = (dir.path().join("zoo.cfg"), dir.path().join("log"));
    let lines = format!(
        "dataDir={}\nclientPort=0\ninitLimit=5\nsyncLimit=5\nelectionPortBindRetry=0\n\
         server.1=127.0.0.1:{port}:1\nserver.2=127.0.0.1:1:2\n",
        dir.path().display(),
        port = taken.local_addr().unwrap().port()
    );
    std::fs::write(&config, lines).unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    let child = program()
        .args(["start-foreground", config.to_str().unwrap()])
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    line_in(&log, "cannot listen on the port; trying again");
    assert_eq!(stop(child, Signal::TERM), Some(0));
}

#[test]
fn an_error_mentions_myid_if_the_address_belongs_to_another_machine() {
    let dir = tempdir().unwrap();
    let config = dir.path().join("zoo.cfg");
    let lines = format!(
        "dataDir={}\nclientPort=0\ninitLimit=5\nsyncLimit=5\nelectionPortBindRetry=1\n\
         server.1=192.0.2.1:1:2\nserver.2=127.0.0.1:1:2\n",
        dir.path().display()
    );
    std::fs::write(&config, lines).unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    let output = run(&["start-foreground", config.to_str().unwrap()]);
    let errors = text(&output.stderr);
    assert_eq!(output.status.code(), Some(14), "{errors}");
    assert!(
        errors.contains("192.0.2.1:1 for the other servers"),
        "{errors}"
    );
    assert!(errors.contains("correct myid"), "{errors}");
}

#[test]
fn version_prints_what_srvr_shows() {
    let output = run(&["version"]);
    assert_eq!(text(&output.stdout), format!("{FULL_VERSION}\n"));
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
    let output = run(&["check", path, "--set", "tickTime=1500", "--set", "typo=1"]);
    assert!(output.status.success());
    let effective = text(&output.stdout);
    assert!(effective.contains("1500"), "{effective}");
    assert!(effective.contains("warning: --set: typo"), "{effective}");
    assert_eq!(text(&output.stderr), "");
    assert!(!data.exists());
    let mut other = program();
    other
        .args(["check", path])
        .env("JVMFLAGS", "-Djute.maxbuffer=77777");
    let effective = text(&other.output().unwrap().stdout);
    assert!(effective.contains("77777"), "{effective}");
    // The reader can close the pipe before the end.
    let status = program().args(["check", path]).stdout(unread()).status();
    assert_eq!(status.unwrap().code(), Some(0));

    std::fs::write(&config, "clientPort=x\n").unwrap();
    let output = run(&["check", path]);
    assert_eq!(output.status.code(), Some(2));
    let errors = text(&output.stderr);
    assert!(errors.contains("zoo.cfg:1"), "{errors}");
}

#[test]
fn status_prints_the_role_while_the_server_serves() {
    let dir = tempdir().unwrap();
    let (server, address, _) = foreground(dir.path(), "");
    let config = dir.path().join("status.cfg");
    let data = dir.path().join("data");
    let lines = format!(
        "dataDir={}\nclientPort={}\n",
        data.display(),
        address.port()
    );
    std::fs::write(&config, lines).unwrap();
    let path = config.to_str().unwrap();
    let serving = run(&["status", path]);
    assert_eq!(stop(server, Signal::TERM), Some(0));
    let stopped = run(&["status", path]);

    assert_eq!(text(&serving.stdout), "Mode: standalone\n");
    assert_eq!(serving.status.code(), Some(0));
    assert_eq!(stopped.status.code(), Some(1));
    let reason = text(&stopped.stderr);
    assert!(reason.contains("does not serve clients"), "{reason}");
}

#[test]
fn log_format_json_writes_json_lines() {
    let dir = tempdir().unwrap();
    let config = dir.path().join("zoo.cfg");
    let no_directory = config.join("data");
    let lines = format!(
        "dataDir={}\nclientPort=0\nunknownKey=1\n",
        no_directory.display()
    );
    std::fs::write(&config, lines).unwrap();
    let path = config.to_str().unwrap();
    let output = run(&["start-foreground", path, "--log-format", "json"]);
    assert_eq!(output.status.code(), Some(3));
    let lines = text(&output.stderr);
    let levels = lines.lines().map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        line["level"].as_str().unwrap().to_owned()
    });
    assert_eq!(levels.collect::<Vec<_>>(), ["WARN", "ERROR"], "{lines}");
}

#[tokio::test]
async fn a_write_above_a_quota_is_logged() {
    let dir = tempdir().unwrap();
    let (child, address, log) = foreground(dir.path(), "");
    let (mut client, _) = RawClient::log_in(address).await;
    let quota = "/zookeeper/quota/a";
    for (path, data) in [
        ("/a", ""),
        (quota, ""),
        (&format!("{quota}/zookeeper_limits"), "count=1,bytes=-1"),
        (&format!("{quota}/zookeeper_stats"), "count=0,bytes=0"),
        ("/a/b", ""),
    ] {
        let node = create(path, data.as_bytes(), CreateMode::Persistent);
        client.call(node).await;
    }
    assert_eq!(stop(child, Signal::TERM), Some(0));
    let log = std::fs::read_to_string(log).unwrap();
    let printed: Vec<_> = log
        .lines()
        .filter(|line| line.contains("quota exceeded"))
        .collect();
    assert_eq!(printed.len(), 1, "{log}");
    let line = "allowing the write quota=\"/a\" of=\"count\" usage=2 limit=1 unlogged=0";
    assert!(
        printed[0].contains("WARN") && printed[0].contains(line),
        "{log}"
    );
}

/// A server that cannot open its next log must stop. Clients must not be able to cause that.
#[tokio::test]
async fn clients_cannot_use_the_files_that_the_next_log_needs() {
    let dir = tempdir().unwrap();
    let lines = "maxClientCnxns=0\nsnapCount=4";
    let (child, address, log) = foreground_by(program_with_files(64), dir.path(), lines);
    let (mut client, _) = RawClient::log_in(address).await;
    let mut crowd = Vec::new();
    for _ in 0..64 {
        crowd.push(RawClient::connect(address).await);
    }
    assert!(crowd.last_mut().unwrap().is_closed().await);
    for number in 0..20 {
        let node = create(&format!("/{number}"), b"", CreateMode::Persistent);
        client.call(node).await;
    }
    assert_eq!(stop(child, Signal::TERM), Some(0));
    let log = std::fs::read_to_string(log).unwrap();
    assert!(
        log.contains("too many open files: a new client is refused above 48"),
        "{log}"
    );
}

/// Anyone who reaches the port can repeat such errors. The resulting log lines must not fill the
/// disk.
#[tokio::test]
async fn repeated_errors_of_clients_cause_only_a_few_log_lines() {
    let dir = tempdir().unwrap();
    let (child, address, log) = foreground(dir.path(), "");
    for _ in 0..9 {
        for bytes in [&b"\0\0\x10\x01"[..], b"\0\0\0\x03bad"] {
            let mut client = RawClient::connect(address).await;
            client.write(bytes).await;
            assert!(client.is_closed().await);
        }
        let mut client = RawClient::connect(address).await;
        let mut unknown = handshake();
        unknown.session_id = SessionId(1);
        let refusal = client.shake(&unknown).await.unwrap();
        assert_eq!(refusal.session_id, SessionId(0));
        let operation_23 = b"\0\0\0\x08\0\0\0\x01\0\0\0\x17";
        for bytes in [&b"\0\0\0\x07no head"[..], operation_23] {
            let (mut client, _) = RawClient::log_in(address).await;
            client.write(bytes).await;
            while client.frame().await.is_some() {}
        }
    }
    assert_eq!(stop(child, Signal::TERM), Some(0));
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
            assert!(line.contains(&format!(" count={count}")), "{line}");
        }
    }
}
