//! Tests of the metrics that Prometheus reads.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

use tempfile::tempdir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use zk_proto::CreateMode;
use zk_server::{Config, Server, ServerError};
use zk_storage::memory::MemoryFileSystem;
use zk_testkit::raw::get_data;

use crate::common::gated_disk::GatedDisk;
use crate::common::{
    assert_contains, create_ephemeral, create_request_with_mode, mntr_value, open_connection,
    open_session_at, send_four_letter_word, start_members, start_server, start_temp_server,
    stop_ensemble, wait_until,
};

/// Metrics in Apache's and Bitnami's alert rules and in the Grafana dashboard 10465.
/// Each has a plausible range for a leader of three members with one client.
const LEADER_METRIC_RANGES: &[(&str, f64, f64)] = &[
    ("approximate_data_size", 100.0, 1e6),
    ("avg_latency", 0.0, 1e5),
    ("min_latency", 0.0, 1e5),
    ("max_latency", 0.0, 1e5),
    ("commit_count", WRITE_COUNT, 1e6),
    ("commit_propagation_latency_count", 0.0, 0.0),
    ("connection_drop_count", 0.0, 0.0),
    ("connection_rejected", 0.0, 0.0),
    ("election_time_count", 1.0, 100.0),
    ("election_time_sum", 0.0, 1e5),
    ("ephemerals_count", 1.0, 1.0),
    ("fsynctime_count", 1.0, 1e6),
    ("fsynctime_sum", 0.0, 1e6),
    ("global_sessions", 1.0, 1.0),
    ("jvm_memory_bytes_max{area=\"heap\"}", 1e8, 1e15),
    ("jvm_memory_bytes_used{area=\"heap\"}", 1e6, 1e11),
    #[cfg(target_os = "linux")]
    ("jvm_threads_current", 1.0, 1e4),
    ("leader_uptime", 0.0, 1e6),
    ("learners", 2.0, 2.0),
    ("local_sessions", 0.0, 0.0),
    ("max_file_descriptor_count", 100.0, 1e10),
    ("num_alive_connections", 1.0, 1.0),
    ("open_file_descriptor_count", 10.0, 1e4),
    ("outstanding_requests", 0.0, 100.0),
    ("packets_received", WRITE_COUNT, 1e6),
    ("packets_sent", WRITE_COUNT, 1e6),
    ("process_cpu_seconds_total", 0.0, 1e4),
    ("process_open_fds", 10.0, 1e4),
    ("process_resident_memory_bytes", 1e6, 1e11),
    ("process_start_time_seconds", 1.6e9, 1e11),
    ("propagation_latency_count", WRITE_COUNT, 1e6),
    ("proposal_count", WRITE_COUNT, 1e6),
    ("quorum_ack_latency_count", WRITE_COUNT, 1e6),
    ("quorum_size", 3.0, 3.0),
    ("readlatency_count", 1.0, 1e6),
    ("readlatency_sum", 0.0, 1e6),
    ("snap_count", 0.0, 100.0),
    ("snapshottime_sum", 0.0, 1e6),
    ("synced_followers", 2.0, 2.0),
    ("synced_observers", 0.0, 0.0),
    ("updatelatency_count", WRITE_COUNT, 1e6),
    (
        "updatelatency_histogram_bucket{le=\"+Inf\"}",
        WRITE_COUNT,
        1e6,
    ),
    ("watch_count", 0.0, 0.0),
    ("znode_count", WRITE_COUNT, 1e6),
    ("commit_process_time_count", WRITE_COUNT, 1e9),
    ("jvm_gc_collection_seconds_sum", 0.0, 0.0),
    ("jvm_memory_pool_bytes_used{pool=\"process\"}", 1e6, 1e11),
    (
        "local_write_committed_time_ms_count",
        COUNTED_WRITES_MIN,
        1e6,
    ),
    ("outstanding_changes_queued", COUNTED_WRITES_MIN, 1e6),
    ("outstanding_changes_removed", COUNTED_WRITES_MIN, 1e6),
    ("pending_session_queue_size_count", COUNTED_WRITES_MIN, 1e6),
    ("prep_process_time_count", COUNTED_WRITES_MIN, 1e6),
    ("proposal_process_time_count", COUNTED_WRITES_MIN, 1e6),
    ("read_commitproc_time_ms_count", COUNTED_WRITES_MIN, 1e6),
    ("read_final_proc_time_ms_count", COUNTED_WRITES_MIN, 1e6),
    (
        "read_per_namespace_count{key=\"e\"}",
        COUNTED_WRITES_MIN,
        1e6,
    ),
    ("requests_in_session_queue_sum", COUNTED_WRITES_MIN, 1e6),
    ("server_write_committed_time_ms_count", 1.0, 1.0),
    ("session_queues_drained_sum", COUNTED_WRITES_MIN, 1e6),
    ("write_commitproc_time_ms_count", COUNTED_WRITES_MIN, 1e6),
    ("write_final_proc_time_ms_count", COUNTED_WRITES_MIN, 1e6),
    ("write_per_namespace_sum{key=\"e\"}", 2.0, 2.0),
];
const WRITE_COUNT: f64 = 50.0;
/// The loop counts its phases after it has sent the replies, so its stats can be behind.
const COUNTED_WRITES_MIN: f64 = WRITE_COUNT - 5.0;

