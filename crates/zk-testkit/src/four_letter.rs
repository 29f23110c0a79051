//! Sends four-letter words from any context: without a runtime, or with a paused clock.

use std::net::SocketAddr;
use std::time::Duration;
use std::{io, panic, thread};

use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

/// Sends a four-letter word, and reads the answer until the server closes the connection.
///
/// # Errors
/// If the socket fails, or if the answer takes longer than `timeout`.
pub fn send_four_letter_word(
    server: SocketAddr,
    word: &str,
    timeout: Duration,
) -> io::Result<String> {
    // The caller's thread may have a runtime, and a thread can have only one.
    let answer = thread::scope(|scope| scope.spawn(|| run_query(server, word, timeout)).join());
    answer.unwrap_or_else(|cause| panic::resume_unwind(cause))
}

/// Like [`send_four_letter_word`], without blocking.
///
/// # Errors
/// If the socket fails, or if the answer takes longer than a minute.
pub async fn send_four_letter_word_async(server: SocketAddr, word: &str) -> io::Result<String> {
    let (word, timeout) = (word.to_owned(), Duration::from_secs(60));
    let (sender, answer) = oneshot::channel();
    // With `spawn_blocking`, a cancelled call would delay the end of the runtime.
    thread::spawn(move || sender.send(run_query(server, &word, timeout)));
    answer.await.map_err(io::Error::other)?
}

fn run_query(server: SocketAddr, word: &str, timeout: Duration) -> io::Result<String> {
    let query = async {
        let stream = TcpStream::connect(server).await?;
        zk_survey::read_answer(stream, word, u64::MAX).await
    };
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { tokio::time::timeout(timeout, query).await? })
}
