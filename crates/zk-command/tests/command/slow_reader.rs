//! A reader that pauses costs zk neither its session nor any output.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use futures::future::join_all;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use zk_testkit::{OpCode, TestServer};

use super::with_lock::terminate;
use super::{wait_for_output, with_hang_timeout, zk_command};

/// Returns a stream on which each write blocks, and its other end. That begins with empty lines.
pub(super) fn full_socket() -> (OwnedFd, Lines<BufReader<tokio::net::UnixStream>>) {
    let (mut writer, reader) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[b'\n'; 1024]).is_ok() {}
    writer.set_nonblocking(false).unwrap();
    reader.set_nonblocking(true).unwrap();
    let reader = tokio::net::UnixStream::from_std(reader).unwrap();
    (writer.into(), BufReader::new(reader).lines())
}

/// An idle session sends three pings per session timeout.
#[tokio::test]
async fn a_walk_survives_a_reader_that_pauses_for_longer_than_the_timeout() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let paths = ["/top", "/top/a", "/top/a/x", "/top/a/x/y", "/top/b"];
    for path in paths {
        client.create(path, "").await.unwrap();
    }
    let check = async |verb: &[&str]| {
        let proxy = server.proxy().await.unwrap();
        let options = ["--server", &proxy.connect_string(), "--timeout=6s"];
        let args = [&options, verb, &["/top"]].concat();
        let (stdout, mut lines) = full_socket();
        let zk = zk_command(&server, &args).stdout(stdout).spawn().unwrap();
        let read_after_pause = async {
            for _ in 0..4 {
                proxy.wait_for_request(OpCode::PING).await;
            }
            let mut count = 0;
            while let Some(line) = lines.next_line().await.unwrap() {
                count += usize::from(!line.is_empty());
            }
            count
        };
        let succeed = async { assert_eq!(wait_for_output(zk).await.text(), "") };
        let (count, ()) = tokio::join!(with_hang_timeout(read_after_pause), succeed);
        assert_eq!(count, paths.len(), "{verb:?}");
    };
    join_all([&["ls", "-R"][..], &["tree"], &["dump"]].map(check)).await;
}

/// The recipe logs each failed attempt.
#[tokio::test]
async fn a_blocked_log_neither_stops_a_schedule_nor_prevents_its_end() {
    let server = TestServer::start().await.unwrap();
    let (stderr, _unread) = full_socket();
    let args = ["cron", "--backoff=0", "/job", "@every 100ms", "--"];
    let mut zk = zk_command(&server, &args);
    zk.args(["sh", "-c", "echo ran; exit 1"]).stderr(stderr);
    let mut zk = zk.spawn().unwrap();
    let mut lines = BufReader::new(zk.stdout.take().unwrap()).lines();
    for _ in 0..5 {
        let line = with_hang_timeout(lines.next_line()).await;
        assert_eq!(line.unwrap().unwrap(), "ran");
    }
    terminate(&zk);
    let status = with_hang_timeout(zk.wait()).await.unwrap();
    assert_eq!(status.code(), Some(128 + 15));
}
