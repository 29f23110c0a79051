//! A member on a thread with its own runtime. Blocking the thread pauses the member, and dropping
//! the runtime kills it.

use std::net::Ipv4Addr;
use std::sync::Arc;

use tokio::net::TcpSocket;
use tokio::runtime;
use tokio::sync::{mpsc, oneshot};
use zk_server::{Config, PeerListeners, RunningServer, Server, ServerError};
use zk_storage::FileSystem;

use super::relay::MemberPorts;
use crate::Error;

#[derive(Debug)]
pub(super) struct MemberProcess {
    pub(super) server: RunningServer,
    pub(super) ports: MemberPorts,
    /// Closing this channel ends the thread.
    pause_requests: mpsc::UnboundedSender<PauseRequest>,
    /// Dropping this ends the current pause.
    resume_on_drop: Option<oneshot::Sender<()>>,
    /// The thread drops the sender after its runtime.
    thread_ended: oneshot::Receiver<()>,
}

/// The thread drops the sender when it has paused, and continues when the receiver is closed.
type PauseRequest = (oneshot::Sender<()>, oneshot::Receiver<()>);

impl MemberProcess {
    pub(super) async fn start(config: Config, disk: Arc<dyn FileSystem>) -> Result<Self, Error> {
        let listen = || {
            let socket = TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            socket.listen(2048)?.into_std()
        };
        let listeners = PeerListeners {
            quorum: listen()?,
            election: listen()?,
        };
        let (quorum, election) = (
            listeners.quorum.local_addr()?,
            listeners.election.local_addr()?,
        );
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let server = Server::builder().config(config).peer_listeners(listeners);
        let started = runtime.spawn(server.file_system(disk).start());
        let (pause_requests, mut requested) = mpsc::unbounded_channel::<PauseRequest>();
        let (end, thread_ended) = oneshot::channel();
        std::thread::spawn(move || {
            while let Some((paused, resumed)) = runtime.block_on(requested.recv()) {
                drop(paused);
                let _closed = resumed.blocking_recv();
            }
            drop((runtime, end));
        });
        let server = started
            .await
            .map_err(|_| ServerError::UnexpectedExit("the start"))??;
        let (client, secure_client) = (server.local_addr(), server.secure_addr());
        Ok(Self {
            server,
            ports: MemberPorts {
                client,
                secure_client,
                quorum,
                election,
            },
            pause_requests,
            resume_on_drop: None,
            thread_ended,
        })
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.resume_on_drop.is_some()
    }

    pub(super) async fn pause(&mut self) {
        let ((paused, has_paused), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
        self.pause_requests
            .send((paused, resumed))
            .expect("the thread runs until the channel is closed");
        self.resume_on_drop = Some(resume);
        let _closed = has_paused.await;
    }

    pub(super) fn resume(&mut self) {
        self.resume_on_drop = None;
    }

    /// Drops all tasks of the member, which closes its connections.
    pub(super) async fn kill(self) {
        drop((self.pause_requests, self.resume_on_drop));
        let _closed = self.thread_ended.await;
    }

    pub(super) async fn stop(mut self) -> Result<(), Error> {
        self.resume();
        Ok(self.server.shutdown().await?)
    }
}
