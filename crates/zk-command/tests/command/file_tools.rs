//! Tests of `snapshot-diff`, `snapshot-top` and `purge` on files of Apache ZooKeeper 3.8.0.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::inspect::{golden_file, run_zk_on_file};

fn golden_snapshot(zxid: &str) -> PathBuf {
    golden_file(&format!("many-files/version-2/snapshot.{zxid}"))
}

/// The lines of the JSON output that have a path, by that path.
async fn lines_by_path(args: &[&str], file: &Path) -> BTreeMap<String, Value> {
    let output = run_zk_on_file(&[&["--json"], args].concat(), file).await;
    let with_path = |line: Value| Some((line.get("path")?.as_str()?.to_owned(), line));
    output.json().into_iter().filter_map(with_path).collect()
}

/// Counts the znodes and bytes of a subtree in the output of `zk files snapshot`.
fn subtree_size(nodes: &BTreeMap<String, Value>, root: &str) -> (i64, i64) {
    let subtree = nodes
        .iter()
        .filter(|(path, _)| Path::new(path).starts_with(root));
    let lengths = subtree.map(|(_, node)| node.pointer("/stat/dataLength").and_then(Value::as_i64));
    lengths.fold((0, 0), |(znodes, bytes), length| {
        (znodes + 1, bytes + length.unwrap_or(0))
    })
}

#[tokio::test]
async fn the_largest_subtrees_come_first() {
    let file = golden_snapshot("b4");
    let nodes = lines_by_path(&["snapshot"], &file).await;
    for (unit, field) in [("bytes", "data_bytes"), ("znodes", "znodes")] {
        let args = ["--json", "snapshot-top", "--by", unit];
        let lines = run_zk_on_file(&args, &file).await.json();
        assert_eq!((lines.len(), &lines[0]["path"]), (20, &json!("/")));
        assert!(
            lines
                .iter()
                .rev()
                .is_sorted_by_key(|line| line[field].as_i64())
        );
        for line in &lines {
            let size = subtree_size(&nodes, line["path"].as_str().unwrap());
            assert_eq!(json!([line["znodes"], line["data_bytes"]]), json!(size));
        }
    }
    let args = ["snapshot-top", "--depth", "1", file.to_str().unwrap()];
    let below = lines_by_path(&args, Path::new("/zookeeper")).await;
    assert!(
        below
            .keys()
            .eq(["/zookeeper", "/zookeeper/config", "/zookeeper/quota"])
    );
    run_zk_on_file(&args, Path::new("/zoo"))
        .await
        .assert_exit(1, "has no znode /zoo");
}

#[tokio::test]
async fn a_comparison_lists_exactly_the_znodes_that_differ() {
    for zxids in [["14", "13d"], ["13d", "2c"], ["b4", "b4"]] {
        let [old_file, new_file] = zxids.map(golden_snapshot);
        let old = lines_by_path(&["snapshot"], &old_file).await;
        let new = lines_by_path(&["snapshot"], &new_file).await;
        let old_file = old_file.to_str().unwrap();
        let all = lines_by_path(&["snapshot-diff", old_file], &new_file).await;
        let args = ["snapshot-diff", "-n", "3", "-b", "100", old_file];
        let large = lines_by_path(&args, &new_file).await;
        for path in old.keys().chain(new.keys()) {
            let (before, after) = (subtree_size(&old, path), subtree_size(&new, path));
            let (znodes, bytes) = (after.0 - before.0, after.1 - before.1);
            let mut changes = vec!["data", "acl", "stat"];
            match (old.get(path), new.get(path)) {
                (None, _) => changes = vec!["added"],
                (_, None) => changes = vec!["removed"],
                (old, new) if old == new && before != after => changes = vec!["below"],
                (Some(old), Some(new)) => changes.retain(|field| old[field] != new[field]),
            }
            let growth = json!({ "znodes": znodes, "data_bytes": bytes });
            let expected = json!({ "path": path, "changes": changes, "growth": growth });
            assert_eq!(all.get(path), (!changes.is_empty()).then_some(&expected));
            assert_eq!(
                large.contains_key(path),
                znodes.abs() > 3 || bytes.abs() > 100
            );
        }
    }
}

fn file_names(data_dir: &Path) -> String {
    let files = fs::read_dir(data_dir.join("version-2")).unwrap();
    let mut names: Vec<_> = files
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names.join(" ")
}

#[tokio::test]
async fn a_purge_keeps_an_intact_snapshot_and_its_logs() {
    let [data, logs] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (data, logs) = (data.path(), logs.path());
    let golden = golden_file("many-files");
    for name in file_names(&golden).split(' ') {
        let dir = if name.starts_with("log") { logs } else { data }.join("version-2");
        let mut bytes = fs::read(golden.join("version-2").join(name)).unwrap();
        if ["snapshot.13d", "snapshot.118", "snapshot.f0"].contains(&name) {
            bytes[2000] ^= 1;
        }
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join(name), bytes).unwrap();
    }
    let purge = async |option| {
        run_zk_on_file(
            &["purge", option, "--data-log-dir", logs.to_str().unwrap()],
            data,
        )
        .await
    };
    purge("-n2").await.assert_exit(2, "at least 3");
    assert!(
        purge("--dry-run")
            .await
            .text()
            .contains("Would remove 15 files")
    );
    assert!(purge("-n3").await.text().contains("Removed 15 files"));
    assert_eq!(
        file_names(data),
        "snapshot.118 snapshot.13d snapshot.cf snapshot.f0"
    );
    fs::remove_file(data.join("version-2/snapshot.cf")).unwrap();
    purge("-n3").await.assert_exit(1, "no intact snapshot");
    assert_eq!(file_names(logs), "log.11a log.13f log.b5 log.d1 log.f2");
}
