//! A runtime on a thread of its own. Its tasks outlive the runtime of the test that has started
//! them, so a server in a `static` serves all tests.

use std::io;

use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot};
use zk_server::{RunningServer, ServerBuilder, ServerError};

/// Dropping this value drops all tasks of the runtime.
#[derive(Debug)]
pub(super) struct RuntimeThread {
    pub(super) handle: Handle,
    /// Closing this channel ends the thread.
    pause_requests: mpsc::UnboundedSender<PauseRequest>,
    /// Dropping this ends the current pause.
    resume_on_drop: Option<oneshot::Sender<()>>,
    /// The thread drops the sender after its runtime.
    thread_ended: oneshot::Receiver<()>,
}

/// The thread drops the sender when it has paused, and continues when the receiver is closed.
type PauseRequest = (oneshot::Sender<()>, oneshot::Receiver<()>);

impl RuntimeThread {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (pause_requests, mut requested) = mpsc::unbounded_channel::<PauseRequest>();
        let (end, thread_ended) = oneshot::channel();
        std::thread::spawn(move || {
            while let Some((paused, resumed)) = runtime.block_on(requested.recv()) {
                drop(paused);
                let _closed = resumed.blocking_recv();
            }
            drop(runtime);
            drop(end);
        });
        Ok(Self {
            handle,
            pause_requests,
            resume_on_drop: None,
            thread_ended,
        })
    }

    pub(super) async fn start_server(
        &self,
        server: ServerBuilder,
    ) -> Result<RunningServer, ServerError> {
        let started = self.handle.spawn(server.start()).await;
        started.map_err(|_| ServerError::UnexpectedExit("the start"))?
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.resume_on_drop.is_some()
    }

    /// Blocks the thread until [`resume`](Self::resume).
    pub(super) async fn pause(&mut self) {
        let (paused, has_paused) = oneshot::channel();
        let (resume, resumed) = oneshot::channel();
        self.pause_requests
            .send((paused, resumed))
            .expect("the thread runs until the channel is closed");
        self.resume_on_drop = Some(resume);
        let _closed = has_paused.await;
    }

    pub(super) fn resume(&mut self) {
        self.resume_on_drop = None;
    }

    /// Drops all tasks, which closes their connections.
    pub(super) async fn kill(self) {
        drop(self.pause_requests);
        drop(self.resume_on_drop);
        let _closed = self.thread_ended.await;
    }
}
