//! The promises of the image, to users of the official image `zookeeper` and to others.

use std::time::{Duration, Instant};

use zk_tests::Needs;

use crate::common::{IMAGE, SOON, clean_up, run};

const SIZE_MAX: u64 = 40_000_000;

fn docker(arguments: &[&str]) -> String {
    run("docker", arguments, "").trim_end().to_owned()
}

/// A container. Dropping this removes it, even if the test has failed.
struct Running(String);

impl Running {
    fn start(options: &[&str], command: &[&str]) -> Self {
        let detached = ["run", "--detach", "--label", "zk-testkit"];
        Self(docker(&[&detached, options, &[IMAGE], command].concat()))
    }

    fn exec(&self, command: &[&str]) -> String {
        docker(&[&["exec", &self.0], command].concat())
    }

    fn inspect(&self, format: &str) -> String {
        docker(&["inspect", "--format", format, &self.0])
    }

    fn wait_until_healthy(&self) {
        let began = Instant::now();
        while self.inspect("{{.State.Health.Status}}") != "healthy" {
            assert!(
                began.elapsed() < SOON,
                "{}",
                self.inspect("{{json .State}}")
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        clean_up("docker", &["rm", "--force", "--volumes", &self.0]);
    }
}

#[test]
fn the_image_has_at_most_40_megabytes() {
    if Needs::image("the_image_has_at_most_40_megabytes").is_some() {
        let size = docker(&["image", "inspect", "--format", "{{.Size}}", IMAGE]);
        assert!(size.parse::<u64>().unwrap() <= SIZE_MAX, "{size} bytes");
    }
}

#[test]
fn a_container_that_can_write_only_to_its_volumes_becomes_healthy_and_stops() {
    let test = "a_container_that_can_write_only_to_its_volumes_becomes_healthy_and_stops";
    if Needs::image(test).is_none() {
        return;
    }
    for user in ["0", "1000"] {
        let server = Running::start(&["--read-only", "--user", user], &[]);
        server.wait_until_healthy();
        assert_eq!(server.exec(&["zkServer.sh", "status"]), "Mode: standalone");
        server.exec(&["zkCli.sh", "-server", "localhost", "create", "/a", "hello"]);
        assert_eq!(server.exec(&["zkCli.sh", "get", "/a"]), "hello");
        let answer = server.exec(&["sh", "-c", "echo srvr | nc localhost 2181"]);
        assert!(answer.contains("Mode: standalone"), "{answer}");
        docker(&["stop", &server.0]);
        assert_eq!(server.inspect("{{.State.ExitCode}}"), "0");
    }
}

#[test]
fn the_server_uses_configuration_files_that_are_mounted_read_only() {
    if Needs::image("the_server_uses_configuration_files_that_are_mounted_read_only").is_none() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let files = [
        ("zoo.cfg", "dataDir=/data\nclientPort=2191\n"),
        ("zookeeper-env.sh", "WORDS=${UNSET}srvr,ruok\n"),
        (
            "java.env",
            "JVMFLAGS=-Dzookeeper.4lw.commands.whitelist=$WORDS\n",
        ),
    ];
    let mounts = files.map(|(name, text)| {
        let file = folder.path().join(name);
        std::fs::write(&file, text).unwrap();
        format!("--volume={}:/conf/{name}:ro", file.display())
    });
    let server = Running::start(&mounts.each_ref().map(String::as_str), &[]);
    server.wait_until_healthy();
    let word = "echo ruok | nc localhost 2191";
    assert_eq!(server.exec(&["sh", "-c", word]), "imok");
}

#[test]
fn a_read_only_container_keeps_the_membership_and_follows_its_variables() {
    let test = "a_read_only_container_keeps_the_membership_and_follows_its_variables";
    if Needs::image(test).is_none() {
        return;
    }
    let options = [
        "--read-only",
        "--health-interval=1s",
        "--env=ZOO_STANDALONE_ENABLED=false",
        "--env=ZOO_CFG_EXTRA=reconfigEnabled=true skipACL=yes",
    ];
    let first = Running::start(&options, &[]);
    first.wait_until_healthy();
    let observer = "server.2=localhost:2889:3889:observer";
    first.exec(&["zkCli.sh", "reconfig", "-add", &format!("{observer};2182")]);
    docker(&["stop", &first.0]);

    let changes = [
        "--volumes-from",
        &first.0,
        "--env=ZOO_TICK_TIME=1500",
        "--env=ZOO_4LW_COMMANDS_WHITELIST=*",
    ];
    let second = Running::start(&[options, changes].concat(), &[]);
    second.wait_until_healthy();
    let config = second.exec(&["sh", "-c", "echo conf | nc localhost 2181"]);
    assert!(config.contains(observer), "{config}");
    assert!(config.contains("tickTime=1500"), "{config}");
}

#[test]
fn the_usual_health_checks_succeed() {
    if Needs::image("the_usual_health_checks_succeed").is_none() {
        return;
    }
    let server = Running::start(&["--env", "ZOO_4LW_COMMANDS_WHITELIST=srvr,ruok"], &[]);
    server.wait_until_healthy();
    let ruok = "{\n  \"command\" : \"ruok\",\n  \"error\" : null\n}";
    let url = "localhost:8080/commands/ruok";
    assert_eq!(server.exec(&["wget", "-qO-", url]), ruok);
    let word = "echo ruok | nc localhost 2181";
    assert_eq!(server.exec(&["sh", "-c", word]), "imok");
    // From another machine.
    let address = server.inspect("{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}");
    let url = format!("http://{address}:8080/readyz");
    let network = [
        "run",
        "--rm",
        "--label",
        "zk-testkit",
        "--entrypoint",
        "wget",
    ];
    assert_eq!(
        docker(&[&network[..], &[IMAGE, "-qO-", &url]].concat()),
        "ok"
    );
}

#[test]
fn a_server_without_a_quorum_is_not_healthy() {
    if Needs::image("a_server_without_a_quorum_is_not_healthy").is_none() {
        return;
    }
    let members = "ZOO_SERVERS=server.1=localhost:2888:3888;2181 server.2=localhost:2889:3889;2182";
    let options = ["--env", members, "--health-start-period", "1ms"];
    let server = Running::start(
        &[
            &options[..],
            &["--health-interval", "1s", "--health-retries", "1"],
        ]
        .concat(),
        &[],
    );
    let began = Instant::now();
    while server.inspect("{{.State.Health.Status}}") != "unhealthy" {
        assert!(began.elapsed() < SOON);
        std::thread::sleep(Duration::from_millis(100));
    }
    let health = server.inspect("{{json .State.Health}}");
    assert!(
        health.contains("not currently serving requests"),
        "{health}"
    );
}

#[test]
fn each_variable_of_the_official_image_sets_its_lines() {
    if Needs::image("each_variable_of_the_official_image_sets_its_lines").is_none() {
        return;
    }
    let variables = [
        ("ZOO_TICK_TIME=1500", "tickTime=1500"),
        ("ZOO_INIT_LIMIT=11", "initLimit=11"),
        ("ZOO_SYNC_LIMIT=7", "syncLimit=7"),
        ("ZOO_AUTOPURGE_PURGEINTERVAL=1", "autopurge.purgeInterval=1"),
        (
            "ZOO_AUTOPURGE_SNAPRETAINCOUNT=5",
            "autopurge.snapRetainCount=5",
        ),
        ("ZOO_MAX_CLIENT_CNXNS=9", "maxClientCnxns=9"),
        ("ZOO_STANDALONE_ENABLED=false", "standaloneEnabled=false"),
        ("ZOO_ADMINSERVER_ENABLED=false", "admin.enableServer=false"),
        ("ZOO_4LW_COMMANDS_WHITELIST=*", "4lw.commands.whitelist=*"),
        (
            "ZOO_SERVERS=server.3=localhost:2888:3888;2181",
            "server.3=localhost:2888:3888;2181",
        ),
        (
            "ZOO_CFG_EXTRA=maxCnxns=99 snapCount=5000",
            "maxCnxns=99\nsnapCount=5000",
        ),
        ("ZOO_MY_ID=3", "dataDir=/data"),
        ("JVMFLAGS=-Djute.maxbuffer=77777", "dataLogDir=/datalog"),
    ];
    let options = variables
        .iter()
        .flat_map(|(variable, _)| ["--env", variable]);
    let server = Running::start(&options.collect::<Vec<_>>(), &[]);
    server.wait_until_healthy();
    let config = server.exec(&["cat", "/conf/zoo.cfg"]);
    for (variable, lines) in variables {
        assert!(config.contains(lines), "{variable}: {config}");
    }
    assert_eq!(server.exec(&["cat", "/data/myid"]), "3");
    let effective = server.exec(&["zk-server", "check", "/conf/zoo.cfg"]);
    assert!(effective.contains("77777"), "{effective}");
}
