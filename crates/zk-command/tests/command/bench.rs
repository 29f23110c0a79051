//! Tests that every workload runs, checks its replies, and deletes its znodes.

use zk_testkit::TestServer;

use super::{expect_output, run_zk, run_zk_with_args};

#[tokio::test]
async fn every_workload_measures_something_and_cleans_up() {
    let server = TestServer::start().await.unwrap();
    let pid = std::process::id();
    run_zk(&server, "create /deep").await.text();
    for (workload, operation) in [
        ("read", Some("getData")),
        ("write", Some("setData")),
        ("mix", Some("getData")),
        ("lock", Some("create")),
        ("fanout", Some("notification")),
        ("idle", None),
    ] {
        let line = format!(
            "--json bench {workload} --sessions 3 --in-flight 4 --keys 5 --value-bytes 100 \
             --warm-up 50ms --duration 1s --threads 2 --read-percent 50 --pid {pid} \
             --path /deep/down/bench"
        );
        let report = &run_zk(&server, &line).await.json()[0];
        assert_eq!(report["workload"], workload);
        assert!(report["server"]["end"]["rss_bytes"].as_u64().unwrap() > 0);
        let bytes = report["server"]["bytes_per_session"].as_f64();
        assert!(bytes.is_none_or(|bytes| bytes > 0.0), "{bytes:?}");
        let latencies = report["latency_micros"].as_array().unwrap();
        match operation {
            None => assert_eq!(report["operations"], 0),
            Some(operation) => {
                assert!(report["operations"].as_u64().unwrap() > 0, "{workload}");
                let of = |latency: &&serde_json::Value| latency["op"] == operation;
                let latency = latencies.iter().find(of).unwrap();
                assert!(
                    latency["p50"].as_u64() <= latency["max"].as_u64(),
                    "{workload}"
                );
            }
        }
        // The part of the path that existed before remains.
        let left = run_zk(&server, "ls -R /deep").await;
        assert_eq!(left.text(), "/deep\n", "{workload}");
    }
}

#[tokio::test]
async fn a_read_benchmark_reuses_the_znodes_of_a_fill() {
    let server = TestServer::start().await.unwrap();
    let fill = "--json bench fill --keys 2500 --value-bytes 10";
    let report = &run_zk(&server, fill).await.json()[0];
    assert_eq!(report["operations"], 2500);
    expect_output(&server, "get /zk-bench/0002/499", "vvvvvvvvvv\n").await;
    let read = "bench read --keys 2500 --value-bytes 10 --warm-up 0 --duration 100ms";
    assert_eq!(run_zk(&server, read).await.code, Some(0));
    expect_output(&server, "ls /zk-bench", "[0000, 0001, 0002]\n").await;
}

#[tokio::test]
async fn a_znode_that_existed_before_remains() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /config kept").await.text();
    let short = ["--keys", "5", "--warm-up", "0", "--duration", "100ms"];
    let bench = [&["bench", "read", "--path", "/config"], &short[..]].concat();
    assert_eq!(run_zk_with_args(&server, &bench).await.code, Some(0));
    expect_output(&server, "get /config", "kept\n").await;
    expect_output(&server, "ls /config", "[]\n").await;
}

#[tokio::test]
async fn sessions_log_in_with_the_given_identities() {
    let server = TestServer::start().await.unwrap();
    let auth = ["--auth", "digest:bob:secret"];
    let create = ["create", "/own", "", "auth::cdrwa"];
    run_zk_with_args(&server, &[&auth[..], &create].concat())
        .await
        .text();
    let short = ["--keys", "5", "--warm-up", "0", "--duration", "100ms"];
    let bench = [&["bench", "write", "--path", "/own"], &short[..]].concat();
    let run = run_zk_with_args(&server, &bench).await;
    run.assert_exit(1, "/own");
    let run = run_zk_with_args(&server, &[&auth[..], &bench].concat()).await;
    assert_eq!(run.code, Some(0), "{}", run.err);
    let run = run_zk_with_args(&server, &[&["--auth", "nonsense:x"], &bench[..]].concat()).await;
    run.assert_exit(1, "the identity of nonsense");
}
