//! Compose files: the project's own, and the one in the documentation of the image `zookeeper`.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use zk_client::Client;

use crate::common::{image_name, run_cleanup_command, run_command};

/// The services of a compose file. Dropping this removes them, even if the test has failed.
struct ComposeProject {
    file: PathBuf,
    _directory: TempDir,
}

impl ComposeProject {
    fn start(name: &str, text: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        // Compose uses the name of the directory for everything that it creates.
        let file = directory.path().join(name).join("compose.yaml");
        std::fs::create_dir(file.parent().unwrap()).unwrap();
        std::fs::write(&file, text).unwrap();
        let project = Self {
            file,
            _directory: directory,
        };
        project.run_compose(&["up", "--detach"]);
        project
    }

    fn run_compose(&self, arguments: &[&str]) -> String {
        let file = ["--file", self.file.to_str().unwrap()];
        run_command("docker-compose", &[&file, arguments].concat(), "")
    }
}

impl Drop for ComposeProject {
    fn drop(&mut self) {
        let file = self.file.to_str().unwrap();
        run_cleanup_command("docker-compose", &["--file", file, "down", "--volumes"]);
    }
}

fn free_ports<const N: usize>() -> [u16; N] {
    let probes = [(); N].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
    probes.map(|probe| probe.local_addr().unwrap().port())
}

/// Writes through one server, and reads through each.
async fn assert_is_one_ensemble(ports: &[u16]) {
    let connect = |port: &u16| Client::connect(format!("127.0.0.1:{port}"));
    let writer = connect(ports.first().unwrap()).await.unwrap();
    writer.create("/a", "hello").await.unwrap();
    for port in ports {
        let reader = connect(port).await.unwrap();
        reader.sync("/a").await.unwrap();
        let node = reader.get("/a").await.unwrap();
        assert_eq!(&node.data[..], b"hello", "port {port}");
    }
}

#[tokio::test]
async fn the_compose_file_starts_three_servers_and_an_observer() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/docker/compose.yaml");
    let mut text = std::fs::read_to_string(file).unwrap();
    assert!(text.contains(&format!("image: {}\n", image_name())));
    let [console, ports @ ..] = free_ports::<5>();
    text = text.replace("127.0.0.1:8080:", &format!("127.0.0.1:{console}:"));
    for (documented, free) in (2181..).zip(ports) {
        let (documented, free) = (format!("{documented}:2181"), format!("{free}:2181"));
        assert!(text.contains(&documented));
        text = text.replace(&documented, &free);
    }
    let project = ComposeProject::start("zk-tests-own", &text);
    assert_is_one_ensemble(&ports).await;
    let status = ["exec", "-T", "zoo4", "zkServer.sh", "status"];
    assert_eq!(project.run_compose(&status), "Mode: observer\n");
    let published = project.run_compose(&["port", "zoo1", "8080"]);
    assert_eq!(published, format!("127.0.0.1:{console}\n"));
    let words = "for word in cons wchs wchc; do echo $word | nc zoo2 2181; done";
    let answers = project.run_compose(&["exec", "-T", "zoo1", "sh", "-c", words]);
    assert!(answers.contains("Total watches"), "{answers}");
    assert!(!answers.contains("whitelist"), "{answers}");
}

#[tokio::test]
async fn a_compose_file_of_the_official_image_needs_only_another_image_name() {
    let (image, ports) = (image_name(), free_ports::<3>());
    let services = (1..).zip(ports).map(|(id, port)| {
        format!(
            "  zoo{id}:
    image: {image}
    restart: always
    hostname: zoo{id}
    ports:
      - {port}:2181
    environment:
      ZOO_MY_ID: {id}
      ZOO_SERVERS: server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 \
                   server.3=zoo3:2888:3888;2181
"
        )
    });
    let text = format!(
        "version: '3.1'\n\nservices:\n{}",
        services.collect::<String>()
    );
    let _project = ComposeProject::start("zk-tests-official", &text);
    assert_is_one_ensemble(&ports).await;
}
