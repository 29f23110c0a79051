//! kazoo works with our server as with Apache's: `scripts/kazoo_tour.py` prints the same lines with
//! both, even across a restart of the server.

use std::fs;
use std::process::Command;

use zk_testkit::FaultProxy;
use zk_tests::{ServerKind, ServerProcess, ServerSettings, python_interpreter};

use super::protection::{Deployment, Protection, TIMEOUT_WITHOUT_PINGS_MS};
use crate::common::{python_command, run_command, send_input, spawn_piped};

/// The output of the tour, with any server.
const EXPECTED_OUTPUT: &str = include_str!("../scripts/kazoo_tour.expected");

#[tokio::test(flavor = "multi_thread")]
async fn kazoo_tours_our_server() {
    run_kazoo_script(ServerKind::Ours, Protection::None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kazoo_tours_apaches_server() {
    run_kazoo_script(ServerKind::Apache, Protection::None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kazoo_tours_our_server_with_tls_and_sasl() {
    run_kazoo_script(ServerKind::Ours, Protection::TlsAndSasl).await;
}

async fn run_kazoo_script(kind: ServerKind, protection: Protection) {
    let directory = tempfile::tempdir().unwrap();
    let deployment = Deployment::new(directory.path(), protection);
    // Sessions may be as short as a second, so that an abandoned session ends soon.
    let settings = deployment
        .settings
        .clone()
        .set("tickTime", "500")
        .set("maxSessionTimeout", TIMEOUT_WITHOUT_PINGS_MS);
    let mut server = Some(ServerProcess::start(kind, &settings));
    let address = server.as_ref().unwrap().address();
    let target = deployment.address(server.as_ref().unwrap());
    // Only Apache's server needs the proxy, which cannot forward TLS.
    let proxy = match kind {
        ServerKind::Apache => Some(FaultProxy::start(target).await.unwrap()),
        ServerKind::Ours => None,
    };
    let hosts = proxy.as_ref().map_or(target, FaultProxy::address);
    let errors = directory.path().join("kazoo.err");
    let mut command = python_command("kazoo_tour.py", &hosts.to_string());
    command.env("KAZOO_OPTIONS", deployment.kazoo_options.to_string());
    command.env("PYTHONIOENCODING", "utf-8");
    let (mut kazoo, lines) = spawn_piped(command.stderr(fs::File::create(&errors).unwrap()));
    let mut printed = String::new();
    for line in lines {
        let line = line.unwrap();
        printed.push_str(&line);
        printed.push('\n');
        if line == "restart" {
            // A client that connects just when Apache's server begins to listen gets no answer for
            // as long as its session lasts.
            let _refusal = proxy.as_ref().map(FaultProxy::refuse_connections);
            _ = server.take().unwrap().stop();
            server = Some(ServerProcess::start_at(kind, &settings, address));
            send_input(&mut kazoo, "go on\n");
        }
    }
    let status = kazoo.wait().unwrap();
    let errors = fs::read_to_string(errors).unwrap();
    assert!(status.success(), "{status}: {printed}{errors}");
    assert_eq!(printed, EXPECTED_OUTPUT, "{errors}");
}

#[test]
fn the_script_of_the_readme_works_as_printed() {
    let directory = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(ServerKind::Ours, &ServerSettings::new(directory.path()));
    let readme = include_str!("../../README.md");
    let (_, script) = readme.split_once("```python\n").unwrap();
    let (script, _) = script.split_once("```").unwrap();
    let start = "zk.start()\n";
    let script = script
        .replace("127.0.0.1:2181", &server.address().to_string())
        .replace(start, &format!("{start}zk.create('/a', b'again')\n"));
    let (printed, errors) =
        run_command(Command::new(python_interpreter()).args(["-c", &script]), "");
    assert_eq!(printed, "a is b'again'\n", "{errors}");
}
