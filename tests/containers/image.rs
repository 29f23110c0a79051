//! The promises of the image, to users of the official image `zookeeper` and to others.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use zk_client::Client;
use zk_testkit::container::ZooKeeper;
use zk_testkit::container::testcontainers::core::{AccessMode, Mount, WaitFor};
use zk_testkit::container::testcontainers::runners::AsyncRunner;
use zk_testkit::container::testcontainers::{
    ContainerAsync, ContainerRequest, GenericImage, Healthcheck, ImageExt,
};

use crate::common::{
    IMAGE_TAG, app_container_request, exec_script, image_name, run_command, wait_until,
};

fn ready_check() -> Healthcheck {
    let check = Healthcheck::cmd(["zkServer.sh", "status"]);
    check.with_interval(Duration::from_secs(1))
}

/// A server whose start completes when it serves clients.
fn server_container_request() -> ContainerRequest<ZooKeeper> {
    ZooKeeper::default()
        .with_name(image_name())
        .with_tag(IMAGE_TAG)
        .with_label("zk-testkit", "image")
        .with_health_check(ready_check())
        .with_ready_conditions(vec![WaitFor::healthcheck()])
}

/// A container without a server. Its entry point has written all its files.
async fn start_idle_container() -> ContainerAsync<GenericImage> {
    let request = app_container_request(&["sh", "-c", "echo idle; exec sleep 1000"]);
    let request = request.with_ready_conditions(vec![WaitFor::message_on_stdout("idle")]);
    request.start().await.unwrap()
}

fn docker_inspect(object: &str, format: &str) -> String {
    let output = run_command("docker", &["inspect", "--format", format, object], "");
    output.trim_end().to_owned()
}

#[test]
fn the_release_image_is_within_its_size_limit() {
    let bytes: u64 = docker_inspect(image_name(), "{{.Size}}").parse().unwrap();
    assert!(bytes < 70_000_000, "{bytes} bytes");
}

#[tokio::test]
async fn a_single_server_serves_clients_when_its_start_completes() {
    let request = server_container_request().with_ready_conditions(Vec::new());
    let server = request.start().await.unwrap();
    exec_script(&server, "zkServer.sh status").await;
    let port = server.get_host_port_ipv4(ZooKeeper::CLIENT_PORT).await;
    let zk = Client::connect(format!("127.0.0.1:{}", port.unwrap())).await;
    zk.unwrap().create("/a", "hello").await.unwrap();
}

#[tokio::test]
async fn a_container_that_can_write_only_to_its_volumes_becomes_healthy_and_stops() {
    for user in ["0", "1000"] {
        let request = server_container_request()
            .with_readonly_rootfs(true)
            .with_user(user);
        let server = request.start().await.unwrap();
        let status = exec_script(&server, "zkServer.sh status").await;
        assert_eq!(status, "Mode: standalone");
        exec_script(&server, "zkCli.sh -server localhost create /a hello").await;
        let data = exec_script(&server, "zkCli.sh get /a | tail -n 1").await;
        assert_eq!(data, "hello");
        exec_script(&server, "zk top").await;
        let answer = exec_script(&server, "echo srvr | nc localhost 2181").await;
        assert!(answer.contains("Mode: standalone"), "{answer}");
        server.stop().await.unwrap();
        assert_eq!(server.exit_code().await.unwrap(), Some(0));
    }
}

#[tokio::test]
async fn the_server_uses_configuration_files_that_are_mounted_read_only() {
    let directory = tempfile::tempdir().unwrap();
    let files = [
        ("zoo.cfg", "dataDir=/data\nclientPort=2191\n"),
        ("zookeeper-env.sh", "WORDS=${UNSET}srvr,ruok\n"),
        (
            "java.env",
            "JVMFLAGS=-Dzookeeper.4lw.commands.whitelist=$WORDS\n",
        ),
    ];
    let mut request = server_container_request();
    for (name, text) in files {
        let file = directory.path().join(name);
        std::fs::write(&file, text).unwrap();
        let mount = Mount::bind_mount(file.to_str().unwrap(), format!("/conf/{name}"));
        request = request.with_mount(mount.with_access_mode(AccessMode::ReadOnly));
    }
    let server = request.start().await.unwrap();
    let answer = exec_script(&server, "echo ruok | nc localhost 2191").await;
    assert_eq!(answer, "imok");
}

