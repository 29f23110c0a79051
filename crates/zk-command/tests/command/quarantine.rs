//! `zk files quarantine` for a server with a `dataLogDir`.

use std::fs;

use zk_testkit::TestServer;

use crate::{wait_for_output, zk_command};

#[tokio::test]
async fn a_copy_in_two_directories_is_listed_and_removed_as_a_whole() {
    let (server, directory) = (
        TestServer::start().await.unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let files = [
        "data/version-2/separate-logs",
        "data/version-2/quarantine.7.corrupt/reason.txt",
        "data/version-2/quarantine.7.corrupt/version-2/snapshot.0",
        "logs/version-2/quarantine.7.corrupt/version-2/log.1",
    ]
    .map(|name| directory.path().join(name));
    for path in &files {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "text").unwrap();
    }
    let zk = |line: &str| {
        let mut command = zk_command(&server, &["--json", "files", "quarantine"]);
        wait_for_output(
            command
                .args(line.split(' '))
                .current_dir(&directory)
                .spawn()
                .unwrap(),
        )
    };
    zk("remove data 7").await.assert_exit(2, "--data-log-dir");
    zk("remove data 8 --data-log-dir logs")
        .await
        .assert_exit(1, "there is no copy 8");
    let shown = zk("show data 7 --data-log-dir logs").await.json().remove(0);
    assert_eq!(
        (&shown["bytes"], &shown["reason"]),
        (&8.into(), &"text".into())
    );
    assert!(
        shown["read_command"]
            .to_string()
            .contains("--logs logs/version-2/quarantine.7")
    );
    zk("remove data 7 --data-log-dir logs")
        .await
        .assert_exit(0, "");
    assert_eq!(files.map(|path| path.exists()), [true, false, false, false]);
    assert_eq!(zk("list data --data-log-dir logs").await.text(), "");
}
