//! Compares the audit log with the lines that Apache's server wrote for the same requests.

use rustix::process::Signal;
use tempfile::tempdir;
use zk_proto::{Acl, CreateMode, Id, MultiOp, Perms, Reconfig, Request, Zxid};
use zk_testkit::raw::set_data;

use crate::binary::{start_foreground, stop_with_signal};
use crate::common::{create_request_with_mode, digest_auth_request, open_session};

fn delete_request(path: &str) -> Request {
    Request::Delete {
        path: path.to_owned(),
        version: -1,
    }
}

fn set_acl_request(path: &str, acl: Vec<Acl>) -> Request {
    Request::SetAcl {
        path: path.to_owned(),
        acl,
        version: -1,
    }
}

fn multi_request(requests: Vec<Request>) -> Request {
    let ops = requests.into_iter().map(|request| match request {
        Request::Create(create) => MultiOp::Create(create),
        Request::Delete { path, version } => MultiOp::Delete { path, version },
        Request::SetData {
            path,
            data,
            version,
        } => MultiOp::SetData {
            path,
            data,
            version,
        },
        Request::Exists { path, .. } => MultiOp::Check { path, version: 1 },
        other => panic!("{other:?} cannot be in a multi"),
    });
    Request::Multi(ops.collect())
}

/// The requests of the recording, in order.
fn recorded_requests() -> Vec<Request> {
    use CreateMode::{Ephemeral, EphemeralSequential, Persistent, PersistentSequential};
    let create = |path: &str, mode| create_request_with_mode(path, b"x", mode);
    let digest = Acl::new(Perms::READ | Perms::WRITE, Id::new("digest", "bob:hash"));
    let path = "/a/m".to_owned();
    let check = Request::Exists { path, watch: false };
    vec![
        create("/a", Persistent),
        digest_auth_request("bob:secret"),
        create("/a/e", Ephemeral),
        create("/a/s-", PersistentSequential),
        create("/a/es-", EphemeralSequential),
        set_data("/a", b"y"),
        set_acl_request("/a", vec![Acl::open(), digest]),
        create("/a", Persistent),
        delete_request("/nothing"),
        set_data("/nothing", b""),
        set_acl_request("/nothing", vec![Acl::open()]),
        create("/a/s-", PersistentSequential),
        multi_request(vec![
            create("/a/m", Persistent),
            set_data("/a/m", b"1"),
            check,
            create("/a/m-", PersistentSequential),
            delete_request("/a/m"),
        ]),
        multi_request(vec![
            create("/a/m2", Persistent),
            delete_request("/nothing"),
        ]),
        Request::Reconfig(Reconfig {
            joining: Some("server.2=localhost:1:2;3".to_owned()),
            leaving: None,
            new_members: None,
            current_config: Zxid(-1),
        }),
        delete_request("/a/s-0000000001"),
        digest_auth_request("b\tob:secret"),
        set_data("/a", b"z"),
        create("/a/ü", Persistent),
        Request::CloseSession,
    ]
}

/// The level and the fields of a line. Fields that differ between two runs are left out.
fn comparable_fields(line: &str) -> Vec<String> {
    let (level, fields) = line.trim_start().split_once(' ').unwrap();
    let mut fields: Vec<_> = fields.split('\t').map(str::to_owned).collect();
    fields.retain(|field| !field.starts_with("session="));
    let is_client = fields.iter().any(|field| field.starts_with("ip="));
    match fields.iter_mut().find(|field| field.starts_with("user=")) {
        // The order of the names does not matter.
        Some(user) if is_client => {
            let mut names: Vec<_> = user["user=".len()..].split(',').collect();
            names.sort_unstable();
            *user = names.join(",");
        }
        // The user of the operating system.
        Some(user) => user.clear(),
        None => {}
    }
    fields.insert(0, level.to_owned());
    fields
}

#[tokio::test]
async fn the_audit_lines_are_the_same_as_those_of_apache() {
    let dir = tempdir().unwrap();
    let lines = "admin.enableServer=false\naudit.enable=true\nreconfigEnabled=true\n";
    let (child, address, log) = start_foreground(dir.path(), lines);
    let mut client = open_session(address).await;
    for request in recorded_requests() {
        client.send(&[request]).await.unwrap();
        client.receive_header().await.unwrap();
    }
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));

    let log = std::fs::read_to_string(log).unwrap();
    let lines = log.lines().filter_map(|line| {
        let (head, fields) = line.split_once(" audit: ")?;
        Some(format!("{} {fields}", head.rsplit(' ').next()?))
    });
    let mut ours: Vec<_> = lines.map(|line| comparable_fields(&line)).collect();
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/audit.txt");
    let golden = std::fs::read_to_string(golden).unwrap();
    // Three differences are intended. docs/contributors/apache-differences.md explains them.
    let golden = golden
        .replace("b\tob", "b\\tob")
        .replace(":hash:", ":x:")
        .replace(
            "m-0000000005\t",
            "m-0000000005\tznode_type=persistent_sequential\t",
        );
    let mut apaches: Vec<_> = golden.lines().map(comparable_fields).collect();
    // A server can delete the ephemeral znodes of a session in any order.
    ours.sort_unstable();
    apaches.sort_unstable();
    assert_eq!(ours, apaches);
}
