//! The text of `zk doctor`. `tests/e2e/doctor.rs` has the sick ensembles.

use zk_startup::config::FourLetterWords;

use super::*;

#[tokio::test]
async fn checks_that_cannot_run_are_named_and_do_not_change_the_exit_code() {
    let server = TestServer::start_with(|config| {
        config.client_port.four_letter_words = FourLetterWords::default();
    });
    let run = run_zk(&server.await.unwrap(), "doctor").await;
    let text = run.text();
    assert!(
        text.contains("skipped (durability, file_system, "),
        "{text}"
    );
    assert_eq!(text.matches("Add mntr to 4lw").count(), 1, "{text}");
    let passed = text.lines().find(|line| line.starts_with("passed: leader"));
    assert!(!passed.unwrap().contains("durability"), "{text}");
    assert!(
        text.ends_with("Problems: 0. Warnings: 1. Skipped checks: 18.\n"),
        "{text}"
    );
}

#[tokio::test]
async fn a_problem_comes_first_and_changes_the_exit_code() {
    let server = TestServer::start().await.unwrap();
    let run = run_zk(&server, "doctor").await;
    let expected = format!("problem (durability): {}: forceSync=no", server.address());
    assert!(run.out.starts_with(&expected), "{}", run.out);
    assert_eq!(run.code, Some(1));
}
