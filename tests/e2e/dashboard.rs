//! Each query of the Grafana dashboard has a result in a Prometheus that scrapes a busy ensemble.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::{sleep, timeout};
use zk_testkit::Ensemble;
use zk_tests::reserve_address;

use crate::common::WAIT_MAX;

const DASHBOARD: &str = include_str!("../../deploy/grafana/dashboard.json");

/// Whether the query has results, and all of them are numbers.
async fn has_numbers(prometheus: SocketAddr, query: &str) -> bool {
    let mut curl = Command::new("curl");
    curl.args([
        "--silent",
        "--noproxy",
        "*",
        "--data-urlencode",
        &format!("query={query}"),
    ]);
    let output = curl
        .arg(format!("http://{prometheus}/api/v1/query"))
        .output();
    let answer: Value = serde_json::from_slice(&output.await.unwrap().stdout).unwrap_or_default();
    assert_ne!(answer["errorType"], "bad_data", "{query}: {answer}");
    let is_number = |sample: &Value| {
        let text = sample["value"][1].as_str().unwrap();
        text.parse::<f64>().unwrap().is_finite()
    };
    let samples = answer["data"]["result"].as_array();
    samples.is_some_and(|samples| !samples.is_empty() && samples.iter().all(is_number))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_query_of_the_dashboard_has_a_result() {
    let ensemble = Ensemble::builder(3).secured().settings(|config| {
        config.metrics.is_enabled = true;
        config.metrics.port = 0;
    });
    let mut ensemble = ensemble.start().await.unwrap();
    let targets = [1, 2, 3].map(|id| ensemble.member(id).server().metrics_addr().unwrap().port());
    let zk = ensemble.client().await.unwrap();
    let backup = zk.read_snapshot(0).await.unwrap();
    let rest = zk.read_snapshot(backup.len() as u64).await.unwrap();
    assert!(rest.is_empty());
    zk.ensure("/app").await.unwrap();
    let _load = tokio::spawn(async move {
        while zk.set("/app", "data").await.is_ok() && zk.get("/app").await.is_ok() {
            sleep(Duration::from_millis(5)).await;
        }
    });

    let directory = tempfile::tempdir().unwrap();
    let targets = targets.map(|port| format!("127.0.0.1:{port}"));
    let job = json!({ "job_name": "zk", "static_configs": [{ "targets": targets }] });
    let config = json!({ "global": { "scrape_interval": "2s" }, "scrape_configs": [job] });
    std::fs::write(directory.path().join("prometheus.yaml"), config.to_string()).unwrap();
    let address = reserve_address();
    let mut prometheus = Command::new("prometheus");
    prometheus.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=data"]);
    prometheus
        .arg(format!("--web.listen-address={address}"))
        .current_dir(&directory);
    let _prometheus = prometheus
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();

    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let queries = panels
        .iter()
        .flat_map(|panel| panel["targets"].as_array().unwrap());
    let queries = queries.map(|target| target["expr"].as_str().unwrap());
    // The list of ensembles comes from the first metric.
    assert!(DASHBOARD.contains("label_values(client_memory_bytes, job)"));
    for query in ["client_memory_bytes"].into_iter().chain(queries) {
        let query = query
            .replace("$job", "zk")
            .replace("$__rate_interval", "1m");
        let answered = timeout(WAIT_MAX, async {
            while !has_numbers(address, &query).await {
                sleep(Duration::from_millis(200)).await;
            }
        });
        assert!(answered.await.is_ok(), "no result: {query}");
    }
}
