//! Sends a four-letter word, and distinguishes an answer from a refusal.

use std::io::{self, ErrorKind};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

/// A value, or the reason why it is unknown.
pub type SurveyResult<T> = Result<T, UnknownReason>;

/// Why a fact about a server is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UnknownReason {
    /// The membership does not distinguish the server's client port from that of another member.
    #[error("its server line has no client address of its own")]
    NoAddress,
    /// The whitelist of the server lacks this word.
    #[error("{0} is not in the whitelist")]
    NotInWhitelist(String),
    /// The server has refused the word for another reason.
    #[error("{0}")]
    Refused(String),
    /// The answer lacks the value with this name.
    #[error("the server does not report {0}")]
    NotReported(String),
    /// The server has no list of members, like ZooKeeper 3.4 or a standalone server.
    #[error("the server does not report its membership")]
    NoMembership,
    /// The server runs, but has no leader.
    #[error("{NOT_SERVING_ANSWER}")]
    NotServing,
    /// The answer exceeds a limit of the server or of this crate.
    #[error("the answer is too long")]
    TooLong,
    /// The answer has an unknown form. The text is its beginning.
    #[error("unexpected answer {0:?}")]
    UnexpectedAnswer(String),
    /// The two sides disagree about TLS.
    #[error("{0}")]
    TlsFailed(String),
    /// The connection has failed.
    #[error("{0}")]
    Unreachable(String),
    /// The server hangs, or the network drops packets.
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    /// The fact needs a session, and the session or its request has failed.
    #[error("no session: {0}")]
    NoSession(String),
}

impl UnknownReason {
    pub(crate) fn unexpected(answer: &str) -> Self {
        Self::UnexpectedAnswer(answer.trim().chars().take(QUOTED_CHARS_MAX).collect())
    }
}

impl From<io::Error> for UnknownReason {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidData => Self::TlsFailed(error.to_string()),
            _ => Self::Unreachable(error.to_string()),
        }
    }
}

/// Awaits a connection, sends a word, and returns an answer of at most 8 MiB.
///
/// # Errors
/// If the server refuses the word, or the whole exchange takes longer than `wait_max`.
pub async fn send_word<S: AsyncRead + AsyncWrite + Unpin>(
    connecting: impl Future<Output = io::Result<S>>,
    word: &str,
    wait_max: Duration,
) -> SurveyResult<String> {
    let bytes_max = ANSWER_BYTES_MAX as u64 + 1;
    let exchange = async { read_answer(connecting.await?, word, bytes_max).await };
    match timeout(wait_max, exchange).await {
        Ok(answer) => check_answer(word, answer?),
        Err(_) => Err(UnknownReason::Timeout(wait_max)),
    }
}

/// Sends a word, and reads up to `bytes_max` until the server closes the connection. The text can
/// be a refusal. There is no time limit.
///
/// # Errors
/// If the connection fails. The kind is `InvalidData` if TLS is the cause.
pub async fn read_answer(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    word: &str,
    bytes_max: u64,
) -> io::Result<String> {
    stream.write_all(word.as_bytes()).await?;
    stream.flush().await?;
    let mut answer = Vec::new();
    let outcome = stream.take(bytes_max).read_to_end(&mut answer).await;
    if answer.starts_with(TLS_ALERT_START) {
        let text = "the server expects TLS on this port (see --tls-ca)";
        return Err(io::Error::new(ErrorKind::InvalidData, text));
    }
    match outcome {
        // Some servers close a connection without the last message of TLS.
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(zk_tls::explain(error)),
        _ => Ok(String::from_utf8_lossy(&answer).into_owned()),
    }
}

/// Returns `answer` if it is a regular answer to `word`.
///
/// # Errors
/// If it is a refusal, or too long.
pub fn check_answer(word: &str, answer: String) -> SurveyResult<String> {
    let after_word = answer.strip_prefix(word);
    let refusal = after_word.and_then(|rest| rest.strip_prefix(" is not executed because "));
    match refusal {
        Some(reason) if reason.starts_with("it is not in the whitelist") => {
            Err(UnknownReason::NotInWhitelist(word.to_owned()))
        }
        Some(reason) => Err(UnknownReason::Refused(reason.trim_end().to_owned())),
        None if answer.starts_with(NOT_SERVING_ANSWER) => Err(UnknownReason::NotServing),
        None if answer.len() > ANSWER_BYTES_MAX || answer.starts_with("The answer is too") => {
            Err(UnknownReason::TooLong)
        }
        None => Ok(answer),
    }
}

const ANSWER_BYTES_MAX: usize = 8 << 20;
/// A message quotes at most this much of an unexpected answer.
const QUOTED_CHARS_MAX: usize = 80;
const NOT_SERVING_ANSWER: &str = "This ZooKeeper instance is not currently serving requests";
/// The first bytes with which a TLS server refuses a client.
const TLS_ALERT_START: &[u8] = b"\x15\x03";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_no_answer() {
        let check = |answer: &str| check_answer("wchc", answer.to_owned());
        for (answer, reason) in [
            (
                "wchc is not executed because it is not in the whitelist.\n",
                UnknownReason::NotInWhitelist("wchc".to_owned()),
            ),
            (
                "wchc is not executed because clients must authenticate.\n",
                UnknownReason::Refused("clients must authenticate.".to_owned()),
            ),
            (NOT_SERVING_ANSWER, UnknownReason::NotServing),
            ("The answer is too large\n", UnknownReason::TooLong),
        ] {
            assert_eq!(check(answer), Err(reason));
        }
        assert!(check("0x1\n\t/wchc is not executed because\n").is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_sends_nothing_reaches_the_time_limit() {
        let (client, _server) = tokio::io::duplex(64);
        let wait_max = Duration::from_secs(5);
        let answer = send_word(async { Ok(client) }, "srvr", wait_max).await;
        assert_eq!(answer, Err(UnknownReason::Timeout(wait_max)));
    }

    #[tokio::test]
    async fn an_alert_shows_that_the_server_expects_tls() {
        let (client, mut server) = tokio::io::duplex(64);
        server
            .write_all(b"\x15\x03\x03\0\x02\x02\x32")
            .await
            .unwrap();
        server.shutdown().await.unwrap();
        let answer = send_word(async { Ok(client) }, "srvr", Duration::MAX).await;
        assert!(matches!(answer, Err(UnknownReason::TlsFailed(_))));
    }
}
