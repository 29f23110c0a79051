//! Verbs take their value from a file or from standard input.

use zk_testkit::TestServer;

use crate::{expect_output, run_zk, run_zk_with_args, run_zk_with_input};

#[tokio::test]
async fn a_znode_gets_the_exact_bytes_of_a_file() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("my value");
    let data = b"\xef\xbb\xbf\xff\r\n\x00";
    std::fs::write(&file, data).unwrap();
    let file = file.to_str().unwrap();
    zk.create("/set", "").await.unwrap();
    for (args, path) in [
        (&["create", "/plain"][..], "/plain"),
        (&["create", "/acl", "world:anyone:r"], "/acl"),
        (&["set", "/set"], "/set"),
        (&["config", "set", "--raw", "/config"], "/config"),
    ] {
        let args = [args, &["--file", file]].concat();
        run_zk_with_args(&server, &args).await.text();
        assert_eq!(zk.get(path).await.unwrap().data, data[..]);
    }
    expect_output(&server, "getAcl /acl", "'world,'anyone\n: r\n").await;

    for args in [["create", "/both", "data"], ["set", "/set", "data"]] {
        let run = run_zk_with_args(&server, &[&args[..], &["--file", file]].concat()).await;
        assert_eq!(run.code, Some(2), "{}", run.err);
    }
}

#[tokio::test]
async fn json_from_an_editor_is_stored_as_clean_json() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let saved = "\u{feff}{\"a\": 1.10}\r\n";
    for verb in [["config", "set", "/c"], ["jobs", "put", "/jobs"]] {
        let args = [&verb[..], &["--file", "-"]].concat();
        run_zk_with_input(&server, &args, saved).await.text();
    }
    assert_eq!(zk.get("/c").await.unwrap().data, r#"{"a": 1.10}"#);
    let jobs = run_zk(&server, "jobs list /jobs").await;
    assert!(jobs.text().contains(r#"{"a": 1.10}"#), "{}", jobs.out);
}

#[tokio::test]
async fn a_file_that_cannot_be_used_changes_nothing() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /a kept").await.text();
    for (file, message) in [
        ("/no/such/file", "cannot read /no/such/file"),
        ("/dev/zero", "/dev/zero has more than"),
    ] {
        let run = run_zk(&server, &format!("set --file {file} /a")).await;
        assert_eq!(run.code, Some(1), "{}", run.err);
        assert!(run.err.contains(message), "{}", run.err);
    }
    let script = run_zk_with_input(&server, &[], "set --file - /a\nget /a\n").await;
    assert!(script.err.contains("name a file"), "{}", script.err);
    assert!(script.out.contains("kept\n"), "{}", script.out);
}
