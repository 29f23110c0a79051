//! Compares the answers to four-letter words with those of Apache's server.

use std::collections::BTreeSet;

use zk_proto::{ErrorCode, MultiOp, Request};
use zk_server::FULL_VERSION;
use zk_server::config::FourLetterWords;
use zk_survey::EXTRA_SETTING_PREFIX;
use zk_testkit::raw::get_data;

use crate::common::{
    assert_answer, assert_contains, assert_no_node, clear_data_request, create_ephemeral,
    create_request, create_ttl_request, digest_auth_request, exists_watch_request, open_session,
    reply_code, send_four_letter_word, start_temp_server, start_with_session,
};

/// Replaces each run of digits in `text` by `N`, and each hexadecimal number by `X`.
fn mask_numbers(text: &str) -> String {
    let mut shape = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        if let Some(hex) = rest.strip_prefix("0x") {
            shape.push('X');
            rest = hex.trim_start_matches(|digit: char| digit.is_ascii_hexdigit());
        } else if first.is_ascii_digit() {
            shape.push('N');
            rest = rest.trim_start_matches(|digit: char| digit.is_ascii_digit());
        } else {
            shape.push(first);
            rest = rest.strip_prefix(first).unwrap();
        }
    }
    shape
}

/// A recorded answer of Apache's standalone server.
fn golden_answer(word: &str) -> String {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/fourletter");
    std::fs::read_to_string(format!("{directory}/standalone/{word}.txt")).unwrap()
}

/// The series that Apache's server has since 3.9. The recordings are from 3.8.0.
const SERIES_SINCE_3_9: [&str; 5] = [
    "restore_error_count",
    "restore_rate_limited_count",
    "restore_time",
    "snapshot_error_count",
    "snapshot_rate_limited_count",
];

#[tokio::test]
async fn answers_without_numbers_are_identical_to_those_of_apache() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    for word in ["ruok", "isro", "crst", "srst"] {
        assert_answer(server.local_addr(), word, &golden_answer(word)).await;
    }
    assert_answer(server.local_addr(), "ruok\n", &golden_answer("ruok")).await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn answers_with_numbers_have_the_format_of_apache() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    create_ephemeral(&mut client, "/e").await;
    let address = server.local_addr();

    let srvr = send_four_letter_word(address, "srvr").await;
    let rest = |text: &str| text.split_once('\n').unwrap().1.to_owned();
    let version = format!("Zookeeper version: {FULL_VERSION}");
    assert_eq!(srvr.lines().next(), Some(&*version));
    let expected = mask_numbers(&rest(&golden_answer("srvr")));
    assert_eq!(mask_numbers(&rest(&srvr)), expected);
    assert_contains(&srvr, "Mode: standalone\nNode count: 6\n");

    for word in ["conf", "dirs"] {
        let keys = |text: &str| {
            let lines = text
                .lines()
                .filter(|line| !line.starts_with(EXTRA_SETTING_PREFIX));
            let keys = lines.map(|line| line.split(['=', ':']).next());
            keys.map(|key| key.unwrap().to_owned()).collect::<Vec<_>>()
        };
        let expected = keys(&golden_answer(word));
        assert_eq!(keys(&send_four_letter_word(address, word).await), expected);
    }

    let envi = send_four_letter_word(address, "envi").await;
    assert!(envi.starts_with(&format!("Environment:\nzookeeper.version={FULL_VERSION}\n")));
    assert_eq!(envi.lines().count(), golden_answer("envi").lines().count());

    let line_of_session = |text: &str| {
        let line = text.lines().find(|line| line.contains("lcxid")).unwrap();
        mask_numbers(line)
            .replace("GETD", "OP")
            .replace("CREA", "OP")
    };
    let cons = send_four_letter_word(address, "cons").await;
    let expected = line_of_session(&golden_answer("cons"));
    assert_eq!(line_of_session(&cons), expected);
    assert!(cons.ends_with("\n\n"), "{cons}");

    let stat = send_four_letter_word(address, "stat").await;
    let of_apache = mask_numbers(&golden_answer("stat"));
    let session = " /N.N.N.N:N[N](queued=N,recved=N,sent=N)\n";
    let one_client_less = |text: &str| text.replacen(session, "", 1);
    let of_apache = one_client_less(&one_client_less(&of_apache));
    assert_eq!(rest(&mask_numbers(&stat)), rest(&of_apache));

    server.shutdown().await.unwrap();
}

