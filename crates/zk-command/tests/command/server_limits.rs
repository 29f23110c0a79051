//! Commands with many requests finish on a server that drops some, or accepts only short ones.

use std::fmt::Write as _;

use zk_testkit::{ErrorCode, OpCode, TestServer};

use super::{run_zk, run_zk_with_args, run_zk_with_input};

/// The lines of `/t` and of 100 children with 1,000 bytes.
fn make_dump() -> String {
    let mut dump = "{\"path\":\"/t\",\"data\":\"\"}\n".to_owned();
    let data = "x".repeat(1_000);
    for child in 0..100 {
        writeln!(dump, r#"{{"path":"/t/{child}","data":"{data}"}}"#).unwrap();
    }
    dump
}

#[tokio::test]
async fn a_load_finishes_under_a_limit_that_only_the_server_knows() {
    for limit_bytes in [4_096, 50_000, 1_000_000] {
        let line = format!("jute.maxbuffer={limit_bytes}");
        let server = TestServer::start_with_config(&line).await.unwrap();
        let load = run_zk_with_input(&server, &["load"], &make_dump()).await;
        assert!(load.text().contains("101 created"), "{}", load.out);
    }
}

#[tokio::test]
async fn a_throttled_request_ends_no_command_for_a_subtree() {
    let server = TestServer::start().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("dump");
    std::fs::write(&file, make_dump()).unwrap();
    let load = format!("load {}", file.display());
    let list = OpCode::GET_CHILDREN2;
    for (line, ops, line_count) in [
        (&*load, &[OpCode::GET_DATA, OpCode::MULTI][..], None),
        ("ls -R /t", &[list], Some(101)),
        ("tree /t", &[list], Some(101)),
        ("recipes /t", &[list], Some(0)),
        ("dump /t", &[list, OpCode::GET_ACL], Some(101)),
        ("setAcl -R /t world:anyone:cdra", &[OpCode::SET_ACL], None),
        ("deleteall /t", &[list, OpCode::MULTI], None),
    ] {
        let proxy = server.proxy().await.unwrap();
        let throttle = |op| proxy.inject_error(op, ErrorCode::THROTTLED_OP);
        let faults = Vec::from_iter(ops.repeat(3).into_iter().map(throttle));
        let address = proxy.connect_string();
        let mut args = vec!["--no-extensions", "--server", &address];
        args.extend(line.split(' '));
        let run = run_zk_with_args(&server, &args).await;
        let printed_count = run.text().lines().count();
        assert_eq!(line_count.unwrap_or(printed_count), printed_count, "{line}");
        for fault in faults {
            super::with_hang_timeout(fault.wait_until_triggered()).await;
        }
    }
    run_zk(&server, "stat /t").await.assert_exit(1, "not exist");
}
