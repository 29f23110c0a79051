//! Internal: this crate has no stable API, except for the types that `zk-client` re-exports.
//!
//! The encoding of all data of ZooKeeper: the records of the client port, of the [`quorum`] port
//! and of the election port, the transactions, and the files for transaction logs and snapshots.
//!
//! This crate knows the layouts, the ids, and the rules for valid values such as paths, ACLs and
//! error codes. It does not know what a request does, where bytes come from, or when they are
//! written.
//!
//! All integers are big-endian. Strings, buffers and vectors start with an `i32` length, and −1
//! stands for null. Decoders accept any input and return a value or a [`DecodeError`]. Before a
//! decoder allocates memory, it checks that the input contains that many bytes. No decoder is
//! recursive.
#![no_std]

extern crate alloc;

mod acl;
mod chunked_buffer;
mod client_codec;
mod codec;
mod connect;
mod error_code;
mod extension;
mod frame;
mod ids;
pub mod inheritance;
mod op;
pub mod path;
pub mod quorum;
pub mod quota;
mod request;
mod response;
mod snapshot;
mod stat;
mod txn;
mod txnlog;
mod watch;

pub use acl::{Acl, Id, Perms, public_perms};
pub use chunked_buffer::ChunkedBuffer;
pub use client_codec::{ClientCodec, RawReply, ReplyError, ServerMessage, write_request};
pub use codec::{DecodeError, Reader, Record, Writer};
pub use connect::{
    ConnectRequest, ConnectResponse, DisconnectTimeout, PASSWORD_BYTES, session_password,
};
pub use error_code::ErrorCode;
pub use extension::{
    Add, ChildEntry, ChildFilter, ExtendedOp, List, ListWithData, PAGE_PREDECESSORS_MAX, Page,
    PageCursor, PageFilter, PageRequest, Take, unchanged_child_digest,
};
pub use frame::{FrameError, split_frame, write_frame};
pub use ids::{ServerId, SessionId, Xid, Zxid};
pub use op::OpCode;
pub use path::{Path, PathError};
pub use request::{
    AddWatch, Auth, Create, CreateMode, MultiOp, ReadOp, Reconfig, Request, RequestHeader,
    SetWatches,
};
pub use response::{MultiResult, ReplyHeader, Response};
pub use snapshot::{SnapshotHeader, SnapshotNode, SnapshotSession};
pub use stat::{EphemeralOwner, Stat, StatPersisted, TTL_MS_MAX};
pub use txn::{CreateTxn, Txn, TxnDigest, TxnHeader, TxnRecord};
pub use txnlog::{LOG_HEADER_BYTES, LogEntry, LogHeader, decode_entry, encode_entry};
pub use watch::{AddWatchMode, EventType, KeeperState, WatcherEvent, WatcherType};
