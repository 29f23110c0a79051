//! A refusal names its cause in the user's words, and the command that helps.

use zk_testkit::TestServer;

use super::{run_zk, run_zk_with_input};

#[tokio::test]
async fn a_command_that_scripts_lack_is_named_with_its_binary() {
    let server = TestServer::start().await.unwrap();
    let run = run_zk_with_input(&server, &[], "lock /l -- true\n").await;
    run.assert_exit(2, "run zk lock by itself");
    let run = run_zk_with_input(&server, &[], "lcok /l\n").await;
    run.assert_exit(2, "unrecognized subcommand");
}

#[tokio::test]
async fn a_quota_without_limits_that_blocks_another_one_names_delquota() {
    let server = TestServer::start().await.unwrap();
    let script = "create /q\ncreate /q/a\nsetquota -n 9 /q\ndelquota -n /q\nsetquota -n 5 /q/a\n";
    let run = run_zk_with_input(&server, &[], script).await;
    run.assert_exit(1, "zk delquota /q\n");
    let run = run_zk_with_input(&server, &[], "delquota /q\nsetquota -n 5 /q/a\n").await;
    assert_eq!(run.text(), "");
}

#[tokio::test]
async fn a_refused_listing_has_the_same_name_with_any_server() {
    let server = TestServer::start().await.unwrap();
    let create = run_zk(&server, "create /closed x ip:192.0.2.1:r").await;
    create.text();
    for line in ["ls /closed", "--no-extensions ls /closed", "tree /closed"] {
        run_zk(&server, line).await.assert_exit(1, "(getChildren2)");
    }
}

#[tokio::test]
async fn a_load_of_another_format_names_the_expected_one() {
    let server = TestServer::start().await.unwrap();
    for input in ["/a=text\n", "{\n\"path\": \"/a\"\n}\n", "[\"/a\"]\n"] {
        let run = run_zk_with_input(&server, &["load"], input).await;
        run.assert_exit(1, "one JSON object on each line, as zk dump prints them");
    }
}
