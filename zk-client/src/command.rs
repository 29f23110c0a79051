//! The commands that handles send to the client's task, and the channels for the answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};
use tracing::Span;
use zk_proto::OpCode;

use crate::config::AnyCredentials;
use crate::error::{Error, ErrorKind, Result};
use crate::metrics::RequestTimer;
use crate::session::token::SessionToken;
use crate::session::{CleanupTarget, Reply, SubmittedRequest, WatcherId};
use crate::state::CloseReport;
use crate::watch::event::WatchItem;
use crate::watch::queue::EventQueue;

/// The receiver of a reply.
pub(crate) struct ReplySender {
    pub(crate) result_sender: oneshot::Sender<Result<Reply>>,
    /// The request's share of the limit for unanswered requests, in bytes.
    pub(crate) cost: u32,
    pub(crate) span: Span,
    /// Measures the duration of the caller's request.
    pub(crate) timer: Option<RequestTimer>,
}

impl ReplySender {
    /// For a request that counts neither in the limit nor in the metrics.
    pub(crate) fn unmetered(result_sender: oneshot::Sender<Result<Reply>>) -> Self {
        Self {
            result_sender,
            cost: 0,
            span: Span::none(),
            timer: None,
        }
    }
}

/// The receiver of watch events.
pub(crate) enum EventSender {
    Once(oneshot::Sender<WatchItem>),
    Stream(Arc<EventQueue>),
}

/// A command from a handle to the client's task.
#[allow(
    clippy::large_enum_variant,
    reason = "it is large only with some features; a box would cost each request an allocation"
)]
pub(crate) enum DriverCommand {
    /// Send a request. `event_sender` receives the events of its watch.
    Submit {
        submission: SubmittedRequest<ReplySender>,
        event_sender: Option<EventSender>,
    },
    Unwatch(WatcherId),
    /// Extend the validity of the session with this generation.
    AddLease(u64),
    RemoveLease(u64),
    /// Delete a znode in the background, also across lost connections.
    Cleanup {
        target: CleanupTarget,
        generation: Option<u64>,
        result_sender: Option<oneshot::Sender<Result<Reply>>>,
    },
    /// Prove an identity, now and on every later connection.
    Auth {
        scheme: String,
        auth: Bytes,
        result_sender: oneshot::Sender<Result<Reply>>,
    },
    SetCredentials(Box<AnyCredentials>),
    /// Wait up to `drain` for unfinished work, and then close the session.
    Close {
        drain: Duration,
        result_sender: oneshot::Sender<CloseReport>,
    },
    /// Like `Close`, but leave the session open for another client.
    Detach {
        drain: Duration,
        result_sender: oneshot::Sender<DetachResult>,
    },
}

/// How a detach has ended.
#[derive(Clone)]
pub(crate) enum DetachResult {
    Token(SessionToken),
    /// The client could not delete all znodes that must not outlast it.
    NodesLeft,
    NoSession,
}

impl DriverCommand {
    /// Answers a command after the task has ended. For the other commands, dropping the channel is
    /// the answer.
    pub(crate) fn fail_as_closed(self) {
        let closed = |op, path| Err(Error::not_applied(op, path, ErrorKind::Closed));
        let (result_sender, error) = match self {
            Self::Submit { submission, .. } => {
                let path = submission.request.path().map(str::to_owned);
                (
                    submission.token.result_sender,
                    closed(submission.request.op(), path),
                )
            }
            Self::Cleanup {
                result_sender: Some(result_sender),
                ..
            } => (result_sender, closed(OpCode::DELETE, None)),
            Self::Auth { result_sender, .. } => (result_sender, closed(OpCode::AUTH, None)),
            Self::Unwatch(_)
            | Self::SetCredentials(_)
            | Self::AddLease(_)
            | Self::RemoveLease(_)
            | Self::Cleanup {
                result_sender: None,
                ..
            }
            | Self::Close { .. }
            | Self::Detach { .. } => return,
        };
        // If the receiver was dropped, the caller does not need the answer.
        let _ignored = result_sender.send(error);
    }
}

/// The queue of commands for the task. Every command gets an answer, even if the task has ended,
/// was dropped with its runtime, or has panicked.
pub(crate) struct CommandReceiver(pub(crate) mpsc::UnboundedReceiver<DriverCommand>);

impl Drop for CommandReceiver {
    fn drop(&mut self) {
        self.0.close();
        loop {
            match self.0.try_recv() {
                Ok(command) => command.fail_as_closed(),
                // A handle was admitted before the end and is about to send its command.
                Err(TryRecvError::Empty) => std::thread::yield_now(),
                Err(TryRecvError::Disconnected) => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_accepted_command_gets_an_answer() {
        drop_receiver_while_sending(100);
    }

    #[test]
    #[ignore = "long: cargo xtask test slow"]
    fn every_accepted_command_gets_an_answer_in_many_rounds() {
        drop_receiver_while_sending(2_000);
    }

    /// Lets the task end while a handle is sending a command.
    fn drop_receiver_while_sending(rounds: u32) {
        for _ in 0..rounds {
            let (commands, inbox) = mpsc::unbounded_channel();
            let inbox = CommandReceiver(inbox);
            let sending = std::thread::scope(|scope| {
                let sending = scope.spawn(|| {
                    let mut answers = Vec::new();
                    loop {
                        let (result_sender, answer) = oneshot::channel();
                        let command = DriverCommand::Auth {
                            scheme: String::new(),
                            auth: Bytes::new(),
                            result_sender,
                        };
                        let sent = commands.send(command);
                        if sent.is_err() {
                            return answers;
                        }
                        answers.push(answer);
                    }
                });
                while inbox.0.is_empty() {
                    std::thread::yield_now();
                }
                drop(inbox);
                sending.join().unwrap()
            });
            for mut answer in sending {
                assert!(answer.try_recv().unwrap().is_err());
            }
        }
    }
}