#[tokio::test]
async fn a_read_only_container_keeps_the_membership_and_follows_its_variables() {
    let request = || {
        server_container_request()
            .with_readonly_rootfs(true)
            .with_env_var("ZOO_STANDALONE_ENABLED", "false")
            .with_env_var("ZOO_CFG_EXTRA", "reconfigEnabled=true skipACL=yes")
    };
    let first = request().start().await.unwrap();
    let observer = "server.2=localhost:2889:3889:observer";
    exec_script(&first, &format!("zkCli.sh reconfig -add '{observer};2182'")).await;
    first.stop().await.unwrap();

    let first_id = first.id().to_owned();
    let second = request()
        .with_host_config_modifier(move |host| host.volumes_from = Some(vec![first_id.clone()]))
        .with_env_var("ZOO_TICK_TIME", "1500")
        .with_env_var("ZOO_4LW_COMMANDS_WHITELIST", "*");
    let second = second.start().await.unwrap();
    let config = exec_script(&second, "echo conf | nc localhost 2181").await;
    assert!(config.contains(observer), "{config}");
    assert!(config.contains("tickTime=1500"), "{config}");
}

#[tokio::test]
async fn the_default_whitelist_serves_zk_doctor_and_yields_to_a_flag() {
    let flag = "-Dzookeeper.4lw.commands.whitelist=cons";
    let default = "conf, hash, load, mntr, ruok, srvr";
    for (flags, expected) in [("", default), (flag, "cons, srvr")] {
        let request = server_container_request().with_env_var("JVMFLAGS", flags);
        let server = request.start().await.unwrap();
        let effective = exec_script(&server, "zk-server check /conf/zoo.cfg").await;
        assert!(effective.contains(expected), "{effective}");
    }
}

#[tokio::test]
async fn the_usual_health_checks_succeed() {
    let request =
        server_container_request().with_env_var("ZOO_4LW_COMMANDS_WHITELIST", "srvr,ruok");
    let server = request.with_network("bridge").start().await.unwrap();
    let answer = exec_script(&server, "wget -qO- localhost:8080/commands/ruok").await;
    assert_eq!(
        answer,
        "{\n  \"command\" : \"ruok\",\n  \"error\" : null\n}"
    );
    let answer = exec_script(&server, "echo ruok | nc localhost 2181").await;
    assert_eq!(answer, "imok");

    for probe in [
        "nc -vz -w 3 localhost 2181",
        "echo ruok | nc -q 1 $(hostname) 2181 | grep imok",
        "echo ruok | timeout 2 nc -N localhost 2181 | grep imok",
        "curl -f http://localhost:8080/commands/ruok",
        "wget --no-verbose --tries=1 --spider http://localhost:8080/commands/ruok",
        "getent hosts $(hostname)",
        "./bin/zkServer.sh status",
        "/apache-zookeeper-*/bin/zkServer.sh status",
        "echo 'ls /' | bin/zkCli.sh -server localhost:2181 | grep zookeeper",
    ] {
        exec_script(&server, probe).await;
    }

    let address = server.get_bridge_ip_address().await.unwrap();
    let other_machine = start_idle_container().await;
    let probe = format!("wget -qO- http://{address}:8080/readyz");
    assert_eq!(exec_script(&other_machine, &probe).await, "ok");
}

/// Docker Swarm publishes only the names of healthy servers, and without names there is no quorum.
#[tokio::test]
async fn a_server_without_a_quorum_is_healthy_and_not_ready() {
    let members = "server.1=localhost:2888:3888;2181 server.2=unknown.invalid:2888:3888;2181";
    let request = app_container_request(&[])
        .with_env_var("ZOO_SERVERS", members)
        .with_ready_conditions(vec![WaitFor::healthcheck()]);
    let built_in = Healthcheck::empty().with_interval(Duration::from_secs(1));
    let server = request.with_health_check(built_in).start().await.unwrap();
    wait_until("the server answers", async || {
        let status = exec_script(&server, "! zkServer.sh status 2>&1").await;
        status.contains("not currently serving requests")
    })
    .await;
    exec_script(&server, "zkServer.sh alive").await;
}

#[tokio::test]
async fn a_server_that_hangs_or_has_ended_is_not_alive() {
    let shell = start_idle_container().await;
    let script = "set -e
        cp /conf/zoo_sample.cfg /tmp/other.cfg; zkServer.sh start /tmp/other.cfg
        zk --waitforconnection ls /; zkServer.sh alive
        killall -STOP zk-server; if zkServer.sh alive; then exit 1; fi
        killall -KILL zk-server; if zkServer.sh alive; then exit 1; fi";
    exec_script(&shell, script).await;
}

