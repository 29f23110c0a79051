//! The identities that the client proves on every connection.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use zk_proto::{Auth, Request, Xid};

use super::request::write_request;

/// The identities from the configuration, and those that callers have added.
#[derive(Debug)]
pub(super) struct Identities<T> {
    /// The ids grow in the order in which the identities were added.
    pub(super) by_id: BTreeMap<u64, Identity<T>>,
    next_id: u64,
}

/// A scheme with its proof, such as `digest` with a user and a password.
#[derive(Debug)]
pub(super) struct Identity<T> {
    /// The request that proves the identity.
    pub(super) request: Request,
    /// The token of the caller that added the identity, until a server has answered.
    pub(super) waiter: Option<T>,
}

impl<T> Identities<T> {
    pub(super) fn new(configured: Vec<(String, Bytes)>) -> Self {
        let mut identities = Self {
            by_id: BTreeMap::new(),
            next_id: 0,
        };
        for (scheme, auth) in configured {
            identities.add(scheme, auth, None);
        }
        identities
    }

    /// Stores an identity and returns its id. If the same identity is already stored, this reuses
    /// it, so that later connections prove it only once. An identity whose caller still waits for
    /// the result is not reused, because it can have only one waiter.
    pub(super) fn add(&mut self, scheme: String, auth: Bytes, waiter: Option<T>) -> u64 {
        let request = Request::Auth(Auth {
            kind: 0,
            scheme,
            auth,
        });
        for (id, known) in &mut self.by_id {
            if known.waiter.is_none() && known.request == request {
                known.waiter = waiter;
                return *id;
            }
        }

        let id = self.next_id;
        self.next_id += 1;
        self.by_id.insert(id, Identity { request, waiter });
        id
    }

    /// Stores an identity in place of the others of its scheme. An identity whose caller still
    /// waits for the result stays.
    pub(super) fn replace(&mut self, scheme: String, auth: Bytes) {
        self.by_id.retain(|_, known| {
            let has_scheme = matches!(&known.request, Request::Auth(auth) if auth.scheme == scheme);
            known.waiter.is_some() || !has_scheme
        });
        self.add(scheme, auth, None);
    }

    /// Writes the requests that prove all identities.
    pub(super) fn write_requests(&self, out: &mut BytesMut) {
        for identity in self.by_id.values() {
            write_request(out, Xid::AUTH, &identity.request);
        }
    }
}
