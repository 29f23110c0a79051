//! Runs etcd with its default settings as the members of an [`Ensemble`], and uses its HTTP
//! gateway.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use zk_tests::{Ensemble, wait_until};

use crate::deployment::SESSION_AND_START_TIMEOUT;
use crate::read_output;

const PEER_PORT: u16 = 2380;
/// A follower forwards a write to a failed leader, and then waits for seconds. So the client gives
/// up early, and repeats the write.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) fn read_version() -> Result<String> {
    let output = read_output(Command::new("etcd").arg("--version")).context(
        "etcd is missing: run `micromamba create -p DIR -c conda-forge etcd`, add DIR/bin to PATH",
    )?;
    let version = output.split_whitespace().nth(2);
    Ok(version.context("etcd prints no version")?.to_owned())
}

/// Gives each member a launcher that becomes etcd instead of the member's own server.
pub(crate) fn replace_servers(ensemble: &mut Ensemble) {
    let peer_url = |address: SocketAddr| format!("http://{}:{PEER_PORT}", address.ip());
    let members = ensemble.sids().into_iter();
    let members = members.map(|sid| format!("{sid}={}", peer_url(ensemble.address(sid))));
    let cluster = Vec::from_iter(members).join(",");
    for sid in ensemble.sids() {
        let address = ensemble.address(sid);
        let data_dir = ensemble.data_dir(sid).join("etcd");
        let mut launcher = vec![
            "env".to_owned(),
            format!("ETCD_NAME={sid}"),
            format!("ETCD_DATA_DIR={}", data_dir.display()),
            format!("ETCD_INITIAL_CLUSTER={cluster}"),
            format!("ETCD_LISTEN_PEER_URLS={}", peer_url(address)),
            format!("ETCD_INITIAL_ADVERTISE_PEER_URLS={}", peer_url(address)),
            format!("ETCD_LISTEN_CLIENT_URLS=http://{address}"),
            format!("ETCD_ADVERTISE_CLIENT_URLS=http://{address}"),
        ];
        launcher.extend(["sh", "-c", "exec etcd"].map(String::from));
        ensemble.configure(sid, |mut settings| {
            settings.launcher.extend(launcher);
            settings
        });
    }
}

/// Waits until all members name the same leader, and returns its number.
pub(crate) fn wait_for_leader(ensemble: &Ensemble) -> Result<u8> {
    let mut leader = None;
    wait_until("etcd has a leader", SESSION_AND_START_TIMEOUT, || {
        leader = find_leader(ensemble);
        leader.is_some()
    });
    leader.context("etcd has no leader")
}

fn find_leader(ensemble: &Ensemble) -> Option<u8> {
    let (mut leader_ids, mut leader) = (Vec::new(), None);
    for sid in ensemble.sids() {
        let status = post(ensemble.address(sid), "maintenance/status", "{}").ok()?;
        let leader_id = status.get("leader")?;
        if status.pointer("/header/member_id") == Some(leader_id) {
            leader = Some(sid);
        }
        leader_ids.push(leader_id.clone());
    }
    leader_ids.dedup();
    leader.filter(|_| leader_ids.len() == 1)
}

pub(crate) fn write_once(server: SocketAddr) -> Result<()> {
    post(server, "kv/put", r#"{"key":"YQ=="}"#).map(drop)
}

fn post(server: SocketAddr, path: &str, body: &str) -> Result<Value> {
    let mut socket = TcpStream::connect_timeout(&server, ANSWER_TIMEOUT)?;
    socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    let length = body.len();
    let request = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}");
    socket.write_all(request.as_bytes())?;
    let mut response = String::new();
    socket.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    ensure!(head.starts_with("HTTP/1.0 200"), "etcd sent {response}");
    Ok(body.parse()?)
}
