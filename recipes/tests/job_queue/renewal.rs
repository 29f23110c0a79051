//! A queue outlasts the sequence numbers of its directory.

use std::time::{SystemTime, UNIX_EPOCH};

use tempfile::TempDir;
use zk_client::{Acl, ErrorKind, Id, OpCode, Perms, RetryPolicy, SessionId, Zxid};
use zk_proto::{CreateTxn, LogHeader, Record as _, Txn, TxnHeader, TxnRecord, Xid, encode_entry};
use zk_testkit::{ErrorCode, TestServer};

use super::*;
use crate::common::{ProxiedClient, connect_to, use_test_runtime};
use crate::warnings::wait_for_warning;

/// Starts a server whose log has created these jobs, each with its number and its time.
pub(super) async fn start_with_ready_jobs(
    jobs: &[(i32, &str, SystemTime)],
) -> (TestServer, TempDir, Client) {
    let directories = ["/jobs", "/jobs/ready"].map(|path| (path.to_owned(), 0, "", UNIX_EPOCH));
    let jobs = jobs
        .iter()
        .map(|&(number, data, time)| (format!("/jobs/ready/qn-{number:010}"), number, data, time));
    let mut log = LogHeader::default().to_bytes().to_vec();
    for (zxid, (path, number, data, time)) in (1..).zip(directories.into_iter().chain(jobs)) {
        let header = TxnHeader {
            session: SessionId(1),
            cxid: Xid(1),
            zxid: Zxid(zxid),
            time_ms: time
                .duration_since(UNIX_EPOCH)
                .unwrap()
                .as_millis()
                .try_into()
                .unwrap(),
            op: OpCode::CREATE,
        };
        let txn = Txn::Create(CreateTxn {
            path,
            data: Some(data.to_owned().into()),
            acl: vec![Acl::open()],
            ephemeral: false,
            parent_cversion: number + 1,
        });
        let record = TxnRecord {
            header,
            txn,
            digest: None,
        };
        encode_entry(&record.to_bytes(), &mut log);
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("version-2")).unwrap();
    std::fs::write(dir.path().join("version-2/log.1"), log).unwrap();
    let server = TestServer::start_with(|config| {
        config.data_dir = dir.path().into();
        config.data_log_dir = dir.path().into();
        config.storage.trusts_empty_snapshot = true;
    });
    let server = server.await.unwrap();
    let zk = connect_to(&server).await;
    (server, dir, zk)
}

async fn read_directory_czxid(zk: &Client) -> Zxid {
    zk.exists("/jobs/ready").await.unwrap().unwrap().czxid
}

#[tokio::test]
async fn a_queue_that_is_never_empty_is_renewed_while_a_job_runs() {
    let last_young = (1 << 30) - 2;
    let (server, _dir, zk) =
        start_with_ready_jobs(&[(last_young, r#"{"args":1}"#, SystemTime::now())]).await;
    let acl = vec![Acl::new(Perms::ALL, Id::new("ip", "127.0.0.1"))];
    zk.set_acl("/jobs/ready", acl.clone()).await.unwrap();
    let old_czxid = read_directory_czxid(&zk).await;
    let options = JobQueueOptions::default().concurrency(1);
    let jobs = open_jobs(&zk, options.clone());
    let mut worker = TestWorker::start(&jobs);
    let running = worker.next_attempt().await;
    assert_eq!(read_directory_czxid(&zk).await, old_czxid);

    // Each start checks the directory. These workers cannot decode the jobs, so they begin none.
    jobs.put_all(&[2, 3]).await.unwrap();
    let other = JobQueue::<String>::with_options(&connect_to(&server).await, "/jobs", options);
    let renewed = async { while read_directory_czxid(&zk).await == old_czxid {} };
    or_timeout(other.run(renewed, |_| ready(Ok(()))))
        .await
        .unwrap();
    assert_eq!(zk.get_acl("/jobs/ready").await.unwrap().0, acl);
    jobs.put(&4).await.unwrap();
    wait_for_counts(&jobs, [3, 1, 0, 0]).await;
    let renewed = read_only_job(&jobs, JobState::Running).await;
    assert_eq!(renewed.id, running.job.id());
    let first_ready = jobs.list(JobState::Ready, 1).await.unwrap().remove(0);
    assert_eq!(first_ready.name, "qn-0000000001");

    running.finish();
    for args in [2, 3, 4] {
        let attempt = worker.next_attempt().await;
        assert_eq!(attempt.id(), (args, 1));
        attempt.finish();
    }
    wait_for_counts(&jobs, [0; 4]).await;
}

#[tokio::test]
async fn a_queue_without_further_numbers_continues_once_a_worker_runs() {
    let last = i32::MAX - 1;
    let (_server, _dir, zk) =
        start_with_ready_jobs(&[(last, r#"{"args":1}"#, SystemTime::now())]).await;
    let jobs = open_jobs(&zk, JobQueueOptions::default());
    jobs.put(&2).await.unwrap();
    let refused = jobs.put(&3).await.unwrap_err();
    assert_eq!(refused.kind(), Some(&ErrorKind::NodeExists));
    assert!(
        refused.to_string().contains("sequence numbers"),
        "{refused}"
    );

    let old_czxid = read_directory_czxid(&zk).await;
    let mut done = Vec::new();
    let renew_and_put = async {
        while read_directory_czxid(&zk).await == old_czxid {}
        jobs.put_all(&[3, 4]).await.unwrap();
        wait_for_counts(&jobs, [0; 4]).await;
    };
    let run = jobs.run(renew_and_put, |job| {
        done.push(*job.args());
        ready(Ok(()))
    });
    or_timeout(run).await.unwrap();
    done.sort_unstable();
    assert_eq!(done, [1, 2, 3, 4]);
}

#[tokio::test]
async fn a_worker_warns_when_the_jobs_keep_changing_before_its_renewal() {
    use_test_runtime();
    let (server, _dir, zk) =
        start_with_ready_jobs(&[(1 << 30, r#"{"args":1}"#, SystemTime::now())]).await;
    // Without claims, each transaction of the worker is a renewal.
    open_jobs(&zk, quick_retries()).pause().await.unwrap();
    let client = ProxiedClient::connect(&server).await;
    let _races: Vec<_> = (0..20)
        .map(|_| {
            client
                .proxy
                .inject_error(OpCode::MULTI, ErrorCode::NOT_EMPTY)
        })
        .collect();
    let policy = RetryPolicy::default().max_backoff(Duration::from_millis(1));
    let jobs = JobQueue::<u32>::new(&client.zk.with_retry(policy), "/jobs");
    let run = jobs.run(wait_for_warning("too fast to renew it"), |_| ready(Ok(())));
    run.await.unwrap();
}

#[tokio::test]
async fn a_value_in_the_directory_or_a_foreign_child_prevents_the_renewal() {
    use_test_runtime();
    for path in [
        "/jobs/ready",
        "/jobs/ready/note",
        "/jobs/ready/qn-0000000005",
    ] {
        let (_server, _dir, zk) =
            start_with_ready_jobs(&[(1 << 30, r#"{"args":1}"#, SystemTime::now())]).await;
        let before = zk.create_or_set(path, "a value").await.unwrap();
        let jobs = open_jobs(&zk, JobQueueOptions::default());
        let run = jobs.run(wait_for_warning("can renew"), |_| ready(Ok(())));
        or_timeout(run).await.unwrap();
        let after = zk.exists(path).await.unwrap().unwrap();
        assert_eq!((after.czxid, after.mzxid), (before.czxid, before.mzxid));
    }
}
