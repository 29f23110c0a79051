//! The request `snapshot` on a client's connection. The connection's task reads the bytes, and the
//! core answers the requests in their order.
//!
//! [`admin::snapshot`](crate::admin::snapshot) checks the access and applies the limits, as it does
//! for the admin port.

use std::sync::Arc;

use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use tokio::time::timeout;
use zk_proto::{ErrorCode, Request};
use zk_server_core::{IncomingRequest, PreparedAnswer};

use crate::access::{Credentials, Entrance};
use crate::admin::AdminError;
use crate::admin::snapshot::{self, SnapshotChunks};
use crate::clients::ConnectionHandle;
use crate::context::ServerContext;
use crate::limits::log_limit::warn_limited;

/// The most bytes of a snapshot in one reply.
pub(super) const REPLY_BYTES_MAX: usize = 512 << 10;

/// The download of a connection, if it has one. It ends with the connection.
#[derive(Debug, Default)]
pub(super) struct ConnectionDownload(Option<Box<RunningDownload>>);

#[derive(Debug)]
struct RunningDownload {
    chunks: SnapshotChunks,
    /// The part of the last chunk that no reply had room for.
    rest: Bytes,
    /// The offset that the next request must have.
    offset: u64,
    /// A client that repeats its last request has no newer backup.
    is_recorded: bool,
}

impl ConnectionDownload {
    /// Adds its answer to each snapshot request.
    pub(super) async fn prepare_answers(
        &mut self,
        requests: &mut [IncomingRequest],
        handle: &ConnectionHandle,
        server: &Arc<ServerContext>,
    ) {
        for incoming in requests {
            if let Ok(Request::Snapshot { offset }) = incoming.request {
                let answer = self.read(offset, handle, server).await;
                incoming.prepared = Some(Box::new(PreparedAnswer::Snapshot(answer)));
            }
        }
    }

    /// Returns the bytes at `offset`. An error ends the download.
    async fn read(
        &mut self,
        offset: u64,
        handle: &ConnectionHandle,
        server: &Arc<ServerContext>,
    ) -> Result<Bytes, ErrorCode> {
        let running = self.0.take().filter(|_| offset > 0);
        let mut download = match running {
            Some(download) if download.offset == offset => download,
            None if offset == 0 => Box::new(RunningDownload::begin(handle, server).await?),
            // The client may have begun its download on another connection.
            Some(_) | None => return Err(ErrorCode::BAD_ARGUMENTS),
        };
        let bytes = download.read_next().await?;
        if bytes.is_empty() && !download.is_recorded {
            // The request for this offset proves that the client has received all bytes.
            download.is_recorded = true;
            server.disk_monitor.record_backup().await;
        }
        self.0 = Some(download);
        Ok(bytes)
    }
}

impl RunningDownload {
    async fn begin(
        handle: &ConnectionHandle,
        server: &Arc<ServerContext>,
    ) -> Result<Self, ErrorCode> {
        let caller = Credentials::of_connection(server, Entrance::Session, handle);
        let begun = snapshot::begin_download(server, caller);
        let begun = timeout(server.config.admin.idle_timeout, begun).await;
        match begun.or(Err(ErrorCode::OPERATION_TIMEOUT))? {
            Ok(chunks) => Ok(Self {
                chunks,
                rest: Bytes::new(),
                offset: 0,
                is_recorded: false,
            }),
            Err(AdminError(status, reason)) => {
                warn_limited!(
                    peer = %handle.peer,
                    reason,
                    "refusing a snapshot on the client port"
                );
                Err(match status {
                    StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ErrorCode::NO_AUTH,
                    StatusCode::TOO_MANY_REQUESTS => ErrorCode::THROTTLED_OP,
                    _ if !server.config.admin.is_snapshot_enabled => ErrorCode::UNIMPLEMENTED,
                    // Only a read-only server keeps its clients without a leader.
                    _ => ErrorCode::NOT_READ_ONLY,
                })
            }
        }
    }

    /// The bytes of the next reply. They are empty after the end of the snapshot.
    async fn read_next(&mut self) -> Result<Bytes, ErrorCode> {
        let mut reply = BytesMut::new();
        while reply.len() < REPLY_BYTES_MAX {
            if self.rest.is_empty() {
                match self.chunks.next().await {
                    Some(chunk) => self.rest = chunk,
                    None if self.chunks.is_complete() => break,
                    None => return Err(ErrorCode::OPERATION_TIMEOUT),
                }
            }
            let bytes = self.rest.len().min(REPLY_BYTES_MAX - reply.len());
            reply.extend_from_slice(&self.rest.split_to(bytes));
        }
        self.offset += reply.len() as u64;
        Ok(reply.freeze())
    }
}
