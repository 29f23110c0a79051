//! Clients cannot make the server retain more than its memory budget, or lose lines of the audit
//! log.

use std::process::Child;

use bytes::{BufMut as _, BytesMut};
use rustix::process::Signal;
use tempfile::tempdir;
use zk_proto::{MultiOp, ReadOp, Request};
use zk_testkit::raw::{get_data, set_data};

use crate::binary::{start_foreground, stop_with_signal};
use crate::common::{
    assert_contains, create_request, digest_auth_request, open_session, try_send, wait_until,
};

const BUDGET_BYTES: usize = 32 << 20;

fn peak_memory_bytes(child: &Child) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    peak.unwrap()
        .trim_matches([' ', '\t', 'k', 'B'])
        .parse::<usize>()
        .unwrap()
        << 10
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn clients_that_do_not_read_stay_within_the_memory_budget() {
    let dir = tempdir().unwrap();
    let lines = format!("admin.enableServer=false\nlimits.memoryBytes={BUDGET_BYTES}\n");
    let (child, address, log) = start_foreground(dir.path(), &lines);
    let mut good = open_session(address).await;
    for number in 0..100 {
        let path = format!("/{number:0>2000}");
        good.call_ok(create_request(&path, b"")).await.unwrap();
    }
    let before = peak_memory_bytes(&child);
    let (path, watch) = ("/".to_owned(), false);
    // Each reply has 20 MB, so only one fits.
    let lists = [Request::MultiRead(vec![
        ReadOp::GetChildren { path, watch };
        100
    ])];
    let mut lazy = Vec::new();
    for _ in 0..20 {
        let mut client = open_session(address).await;
        assert!(try_send(&mut client, &lists).await);
        lazy.push(client);
    }
    let evictions = || {
        std::fs::read_to_string(&log)
            .unwrap()
            .matches("uses the most memory")
            .count()
    };
    wait_until("19 clients are disconnected", async || evictions() >= 19).await;
    good.call_ok(get_data("/")).await.unwrap();
    let growth = peak_memory_bytes(&child) - before;
    // The allocator rounds up, and keeps freed memory for a while.
    assert!(growth < 3 * BUDGET_BYTES, "{growth}");
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
}

#[tokio::test]
async fn incomplete_requests_count_in_the_memory_budget() {
    let dir = tempdir().unwrap();
    let lines = "admin.enableServer=false\nlimits.memoryBytes=4000000\n";
    let (child, address, log) = start_foreground(dir.path(), lines);
    let mut good = open_session(address).await;
    let mut frame = BytesMut::new();
    frame.put_u32(1_000_000);
    frame.put_bytes(0, 900_000);
    let mut slow = Vec::new();
    for _ in 0..10 {
        let mut client = open_session(address).await;
        // The server may disconnect this client before it has sent everything.
        _ = client.send_bytes(&frame).await;
        slow.push(client);
    }
    let evictions = || {
        std::fs::read_to_string(&log)
            .unwrap()
            .matches("uses the most memory")
            .count()
    };
    wait_until("6 clients are disconnected", async || evictions() >= 6).await;
    good.call_ok(get_data("/")).await.unwrap();
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
}

#[tokio::test]
async fn each_change_of_a_large_multi_has_a_short_audit_line() {
    const CHANGES: usize = 20_000;
    let dir = tempdir().unwrap();
    let lines = "admin.enableServer=false\naudit.enable=true\n";
    let (child, address, log) = start_foreground(dir.path(), lines);
    let mut client = open_session(address).await;
    let login = format!("{}:secret", "x".repeat(4_000)).leak();
    client.call_ok(digest_auth_request(login)).await.unwrap();
    let Request::SetData {
        path,
        data,
        version,
    } = set_data("/", b"")
    else {
        unreachable!("it is a setData");
    };
    let ops = vec![
        MultiOp::SetData {
            path,
            data,
            version
        };
        CHANGES
    ];
    client.call_ok(Request::Multi(ops)).await.unwrap();
    assert_eq!(stop_with_signal(child, Signal::TERM), Some(0));
    let log = std::fs::read_to_string(log).unwrap();
    assert_eq!(log.matches("operation=setData").count(), CHANGES);
    assert!(log.len() < CHANGES * 500, "{}", log.len());
    assert_contains(&log, "operation=serverStop");
}
