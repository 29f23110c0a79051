//! `zk doctor` finds what is wrong with real servers.

use zk_startup::config::FourLetterWords;
use zk_testkit::Ensemble;

use super::*;

#[tokio::test]
async fn a_healthy_server_has_no_findings_and_the_checks_that_cannot_run_are_named() {
    let server = TestServer::start_with(|config| {
        config.client_port.four_letter_words = FourLetterWords::parse("conf");
    });
    let run = run_zk(&server.await.unwrap(), "doctor").await;
    assert!(run.text().contains("Add mntr to 4lw"), "{}", run.out);
    assert!(
        run.text().ends_with("Problems: 0. Warnings: 0.\n"),
        "{}",
        run.out
    );
}

#[tokio::test]
async fn the_faults_of_an_ensemble_are_found() {
    let ensemble = Ensemble::builder(4).settings(|config| {
        config.client_port.four_letter_words = FourLetterWords::parse("*");
        config.storage.is_purge_enabled = false;
    });
    let mut ensemble = ensemble.start().await.unwrap();
    let zk = ensemble.client().await.unwrap();
    zk.ensure("/app/jobs").await.unwrap();
    let jobs = (0..10_000).fold(zk.txn(), |txn, n| txn.create(format!("/app/jobs/{n}"), ""));
    jobs.await.unwrap();
    let follower = ensemble.leader().await.unwrap() % 4 + 1;
    ensemble.member(follower).stop().await.unwrap();

    let mut doctor = Command::new(env!("CARGO_BIN_EXE_zk"));
    doctor.args(["doctor", "--json", "--server", &ensemble.connect_string()]);
    let output = with_hang_timeout(doctor.output()).await.unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let findings = report["findings"].as_array().unwrap();
    for check in ["member", "voters", "quorum_ports", "purging", "directories"] {
        assert!(
            findings.iter().any(|it| it["check"] == check),
            "{check}: {report}"
        );
    }
    assert_eq!(findings[0]["severity"], "problem");
    assert_eq!(output.status.code(), Some(1));
}
