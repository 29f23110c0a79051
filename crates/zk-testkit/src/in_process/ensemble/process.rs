//! A member on a thread with its own runtime. Blocking the thread pauses the member, and dropping
//! the runtime kills it.

use std::net::Ipv4Addr;
use std::sync::Arc;

use tokio::net::TcpSocket;
use zk_server::{Config, PeerListeners, RunningServer, Server};
use zk_storage::FileSystem;

use super::relay::MemberPorts;
use crate::Error;
use crate::in_process::runtime_thread::RuntimeThread;

#[derive(Debug)]
pub(super) struct MemberProcess {
    pub(super) server: RunningServer,
    pub(super) ports: MemberPorts,
    pub(super) thread: RuntimeThread,
}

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
        let quorum = listeners.quorum.local_addr()?;
        let election = listeners.election.local_addr()?;
        let thread = RuntimeThread::start()?;
        let server = Server::builder().config(config).peer_listeners(listeners);
        let server = thread.start_server(server.file_system(disk)).await?;
        Ok(Self {
            ports: MemberPorts {
                client: server.local_addr(),
                secure_client: server.secure_addr(),
                quorum,
                election,
            },
            server,
            thread,
        })
    }

    pub(super) async fn stop(mut self) -> Result<(), Error> {
        self.thread.resume();
        Ok(self.server.shutdown().await?)
    }
}
