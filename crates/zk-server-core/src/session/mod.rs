//! The sessions of clients: their tables, ids, passwords and expiry.

pub(crate) mod activity;
pub(crate) mod extended_write;
pub(crate) mod ids;
pub(crate) mod passwords;
pub(crate) mod remote_local;
pub(crate) mod request_kind;
pub(crate) mod table;
pub(crate) mod tracker;

/// The index of a connection in its table. Unlike a [`ConnId`](crate::ConnId), it is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnSlot(pub(crate) u32);

/// The index of a session in its table. It is reused after the session has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionSlot(u32);
