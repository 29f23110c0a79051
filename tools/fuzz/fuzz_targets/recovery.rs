//! Recovery from a data directory with any content. If recovery fails, it must not change logs or
//! snapshots. If it succeeds, the state must be consistent, a second start must recover the same
//! state, and the server must be able to log more transactions.
#![no_main]

use std::path::PathBuf;
use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use zk_fuzz::{
    FuzzedDataDir, TreeContents, TreeRecovery, snapshot_source, txn_record, with_heap_limit,
};
use zk_proto::{Record, Zxid};
use zk_server_core::tree::RecoveredState as Tree;
use zk_storage::{RecoverError, RecoveredFrom, RecoveredStorage, Storage, StorageConfig};

/// The size of the buffers that every start allocates.
const BASE_HEAP_BYTES: usize = 4 << 20;
/// The factor by which a znode in memory can be longer than the shortest one on disk.
const HEAP_BYTES_PER_INPUT_BYTE: usize = 64;

fuzz_target!(|input: &[u8]| {
    let directory = FuzzedDataDir::new(input);
    let before = directory.files();
    let bytes_max = BASE_HEAP_BYTES + HEAP_BYTES_PER_INPUT_BYTE * directory.bytes_max;
    match with_heap_limit(bytes_max, || recover_directory(&directory)) {
        Err(error) => {
            let is_changing = before.iter().any(|(path, _)| path.ends_with("intent"));
            let history = |mut files: Vec<_>| {
                files.retain(|file| {
                    has_name_prefix(file, "log.") || has_name_prefix(file, "snapshot.")
                });
                files
            };
            assert!(!error.to_string().is_empty());
            assert!(
                is_changing || history(before) == history(directory.files()),
                "{error}"
            );
        }
        Ok((contents, tree, recovered)) => {
            check_restart_and_append(&directory, &before, &contents, &tree, recovered)
        }
    }
});

type PathAndContent = (PathBuf, Vec<u8>);

fn has_name_prefix(file: &PathAndContent, prefix: &str) -> bool {
    file.0
        .file_name()
        .is_some_and(|name| name.to_str().unwrap().starts_with(prefix))
}

fn count_logs(files: &[PathAndContent]) -> usize {
    files
        .iter()
        .filter(|file| has_name_prefix(file, "log."))
        .count()
}

fn recover_directory(
    directory: &FuzzedDataDir,
) -> Result<(TreeContents, Tree, RecoveredStorage), RecoverError> {
    let config = StorageConfig {
        pre_alloc_bytes: 512,
        snapshot_trust_empty: true,
        ..StorageConfig::new("/data")
    };
    let storage = Storage::open(Arc::new(directory.disk.clone()), config).unwrap();
    let mut state = TreeRecovery::default();
    let recovered = storage.recover(&mut state)?;
    let tree = state.finish();
    assert_eq!(recovered.report.last_zxid, tree.last_zxid);
    Ok((TreeContents::from_recovered(&tree), tree, recovered))
}

fn check_restart_and_append(
    directory: &FuzzedDataDir,
    before: &[PathAndContent],
    contents: &TreeContents,
    tree: &Tree,
    recovered: RecoveredStorage,
) {
    let last = recovered.report.last_zxid;
    if matches!(recovered.report.from, RecoveredFrom::Empty) {
        let mut snapshots = recovered.snapshots;
        snapshots
            .write(&snapshot_source(tree), last, None, &|| true)
            .unwrap();
    }
    directory.disk.kill_process();
    let (again, _, recovered) = match recover_directory(directory) {
        Ok(again) => again,
        // Recovery removed an empty log. The name of that log showed where the log before it ends.
        // So recovery now reads the earlier log to its end and finds corruption there.
        Err(RecoverError::Corrupt { .. })
            if count_logs(&directory.files()) < count_logs(before) =>
        {
            return;
        }
        Err(error) => panic!("the second start failed: {error}"),
    };
    assert_eq!(&again, contents);
    let next = match last.counter() {
        u32::MAX => Zxid::of_epoch(last.epoch().wrapping_add(1)).next(),
        _ => last.next(),
    };
    if next <= last || matches!(recovered.report.from, RecoveredFrom::UnexpectedlyEmpty) {
        return;
    }
    let mut log = recovered.log;
    log.append(next, &txn_record(next.0, 600).to_bytes());
    if let Err(error) = log.flush() {
        // A log with this name exists, and its content does not match the name. The server must not
        // overwrite it.
        let name = format!("log.{:x}", next.0);
        assert!(before.iter().any(|file| file.0.ends_with(&name)), "{error}");
        return;
    }
    drop(log);
    directory.disk.power_cut(|| false);
    let (after, _, recovered) = recover_directory(directory).expect("the directory is still valid");
    assert_eq!((after.last_zxid, recovered.report.last_zxid), (next, next));
}
