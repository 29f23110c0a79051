//! Tests that print and verify files of Apache ZooKeeper 3.8.0.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;
use tokio::process::Command;
use zk_testkit::TestServer;

use super::{ZkOutput, run_zk_with_input, wait_for_output};

pub(super) fn golden_file(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/golden/data")
        .join(file)
}

pub(super) async fn run_zk_on_file(args: &[&str], file: &Path) -> ZkOutput {
    let mut command = Command::new(env!("CARGO_BIN_EXE_zk"));
    command
        .arg("files")
        .args(args)
        .arg(file)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    wait_for_output(command.spawn().unwrap()).await
}

#[tokio::test]
async fn all_transactions_of_a_log_are_printed() {
    let file = golden_file("one-log/version-2/log.1");
    let lines = run_zk_on_file(&["--json", "txnlog"], &file).await.json();
    let (summary, txns) = lines.split_last().unwrap();
    assert_eq!(summary["transactions"], txns.len());
    assert_eq!(summary["first_zxid"], "0x1");
    assert_eq!(summary["last_zxid"], "0xb4");
    for (zxid, txn) in (1..).zip(txns) {
        assert_eq!(txn["zxid"], format!("{zxid:#x}"));
    }
    let text = run_zk_on_file(&["txnlog"], &file).await;
    for op in [
        "createSession",
        "create \"",
        "setData",
        "setACL",
        "multi [",
        "createTTL",
        "error",
    ] {
        assert!(text.text().contains(op), "{op}");
    }
    let quiet = run_zk_on_file(&["txnlog", "--quiet"], &file).await;
    assert_eq!(quiet.text().lines().count(), 1);
}

#[tokio::test]
async fn a_snapshot_is_printed_as_lines_that_can_be_loaded() {
    let file = golden_file("many-files/version-2/snapshot.b4");
    let lines = run_zk_on_file(&["--json", "snapshot"], &file).await.json();
    let summary = lines.last().unwrap();
    assert_eq!(summary["znodes"], count_with_field(&lines, "path"));
    assert_eq!(summary["sessions"], count_with_field(&lines, "session"));
    for kind in ["persistent", "ephemeral", "container", "ttl"] {
        assert!(lines.iter().any(|line| line["kind"] == kind), "{kind}");
    }
    let text = run_zk_on_file(&["snapshot"], &file).await;
    let expected = "----\n/zookeeper/config\ncZxid = 0x0\n";
    assert!(text.text().contains(expected), "{}", text.out);

    let server = TestServer::start_with(|config| config.core.extended_types = true)
        .await
        .unwrap();
    let json = run_zk_on_file(&["--json", "snapshot"], &file).await.out;
    let loaded = run_zk_with_input(&server, &["--json", "load"], &json)
        .await
        .json();
    let ephemeral = lines
        .iter()
        .filter(|line| line["kind"] == "ephemeral")
        .count();
    let znodes = count_with_field(&lines, "path");
    assert_eq!(
        loaded[1]["created"],
        znodes - ephemeral - BUILT_IN_NODE_COUNT
    );
}

/// The number of lines that have this field.
fn count_with_field(lines: &[Value], name: &str) -> usize {
    lines.iter().filter(|line| line.get(name).is_some()).count()
}

/// The znodes `/`, `/zookeeper`, `/zookeeper/config` and `/zookeeper/quota`.
const BUILT_IN_NODE_COUNT: usize = 4;

#[tokio::test]
async fn an_error_contains_the_file_and_the_offset_of_the_corruption() {
    let dir = tempfile::tempdir().unwrap();
    for (verb, file) in [
        ("txnlog", "one-log/version-2/log.1"),
        ("snapshot", "many-files/version-2/snapshot.b4"),
    ] {
        let mut bytes = std::fs::read(golden_file(file)).unwrap();
        bytes[2000] ^= 1;
        let corrupt = dir.path().join(verb);
        std::fs::write(&corrupt, bytes).unwrap();
        let run = run_zk_on_file(&[verb, "--quiet"], &corrupt).await;
        assert_eq!(run.code, Some(1), "{verb}: {}", run.out);
        let expected = format!("{}: corrupt at offset ", corrupt.display());
        assert!(run.err.contains(&expected), "{}", run.err);
    }
}

/// A corrupt or incomplete file must always cause an error with the offset, and nothing else.
#[tokio::test]
async fn truncated_files_and_flipped_bits_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    for (verb, file, covered) in [
        // No checksum covers the database id in a log's header, nor the zeros at the end of a log.
        ("txnlog", "many-files/version-2/log.2e", 16..8000),
        ("snapshot", "many-files/version-2/snapshot.14", 0..7034),
    ] {
        let whole = std::fs::read(golden_file(file)).unwrap();
        let corrupt = dir.path().join(verb);
        for round in 0..40 {
            let at = covered.start + (covered.end - covered.start) * round / 40;
            let mut flipped = whole.clone();
            flipped[at] ^= 1 << (round % 8);
            std::fs::write(&corrupt, flipped).unwrap();
            let run = run_zk_on_file(&[verb, "--quiet"], &corrupt).await;
            assert_eq!(run.code, Some(1), "{verb} with a flip at {at}: {}", run.out);
            assert!(run.err.contains("corrupt at offset"), "{}", run.err);
            std::fs::write(&corrupt, &whole[..at]).unwrap();
            let run = run_zk_on_file(&["--json", verb], &corrupt).await;
            // A log can end after any entry.
            assert!(
                matches!(run.code, Some(0 | 1)),
                "{verb} cut at {at}: {}",
                run.err
            );
            if run.code == Some(1) {
                let error: Value = serde_json::from_str(&run.err).unwrap();
                let message = error["error"]["message"].as_str().unwrap();
                assert!(message.contains("corrupt at offset"), "{message}");
            } else {
                assert_eq!(verb, "txnlog", "cut at {at}");
            }
        }
    }
}

#[tokio::test]
async fn an_error_contains_the_path_of_a_missing_file() {
    for verb in ["txnlog", "snapshot"] {
        let run = run_zk_on_file(&[verb], Path::new("/no/such/file")).await;
        run.assert_exit(1, "/no/such/file");
    }
}
