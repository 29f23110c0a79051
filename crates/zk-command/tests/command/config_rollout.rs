//! The whole rollout of a configuration works from a script, in any format.

use std::process::Command;

use serde_json::json;
use zk_client::Client;
use zk_recipes::Config;
use zk_recipes::config::ConfigOptions;
use zk_testkit::TestServer;

use crate::{expect_output, run_zk, run_zk_with_args, run_zk_with_input};

fn start_instance(zk: &Client, name: &str) -> Config<u32> {
    let check = |value: &u32| (*value > 0).then_some(()).ok_or("0 threads");
    let options = ConfigOptions::default().report_as(name).check(check);
    Config::with_options(zk, "/c", options)
}

async fn expect_failure(server: &TestServer, line: &str, message: &str) {
    let run = run_zk(server, line).await;
    assert_eq!(run.code, Some(1), "zk {line}: {}", run.err);
    assert!(run.err.contains(message), "zk {line}: {}", run.err);
}

#[tokio::test]
async fn a_script_stages_promotes_and_withdraws_and_sees_each_result() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let no_reports = "the value was published, but no instance has reported";
    expect_failure(
        &server,
        "config set --min-ready 0s --wait 50ms /c 1",
        no_reports,
    )
    .await;
    let _instance = start_instance(&zk, "web\t1");
    let published = "1 of 1 instances use the published value\n";
    expect_output(
        &server,
        "config set --min-ready 0s --wait 60s /c 2",
        published,
    )
    .await;

    let staged = "1 of 1 instances use the staged value\n";
    expect_output(
        &server,
        "config stage --share 1 --min-ready 0s --wait 60s /c 3",
        staged,
    )
    .await;
    let get = run_zk(&server, "config get /c").await;
    assert_eq!(get.text(), "2\n");
    assert!(get.err.contains("staged for a share of 1"), "{}", get.err);
    let history = run_zk(&server, "config history /c --json").await.json();
    assert_eq!(history[2]["staged_share"], 1.0);
    let diff = "--- published\n+++ staged\n@@ -1 +1 @@\n-2\n+3\n";
    expect_output(&server, "config diff /c", diff).await;
    expect_output(
        &server,
        "config promote --min-ready 0s --wait 60s /c",
        published,
    )
    .await;
    expect_failure(&server, "config promote /c", "no value is staged at /c").await;

    let rejection = r"the instance web\t1 rejects the value: not a valid value: 0 threads";
    expect_failure(
        &server,
        "config stage --share 1 --min-ready 0s --wait 60s /c 0",
        rejection,
    )
    .await;
    expect_failure(&server, "config promote /c", "the value stays staged").await;
    let status = run_zk(&server, "config status /c").await;
    let [summary, published_by, staged_by, instance] = Vec::from_iter(status.text().lines())[..]
    else {
        panic!("{status:?}");
    };
    let seen = "1 of 1 instances have seen the last change; a value is staged for a share of 1";
    assert_eq!(summary, seen);
    assert!(published_by.starts_with("revision 2 was published by "));
    assert!(staged_by.starts_with("the value was staged by "));
    assert_eq!(
        instance,
        "web\\t1\t2\trejects the newest value: not a valid value: 0 threads"
    );
    expect_output(&server, "config withdraw --wait 60s /c", published).await;
    expect_output(&server, "config rollback --wait 60s /c 0", published).await;
    let status = run_zk(&server, "config status /c --json").await.json();
    assert_eq!(status[0]["instances"][0]["revision"]["number"], 3);

    for verb in ["status", "diff", "withdraw"] {
        let line = format!("config {verb} /typo");
        expect_failure(&server, &line, "Node does not exist: /typo").await;
    }
}

#[tokio::test]
async fn a_failed_change_is_rolled_back_and_the_history_says_who_and_why() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let _instance = start_instance(&zk, "web-1");
    let set = "config set --wait 60s --rollback /c 0";
    expect_failure(&server, set, "0 threads; the path has no value again").await;
    let first = "config set --min-ready 0s --wait 60s -m first\ttry /c 1";
    run_zk(&server, first).await.text();
    expect_failure(&server, set, "0 threads; the change is rolled back").await;
    let stage = "config stage --count 1 --wait 60s --rollback /c 0";
    expect_failure(&server, stage, "0 threads; the value is withdrawn").await;
    expect_failure(
        &server,
        "config stage --instance web-2 /c 2",
        "reports as web-2",
    )
    .await;
    expect_output(&server, "config stage --instance web-1 -m zero /c 0", "").await;
    expect_output(&server, "config promote --force /c", "").await;

    let author = Command::new("sh")
        .args(["-c", "echo $(id -un)@$(uname -n)"])
        .output();
    let author = String::from_utf8(author.unwrap().stdout).unwrap();
    let history = run_zk(&server, "config history /c").await;
    let rows = history.text().replace(author.trim(), "me");
    let rows = Vec::from_iter(rows.lines().filter_map(|row| row.splitn(3, '\t').last()));
    let reverted = "1\tme\treverts the previous publication";
    assert_eq!(
        rows[1..],
        ["1\tme\tfirst\\ttry", "0\tme", reverted, "0\tme\tzero"]
    );

    let dump = run_zk(&server, "dump /c").await;
    let copy = TestServer::start().await.unwrap();
    run_zk_with_input(&copy, &["load"], dump.text())
        .await
        .text();
    assert!(
        run_zk(&copy, "config history /c")
            .await
            .text()
            .ends_with("zero\n")
    );
}