/// The alert rules for Prometheus. Each metric in them is followed by its job.
const ALERT_RULES: &str = include_str!("../../deploy/prometheus/alerts.yaml");
const ALERT_TESTS: &str = include_str!("../../deploy/prometheus/alerts.test.yaml");
const ALERT_GUIDE: &str = include_str!("../../docs/operators/alerts.md");

fn enable_metrics(config: &mut Config) {
    config.metrics.is_enabled = true;
    config.metrics.port = 0;
}

/// Sends a request and returns the head and the body of the answer.
async fn http_get(address: SocketAddr, path: &str) -> (String, String) {
    let mut client = open_connection(address).await;
    let request = format!("GET {path} HTTP/1.1\r\nHost: zk\r\nConnection: close\r\n\r\n");
    client.socket().write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    client.socket().read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

fn sample_value(text: &str, name: &str) -> Option<f64> {
    let value = |line: &str| Some(line.strip_prefix(name)?.strip_prefix(' ')?.parse().unwrap());
    text.lines().find_map(value)
}

#[tokio::test(flavor = "multi_thread")]
async fn dashboards_and_alerts_find_plausible_values_under_load() {
    let ensemble = start_members(3, &[1, 2, 3], |config| {
        enable_metrics(config);
        config.storage.force_sync = true;
    })
    .await;
    let leader = ensemble.leader().await.unwrap();
    let mut client = open_session_at(&ensemble[leader]).await;
    create_ephemeral(&mut client, "/e").await;
    let (rounds, mut rounds_done) = tokio::sync::watch::channel(0.0);
    let load = tokio::spawn(async move {
        loop {
            let node =
                create_request_with_mode("/a-", b"some data", CreateMode::PersistentSequential);
            client.call_ok(node).await.unwrap();
            client.call_ok(get_data("/e")).await.unwrap();
            rounds.send_modify(|rounds| *rounds += 1.0);
        }
    });
    rounds_done
        .wait_for(|&rounds| rounds > WRITE_COUNT)
        .await
        .unwrap();
    let address = ensemble[leader].server().metrics_addr().unwrap();
    let (head, text) = http_get(address, "/metrics").await;
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
    assert_contains(&head, "content-type: text/plain; version=0.0.4");
    load.abort();
    for &(name, min, max) in LEADER_METRIC_RANGES {
        let value = sample_value(&text, name).unwrap_or_else(|| panic!("{name}: {text}"));
        assert!((min..=max).contains(&value), "{name}: {value}");
    }
    for id in ensemble.ids() {
        let count = |name| sample_value(&text, &format!("{name}_count{{key=\"{id}\"}}"));
        for name in ["learner_handler_qp_size", "learner_handler_qp_time_ms"] {
            assert_eq!(count(name).is_some(), id != leader, "{name}: {text}");
        }
    }
    // Each write needs the ACKs of two members. The third member can be behind.
    let acks = |id| sample_value(&text, &format!("ack_latency_count{{key=\"{id}\"}}"));
    let acks: f64 = ensemble.ids().filter_map(acks).sum();
    assert!(acks >= 2.0 * COUNTED_WRITES_MIN, "{text}");
    let before_jobs = ALERT_RULES
        .split("{job=")
        .map(|before| before.rsplit([' ', '(']).next());
    let used: BTreeSet<&str> = before_jobs.map(Option::unwrap).collect();
    // Only a server with TLS has metrics of its stores. `security.rs` tests them.
    for name in used
        .iter()
        .filter(|name| name.contains('_') && !name.starts_with("tls_"))
    {
        // A scrape omits the disk space if the measurement is slow.
        let line = format!("\n{name}");
        let has_metric = async || http_get(address, "/metrics").await.1.contains(&line);
        wait_until(name, has_metric).await;
    }
    let quantile = sample_value(&text, "updatelatency{quantile=\"0.99\"}").unwrap();
    // The server can read the maximum before a slow write, and the quantile after it.
    let is_below_max = async || {
        let (_, text) = http_get(address, "/metrics").await;
        quantile <= sample_value(&text, "max_latency").unwrap()
    };
    wait_until("the quantile is at most the maximum", is_below_max).await;
    stop_ensemble(ensemble).await;
}

#[test]
fn each_alert_has_a_test_and_links_to_its_section_of_the_guide() {
    let split_items = |text: &'static str, marker| -> Vec<(&str, &str)> {
        let items = text.split(marker).skip(1);
        items.map(|item| item.split_once('\n').unwrap()).collect()
    };
    let rules = split_items(ALERT_RULES, "- alert: ");
    let sections = split_items(ALERT_GUIDE, "\n## ");
    assert!(!rules.is_empty());
    assert_eq!(rules.len(), sections.len());
    for ((name, rule), (heading, section)) in rules.into_iter().zip(sections) {
        assert_eq!(name, heading);
        let link = format!(
            "runbook: docs/operators/alerts.md#{}\n",
            name.to_lowercase()
        );
        assert_contains(rule, &link);
        assert_contains(section, "- **Confirm:** ");
        assert_contains(section, "- **Do:** ");
        assert_contains(ALERT_TESTS, &format!("alertname=\"{name}\""));
    }
}