#[tokio::test]
async fn a_script_starts_restarts_and_stops_the_server() {
    let shell = start_idle_container().await;
    let script = "set -e
        zkServer.sh start; zk --waitforconnection create /a hello; zkServer.sh start || echo $?
        zkServer.sh restart; zk --waitforconnection get /a; zkCleanup.sh -n 3 >/dev/null
        zkServer.sh stop; zkServer.sh stop; zkServer.sh status || echo $?";
    let output = exec_script(&shell, script).await;
    let lines: Vec<_> = output
        .lines()
        .map(|line| line.split(" ... ").last().unwrap())
        .collect();
    let expected = [
        "STARTED",
        "Created /a",
        "already running",
        "1",
        "STOPPED",
        "STARTED",
        "hello",
        "STOPPED",
        "no zookeeper to stop",
        "1",
    ];
    assert_eq!(lines.len(), expected.len(), "{output}");
    assert!(
        lines
            .iter()
            .zip(expected)
            .all(|(line, prefix)| line.starts_with(prefix)),
        "{output}"
    );
}

#[tokio::test]
async fn other_start_commands_of_the_official_image_work() {
    for script in [
        "exec zkServer.sh start-foreground",
        "rm /conf/zoo.cfg /data/myid; /docker-entrypoint.sh; cat /data/myid; \
         bin/zkServer.sh start-foreground",
        "mkdir /etc/zk; mv /conf/zoo.cfg /etc/zk; ZOOCFGDIR=/etc/zk zkServer.sh start-foreground",
        "mv /conf/zoo.cfg /conf/a.cfg; ZOOCFG=a.cfg zkServer.sh start-foreground",
        "echo skipACL=true >>/conf/zoo.cfg; zkServer.sh start-foreground",
    ] {
        let request = app_container_request(&["bash", "-ec", script]);
        let server = request.start().await.unwrap();
        exec_script(&server, "zk --waitforconnection ls /").await;
    }
}

#[tokio::test]
async fn one_directory_can_be_both_volumes() {
    let directory = tempfile::tempdir().unwrap();
    let mount = |target| Mount::bind_mount(directory.path().to_str().unwrap(), target);
    for command in ["create /a hello", "get /a"] {
        let request = server_container_request().with_mount(mount("/data"));
        let server = request.with_mount(mount("/datalog")).start().await.unwrap();
        exec_script(&server, &format!("zk --waitforconnection {command}")).await;
        server.stop().await.unwrap();
    }
}

#[tokio::test]
async fn root_follows_no_link_and_runs_no_file_of_the_servers_user() {
    let directory = tempfile::tempdir().unwrap();
    for (name, target) in [("link", "/docker-entrypoint.sh"), ("broken", "/nowhere")] {
        std::os::unix::fs::symlink(target, directory.path().join(name)).unwrap();
    }
    let mount = Mount::bind_mount(directory.path().to_str().unwrap(), "/data");
    let server = server_container_request()
        .with_mount(mount)
        .start()
        .await
        .unwrap();
    let script = "gosu zookeeper sh -c 'echo \"id -u >>/tmp/users\" >/conf/java.env'
        for command in alive status stop; do zkServer.sh $command >/dev/null; done
        zkCleanup.sh >/dev/null; ln -sf /etc/injected /data/myid; /docker-entrypoint.sh
        sort -u /tmp/users; stat -c %U /docker-entrypoint.sh; test ! -e /etc/injected";
    assert_eq!(exec_script(&server, script).await, "1000\nroot");
}

#[tokio::test]
async fn only_the_server_can_read_a_generated_configuration() {
    let shell = start_idle_container().await;
    let script = "rm /conf/zoo.cfg; /docker-entrypoint.sh true
        ZOO_CONF_DIR=/missing /docker-entrypoint.sh true
        mkdir /of-root; ZOO_CONF_DIR=/of-root /docker-entrypoint.sh true
        stat -c '%a %u:%g' /conf/zoo.cfg /data/conf/zoo.cfg /of-root/zoo.cfg";
    let modes = "600 1000:1000\n600 1000:1000\n640 0:1000";
    assert_eq!(exec_script(&shell, script).await, modes);
}

#[tokio::test]
async fn the_volumes_get_a_new_owner_and_keep_their_group() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, "").unwrap();
    let group = file.metadata().unwrap().gid();
    let mount = Mount::bind_mount(directory.path().to_str().unwrap(), "/data");
    let request = server_container_request().with_mount(mount);
    let server = request.start().await.unwrap();
    let owners = exec_script(&server, "stat -c %u:%g /data /data/file").await;
    assert_eq!(owners, format!("1000:{group}\n1000:{group}"));
}