#[tokio::test]
async fn several_paths_are_merged_and_each_field_names_its_layer() {
    let server = TestServer::start().await.unwrap();
    expect_output(
        &server,
        r#"config set /c/eu {"db":{"host":"eu"},"log":null}"#,
        "",
    )
    .await;
    for line in ["config get /c", "config get /c /c/eu"] {
        expect_failure(&server, line, "/c has no value").await;
    }
    expect_failure(&server, "config get /typo /c/eu", "does not exist: /typo").await;
    expect_output(
        &server,
        r#"config set /c {"db":{"host":"us","port":1},"log":2}"#,
        "",
    )
    .await;
    let merged = "{\"db\":{\"host\":\"eu\",\"port\":1}}\n/db/host\t/c/eu\n/db/port\t/c\n";
    expect_output(&server, "config get /c /c/eu /c/eu/web-1", merged).await;
    let json = run_zk(&server, "config get /c /c/eu --json").await.json();
    assert_eq!(
        json[0]["sources"],
        json!({ "/db/host": "/c/eu", "/db/port": "/c" })
    );
}

#[tokio::test]
async fn a_repeated_key_is_refused_and_a_diff_shows_it() {
    const TWICE: &str = r#"[{"size":9,"size":1}]"#;
    let server = TestServer::start().await.unwrap();
    expect_output(&server, r#"config set /c [{"size":1}]"#, "").await;
    for verb in ["config set /c", "config stage --share 1 /c", "jobs put /j"] {
        let run = run_zk(&server, &format!("{verb} {TWICE}")).await;
        run.assert_exit(2, r#"the key "size" twice"#);
    }
    expect_output(&server, &format!("config set --raw /c {TWICE}"), "").await;
    let diff = run_zk(&server, "config diff /c").await;
    assert!(diff.text().contains(r#"+    "size": 9,"#), "{diff:?}");
}

#[tokio::test]
async fn a_diff_has_one_line_for_each_field_and_keeps_all_digits() {
    let server = TestServer::start().await.unwrap();
    for value in [
        r#"{"a":1,"id":123456789012345678901234567890}"#,
        r#"{"id":123456789012345678901234567891,"a":1}"#,
    ] {
        expect_output(&server, &format!("config set /c {value}"), "").await;
    }
    for line in ["config diff /c", "config diff /c 0", "config diff /c 0 1"] {
        let run = run_zk(&server, line).await;
        let changes = run.text().lines().skip(3);
        let changes = Vec::from_iter(changes.filter(|line| !line.starts_with(' ')));
        let expected = [
            r#"-  "id": 123456789012345678901234567890"#,
            r#"+  "id": 123456789012345678901234567891"#,
        ];
        assert_eq!(changes, expected);
    }
    expect_output(&server, "config diff /c 1", "").await;
    expect_failure(&server, "config diff /c 7", "no revision 7").await;
}

#[tokio::test]
async fn a_value_in_another_format_is_stored_and_printed() {
    const TOML: &str = "threads = 4\n[log]\nlevel = \"info\"\n";
    let server = TestServer::start().await.unwrap();
    let refused = run_zk_with_args(&server, &["config", "set", "/c", TOML]).await;
    assert!(refused.err.contains("--raw"), "{}", refused.err);
    let set = ["config", "set", "--raw", "/c", TOML];
    run_zk_with_args(&server, &set).await.text();
    expect_output(&server, "config get /c", TOML).await;
    let json = run_zk(&server, "config get /c --json").await.json();
    assert_eq!(json, [TOML]);

    let zk = server.client().await.unwrap();
    zk.set("/c", &b"\xff\x00"[..]).await.unwrap();
    let json = run_zk(&server, "config get /c --json").await.json();
    assert_eq!(json, [json!({ "value_base64": "/wA=" })]);
}