/// The name of a series in `mntr`, without the kind of the number.
fn series_name(line: &str) -> &str {
    let name = line.split('\t').next().unwrap();
    let name = name.strip_prefix("zk_").unwrap();
    let kinds = [
        "avg_", "cnt_", "sum_", "p50_", "p95_", "p999_", "p99_", "min_", "max_",
    ];
    let stripped = kinds.iter().find_map(|kind| name.strip_prefix(kind));
    stripped.unwrap_or(name)
}

#[tokio::test]
async fn mntr_has_all_series_of_apache() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    // The recording has metrics of the namespace `app`.
    let mut client = open_session(server.local_addr()).await;
    client.call_ok(create_request("/app", b"")).await.unwrap();
    client.call_ok(get_data("/app")).await.unwrap();
    let mntr = send_four_letter_word(server.local_addr(), "mntr").await;
    let golden = golden_answer("mntr");
    let names = |text: &str| -> BTreeSet<String> {
        let names = text.lines().map(|line| line.split('\t').next().unwrap());
        names.map(str::to_owned).collect()
    };
    let (ours, apaches) = (names(&mntr), names(&golden));
    assert_eq!(ours.len(), mntr.lines().count(), "each name occurs once");
    let missing: BTreeSet<&str> = apaches
        .difference(&ours)
        .map(|name| series_name(name))
        .collect();
    let mut more: BTreeSet<&str> = ours
        .difference(&apaches)
        .map(|name| series_name(name))
        .collect();
    assert_eq!(missing, BTreeSet::new());
    for name in [
        "process_resident_memory",
        "client_memory",
        "client_memory_limit",
        "tree",
        "tree_limit",
        "tree_retained",
        "memory_fragmentation",
    ] {
        assert!(more.remove(&*format!("{name}_bytes")));
    }
    assert!(more.remove("client_memory_disconnects") && more.remove("scheduler_turn_steps_max"));
    assert!(more.remove("autopurge_enabled") && more.remove("quorum_authentication_required"));
    assert!(more.remove("disk_space_available_bytes") && more.remove("disk_space_low"));
    assert!(more.remove("disk_space_shortfall_bytes"));
    for name in ["committed_copies", "corrupt_copies", "bytes"] {
        assert!(more.remove(&*format!("quarantined_{name}")));
    }
    assert!(more.remove("limit_exceeded_count"));
    more.retain(|name| !name.ends_with("_tree_bytes_per_namespace"));
    assert!(more.remove("last_backup_timestamp_seconds"));
    more.retain(|name| !name.starts_with("data_dir_") && !name.starts_with("log_dir_"));
    // Apache's server has these counters from version 3.10.
    more.retain(|name| !name.starts_with("op_count_") && !name.starts_with("ttl_node_"));
    assert_eq!(more, SERIES_SINCE_3_9.into());
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn mntr_counts_operations_and_ttl_nodes() {
    let (_dir, server) = start_temp_server(|config| config.core.extended_types = true).await;
    let mut client = open_session(server.local_addr()).await;
    let (path, version) = ("/a".to_owned(), -1);
    for request in [
        create_request("/plain", b""),
        create_ttl_request("/a", 600_000),
        create_ttl_request("/b", 600_000),
        create_ttl_request("/b", 600_000),
        Request::Multi(vec![MultiOp::Delete { path, version }]),
        get_data("/missing"),
        digest_auth_request("user:pw"),
    ] {
        client.call(request).await.unwrap();
    }
    let mntr = send_four_letter_word(server.local_addr(), "mntr").await;
    let is_counter = |line: &&str| line.starts_with("zk_op_count_") || line.starts_with("zk_ttl_");
    let counted = mntr
        .lines()
        .filter(is_counter)
        .filter(|line| !line.ends_with("\t0"));
    let expected = [
        "zk_op_count_total\t7",
        "zk_op_count_create_session\t1",
        "zk_op_count_create\t4",
        "zk_op_count_multi\t1",
        "zk_op_count_get_data\t1",
        "zk_ttl_node_created_count\t2",
        "zk_ttl_node_deleted_count\t1",
    ];
    assert_eq!(counted.collect::<BTreeSet<_>>(), expected.into());
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn mntr_measures_what_clients_do() {
    let (_dir, server) = start_temp_server(|config| config.core.enforce_quota = true).await;
    let address = server.local_addr();
    let mut client = open_session(address).await;
    let node = |path: &str, data: &str| create_request(path, data.as_bytes());
    let quota = "/zookeeper/quota/a";
    for request in [
        node("/a", ""),
        node(quota, ""),
        node(
            &format!("{quota}/zookeeper_limits"),
            "count=-1,bytes=20=;countHardLimit=1;byteHardLimit=-1",
        ),
        node(&format!("{quota}/zookeeper_stats"), "count=0,bytes=0"),
        Request::GetData {
            path: "/a".to_owned(),
            watch: true,
        },
        Request::Ping,
    ] {
        client.call_ok(request).await.unwrap();
    }
    let code = reply_code(&mut client, node("/a/b", "")).await;
    assert_eq!(code, ErrorCode::QUOTA_EXCEEDED);
    client.send(&[clear_data_request("/a")]).await.unwrap();
    for _event_and_reply in 0..2 {
        client.receive_header().await.unwrap();
    }
    let mntr = send_four_letter_word(address, "mntr").await;
    for line in [
        "zk_cnt_readlatency\t2",
        // This includes the update that opened the session.
        "zk_cnt_updatelatency\t7",
        "zk_cnt_propagation_latency\t7",
        "zk_cnt_sync_processor_queue_and_flush_time_ms\t7",
        "zk_sum_sync_processor_batch_size\t7",
        "zk_sync_processor_request_queued\t7",
        "zk_prep_processor_request_queued\t9",
        "zk_cnt_prep_processor_queue_time_ms\t8",
        "zk_cnt_write_commitproc_time_ms\t6",
        "zk_cnt_read_commitproc_time_ms\t2",
        "zk_cnt_local_write_committed_time_ms\t6",
        "zk_cnt_prep_process_time\t7",
        "zk_cnt_write_final_proc_time_ms\t7",
        "zk_cnt_read_final_proc_time_ms\t2",
        "zk_sum_session_queues_drained\t6",
        // Each create also changes the parent.
        "zk_outstanding_changes_queued\t9",
        "zk_outstanding_changes_removed\t9",
        // The path and the Stat of one read, and the path of two writes.
        "zk_sum_a_read_per_namespace\t70",
        "zk_sum_a_write_per_namespace\t4",
        "zk_connection_request_count\t1",
        "zk_cnt_node_changed_watch_count\t1",
        "zk_sum_node_changed_watch_count\t1",
        "zk_max_node_changed_watch_count\t1",
        "zk_cnt_snapshottime\t0",
        "zk_cnt_dbinittime\t1",
        "zk_digest_mismatches_count\t0",
        "zk_a_quota_count_limit_per_namespace\t1",
        "zk_a_quota_bytes_limit_per_namespace\t20",
        "zk_a_quota_count_usage_per_namespace\t1",
        "zk_a_quota_bytes_usage_per_namespace\t0",
        "zk_a_quota_exceeded_error_per_namespace\t1",
        "zk_ephemerals_count\t0",
        "zk_server_state\tstandalone",
    ] {
        assert!(mntr.lines().any(|seen| seen == line), "{line}: {mntr}");
    }
    let value_of = |text: &str, name: &str| {
        let prefix = format!("zk_{name}\t");
        let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
        value.unwrap().parse::<f64>().unwrap()
    };
    // The length of the event's frame: a header of 16 bytes, the type, the state and the path.
    let event = 16 + 8 + 4 + 2;
    assert_eq!(value_of(&mntr, "watch_bytes"), f64::from(event));
    let fsync = ["min", "p50", "p99", "max"];
    let fsync =
        fsync.map(|kind| value_of(&mntr, &format!("{kind}_sync_processor_queue_flush_time_ms")));
    assert!(fsync.is_sorted(), "{fsync:?}");

    send_four_letter_word(address, "srst").await;
    let mntr = send_four_letter_word(address, "mntr").await;
    for name in [
        "cnt_updatelatency",
        "sum_fsynctime",
        "watch_bytes",
        "cnt_write_commitproc_time_ms",
        "outstanding_changes_queued",
        "cnt_dbinittime",
        "op_count_total",
        "op_count_create",
    ] {
        assert_eq!(value_of(&mntr, name), 0.0, "{name}");
    }
    assert_eq!(value_of(&mntr, "znode_count"), 9.0);
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn dump_shows_sessions_ephemerals_and_connections() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    let opened = client.session().clone();
    create_ephemeral(&mut client, "/e").await;
    let session = opened.session_id;
    let dump = send_four_letter_word(server.local_addr(), "dump").await;
    let date = "Day Mon N N:N:N UTC N";
    let mut seen = String::new();
    for line in mask_numbers(&dump).lines() {
        match line.split_once(" expire at ") {
            Some((count, _)) => seen.push_str(&format!("{count} expire at {date}:\n")),
            None => seen.push_str(&format!("{line}\n")),
        }
    }
    let expected = format!(
        "SessionTracker dump:\nSession Sets (N)/(N):\nN expire at {date}:\n\tX\n\
         ephemeral nodes dump:\nSessions with Ephemerals (N):\nX:\n\t/e\n\
         Connections dump:\nConnections Sets (N)/(N):\nN expire at {date}:\n\
         \tip: /N.N.N.N:N sessionId: X\nN expire at {date}:\n\tip: /N.N.N.N:N sessionId: X\n"
    );
    assert_eq!(seen, expected, "{dump}");
    assert_eq!(dump.matches(&session.to_string()).count(), 3, "{dump}");
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn watches_can_be_listed_by_session_and_by_path() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    let opened = client.session().clone();
    assert_no_node(&mut client, exists_watch_request("/a")).await;
    let (address, session) = (server.local_addr(), opened.session_id);
    let summary = "1 connections watching 1 paths\nTotal watches:1\n";
    assert_answer(address, "wchs", summary).await;
    assert_answer(address, "wchc", &format!("{session}\n\t/a\n\n")).await;
    assert_answer(address, "wchp", &format!("/a\n\t{session}\n\n")).await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn crst_and_srst_reset_the_counters() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    client.call_ok(get_data("/")).await.unwrap();
    send_four_letter_word(server.local_addr(), "crst").await;
    let cons = send_four_letter_word(server.local_addr(), "cons").await;
    assert_contains(&cons, "queued=0,recved=0,sent=0,sid=");
    assert_contains(&cons, "lop=NA");
    send_four_letter_word(server.local_addr(), "srst").await;
    let srvr = send_four_letter_word(server.local_addr(), "srvr").await;
    // The answer to srst is the first packet after the reset.
    assert_contains(&srvr, "\nReceived: 1\nSent: 1\n");
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_word_that_is_not_in_the_whitelist_is_rejected() {
    let (_dir, server) = start_temp_server(|config| {
        config.client_port.four_letter_words = FourLetterWords::parse("stat");
    })
    .await;
    let address = server.local_addr();
    let refusal = "mntr is not executed because it is not in the whitelist.\n";
    assert_answer(address, "mntr", refusal).await;
    assert_contains(&send_four_letter_word(address, "stat").await, "Mode: ");
    assert_contains(&send_four_letter_word(address, "srvr").await, "Mode: ");
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn hash_shows_a_digest_every_128_transactions() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    assert_answer(server.local_addr(), "hash", "").await;
    let mut client = open_session(server.local_addr()).await;
    let requests: Vec<_> = (0..128)
        .map(|number| create_request(&format!("/{number}"), b""))
        .collect();
    client.send(&requests).await.unwrap();
    for _ in &requests {
        assert_eq!(client.receive_header().await.unwrap().err, ErrorCode::OK);
    }
    let hash = send_four_letter_word(server.local_addr(), "hash").await;
    assert!(hash.starts_with("80: "), "{hash}");
    assert_eq!(hash.lines().count(), 1, "{hash}");
    server.shutdown().await.unwrap();
}