#[tokio::test]
async fn the_variables_of_other_images_are_refused_before_a_file_is_written() {
    let shell = start_idle_container().await;
    exec_script(&shell, "rm /conf/zoo.cfg /data/myid").await;
    for (variable, replacement) in [
        ("ZOO_ENABLE_AUTH=yes", "JAAS file in SERVER_JVMFLAGS"),
        ("ZOO_SERVER_PASSWORDS=hidden", "JAAS file"),
        ("ZOO_CLIENT_PASSWORD_FILE=/hidden", "JAAS file"),
        ("ZOO_TLS_CLIENT_ENABLE=true", "TLS into ZOO_CFG_EXTRA"),
        ("ZOO_SERVER_ID=2", "use ZOO_MY_ID"),
        ("ZOO_SERVERS=a:2888:3888,b:2888:3888", "server.1=HOST"),
        ("ZOO_CFG_snapCount=5", "zoo.cfg into ZOO_CFG_EXTRA"),
        ("ALLOW_ANONYMOUS_LOGIN=yes", "remove it"),
        ("ZOOKEEPER_CLIENT_PORT=2181", "the client port is 2181"),
        ("ZOOKEEPER_SERVERS=a:2888:3888", "server.1=HOST"),
        ("ZOOKEEPER_TICK_TIME=2000", "use ZOO_TICK_TIME"),
        ("ZOOKEEPER_SSL_QUORUM=true", "TLS into ZOO_CFG_EXTRA"),
        ("KAFKA_OPTS=-Da=hidden", "use SERVER_JVMFLAGS"),
    ] {
        let script = format!("{variable} /docker-entrypoint.sh true 2>&1; echo $?");
        let output = exec_script(&shell, &script).await;
        let (name, _) = variable.split_once('=').unwrap();
        assert!(output.contains(&format!("\n  {name}")), "{output}");
        assert!(output.contains(replacement), "{output}");
        assert!(!output.contains("hidden"), "{output}");
        assert!(output.ends_with("\n2"), "{output}");
    }
    exec_script(&shell, "test ! -e /conf/zoo.cfg -a ! -e /data/myid").await;
    let client = "ZOOKEEPER_SERVERS=a:2181 /docker-entrypoint.sh zk --version";
    exec_script(&shell, client).await;
}

#[tokio::test]
async fn no_empty_tree_begins_beside_the_data_of_another_image() {
    let shell = start_idle_container().await;
    let script = "rm /conf/zoo.cfg; mkdir -p /data/data/version-2
        timeout 60 /docker-entrypoint.sh zkServer.sh start-foreground 2>&1; echo $?";
    let output = exec_script(&shell, script).await;
    assert!(output.contains("set ZOO_DATA_DIR=/data/data,"), "{output}");
    assert!(output.ends_with("\n2"), "{output}");
}

#[tokio::test]
async fn a_server_starts_with_the_variables_that_kubernetes_sets_for_services() {
    let mut request = server_container_request();
    for service in ["ZOO", "ZOO_TLS", "ZOOKEEPER", "ZOOKEEPER_CLIENT"] {
        for (suffix, value) in [
            ("SERVICE_HOST", "192.0.2.1"),
            ("SERVICE_PORT", "2181"),
            ("SERVICE_PORT_CLIENT", "2181"),
            ("PORT", "tcp://192.0.2.1:2181"),
            ("PORT_2181_TCP", "tcp://192.0.2.1:2181"),
            ("PORT_2181_TCP_ADDR", "192.0.2.1"),
        ] {
            request = request.with_env_var(format!("{service}_{suffix}"), value);
        }
    }
    let server = request.start().await.unwrap();
    exec_script(&server, "zkServer.sh status").await;
}

#[tokio::test]
async fn the_default_limits_are_those_of_the_chart() {
    let server = server_container_request().start().await.unwrap();
    let config = exec_script(&server, "cat /conf/zoo.cfg").await;
    assert!(config.contains("initLimit=10\nsyncLimit=5\n"), "{config}");
}

#[tokio::test]
async fn each_variable_of_the_official_image_sets_its_lines() {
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
    let mut request = server_container_request();
    for (variable, _) in variables {
        let (name, value) = variable.split_once('=').unwrap();
        request = request.with_env_var(name, value);
    }
    let server = request.start().await.unwrap();
    let config = exec_script(&server, "cat /conf/zoo.cfg").await;
    for (variable, lines) in variables {
        assert!(config.contains(lines), "{variable}: {config}");
    }
    assert_eq!(exec_script(&server, "cat /data/myid").await, "3");
    let effective = exec_script(&server, "zk-server check /conf/zoo.cfg").await;
    assert!(effective.contains("77777"), "{effective}");
}

#[tokio::test]
async fn a_schedule_has_its_time_zone_without_a_database_in_the_image() {
    let server = server_container_request().start().await.unwrap();
    let script = "test ! -e /usr/share/zoneinfo && \
                  timeout 5 zk cron --zone Asia/Kolkata /job '0 12 * * *' -- true; zk get /job";
    let status = exec_script(&server, script).await;
    assert!(status.contains("T06:30:00Z"), "{status}");
}