#[tokio::test]
async fn a_member_without_a_leader_has_no_metrics_of_the_tree_or_quorum() {
    let ensemble = start_members(3, &[1], enable_metrics).await;
    let (_, text) = http_get(ensemble[1].server().metrics_addr().unwrap(), "/metrics").await;
    assert_eq!(sample_value(&text, "looking_count"), Some(1.0), "{text}");
    let connections = sample_value(&text, "num_alive_connections");
    assert_eq!(connections, Some(0.0), "{text}");
    for name in ["znode_count", "quorum_size", "learners"] {
        assert_eq!(sample_value(&text, name), None, "{text}");
    }
    stop_ensemble(ensemble).await;
}

#[tokio::test]
async fn samples_can_be_selected_and_other_paths_are_not_found() {
    let (_dir, server) = start_temp_server(enable_metrics).await;
    let address = server.metrics_addr().unwrap();
    let path = "/metrics?name[]=znode_count&name%5B%5D=fsynctime_sum";
    let (_, text) = http_get(address, path).await;
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(samples.count(), 2, "{text}");
    assert_eq!(sample_value(&text, "znode_count"), Some(5.0), "{text}");
    let (head, _) = http_get(address, "/").await;
    assert!(head.starts_with("HTTP/1.1 404 "), "{head}");
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_metrics_are_collected_at_most_once_a_second() {
    let (_dir, server) = start_temp_server(enable_metrics).await;
    let began = Instant::now();
    let mut texts = BTreeSet::new();
    for _ in 0..200 {
        let (_, text) = http_get(server.metrics_addr().unwrap(), "/metrics?name[]=uptime").await;
        texts.insert(text);
    }
    let seconds = usize::try_from(began.elapsed().as_secs()).unwrap();
    assert!(texts.len() <= seconds + 2, "{} in {seconds} s", texts.len());
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_metrics_of_the_process_can_be_disabled() {
    let dir = tempdir().unwrap();
    let change = |config: &mut Config| {
        enable_metrics(config);
        config.metrics.exports_process_metrics = false;
    };
    let server = start_server(dir.path(), change).await;
    let (_, text) = http_get(server.metrics_addr().unwrap(), "/metrics").await;
    assert_contains(&text, "\nuptime ");
    assert!(!text.contains("\nprocess_"), "{text}");
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_server_whose_metrics_port_is_taken_does_not_start() {
    let (first, second) = (tempdir().unwrap(), tempdir().unwrap());
    let server = start_server(first.path(), enable_metrics).await;
    let mut config = Config::dev(second.path(), 0);
    config.metrics.is_enabled = true;
    config.metrics.port = server.metrics_addr().unwrap().port();
    let refused = Server::builder().config(config).start().await;
    let error = refused.unwrap_err();
    assert!(matches!(error, ServerError::MetricsPort { .. }), "{error}");
    assert_contains(&error.to_string(), "metricsProvider.httpPort");
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_space_of_a_volume_is_absent_while_it_is_unknown() {
    const CAPACITY_BYTES: u64 = 50 << 20;
    let disk = GatedDisk::new(MemoryFileSystem::new(), "data");
    let mut config = Config::dev(Path::new("/data"), 0);
    config.storage.pre_alloc_bytes = None;
    let builder = Server::builder().config(config).file_system(disk.clone());
    let server = builder.start().await.unwrap();
    let value = async |name| mntr_value(server.local_addr(), name).await;
    assert_eq!(value("data_dir_free_bytes").await, None, "it has no size");

    disk.disk.set_capacity(Some(CAPACITY_BYTES));
    for name in ["data_dir_total_bytes", "log_dir_total_bytes"] {
        wait_until(name, async || value(name).await == Some(CAPACITY_BYTES)).await;
    }
    let is_partly_free = |bytes| (CAPACITY_BYTES / 2..CAPACITY_BYTES).contains(&bytes);
    for name in ["data_dir_free_bytes", "log_dir_free_bytes"] {
        wait_until(name, async || value(name).await.is_some_and(is_partly_free)).await;
    }

    disk.close_gate();
    assert_eq!(value("data_dir_free_bytes").await, None, "the disk hangs");
    disk.open_gate();
    let is_known = async || value("data_dir_free_bytes").await.is_some();
    wait_until("the disk answers again", is_known).await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_sizes_of_the_directories_are_unknown_while_the_disk_hangs() {
    let disk = GatedDisk::new(MemoryFileSystem::new(), "version-2");
    let mut config = Config::dev(Path::new("/data"), 0);
    config.storage.pre_alloc_bytes = None;
    let builder = Server::builder().config(config).file_system(disk.clone());
    let server = builder.start().await.unwrap();
    let answer = async |word| send_four_letter_word(server.local_addr(), word).await;

    disk.close_gate();
    assert_contains(&answer("conf").await, "dataDirSize=-1\n");
    assert_eq!(answer("dirs").await, "datadir_size: -1\nlogdir_size: -1\n");
    disk.open_gate();
    let is_known = async || !answer("dirs").await.contains("-1");
    wait_until("the disk answers again", is_known).await;
    server.shutdown().await.unwrap();
}
