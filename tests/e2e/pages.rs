//! A million children are listed in pages, with constant memory in the client and the server.

use zk_client::Client;
use zk_tests::{ServerKind, ServerProcess, ServerSettings, peak_memory_bytes};

const CHILDREN: usize = 1_000_000;
const CHILDREN_PER_TXN: usize = 10_000;
/// All pages together have about 90 MB.
const MEMORY_GROWTH_BYTES_MAX: u64 = 24 << 20;

#[tokio::test]
async fn a_million_children_are_listed_in_constant_memory() {
    let dir = tempfile::tempdir().unwrap();
    let settings = ServerSettings::new(dir.path());
    let server = ServerProcess::start(ServerKind::Ours, &settings);
    let zk = Client::connect(&server.address().to_string())
        .await
        .unwrap();
    zk.ensure("/d").await.unwrap();
    for first in (0..CHILDREN).step_by(CHILDREN_PER_TXN) {
        let paths = (first..first + CHILDREN_PER_TXN).map(|number| format!("/d/{number:07}"));
        let txn = paths.fold(zk.txn(), |txn, path| txn.create(path, "data"));
        txn.await.unwrap();
    }

    let pids = [server.pid(), std::process::id()];
    let before = pids.map(reset_peak_memory);
    let (mut pages, mut count) = (zk.child_pages("/d").with_data(), 0);
    while let Some(page) = pages.try_next().await.unwrap() {
        for child in page.children {
            assert_eq!(child.name.parse(), Ok(count));
            assert_eq!(child.node.unwrap().data, "data");
            count += 1;
        }
    }
    assert_eq!(count, CHILDREN);
    for (pid, before) in pids.into_iter().zip(before) {
        let growth = peak_memory_bytes(pid).saturating_sub(before);
        assert!(growth < MEMORY_GROWTH_BYTES_MAX, "{pid} grew by {growth}");
    }
}

/// Lets the peak begin again at the current memory, and returns it (`proc_pid_clear_refs(5)`).
fn reset_peak_memory(pid: u32) -> u64 {
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
    peak_memory_bytes(pid)
}
