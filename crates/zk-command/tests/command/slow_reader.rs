//! A reader that pauses costs zk neither its session nor any output.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use zk_testkit::TestServer;

use super::with_lock::terminate;
use super::{with_hang_timeout, zk_command};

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
