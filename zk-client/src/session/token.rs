//! Tokens that pass a session to another client.

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zk_proto::{SessionId, Zxid};

/// A token with which another client can resume the session. Keep it secret, because it allows
/// everyone to use the session. `Debug` hides the password, but serialization does not.
///
/// ```
/// # use {std::time::Duration, zk_client::*};
/// # zk_testkit::run_example(async |zk, server| {
/// zk.create("/worker", "").ephemeral().await?;
/// let token = zk.detach(Duration::from_secs(5)).await?; // serialize it for the next process
/// let zk = Client::builder().servers(server.connect_string()).resume(token).connect().await?;
/// assert_eq!(zk.get_ephemerals("/").await?, ["/worker"]);
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionToken {
    id: i64,
    /// The password of the session, in Base64.
    password: String,
    #[serde(with = "humantime_serde")]
    timeout: Duration,
    last_zxid: i64,
}

impl SessionToken {
    pub(crate) fn new(id: SessionId, password: &[u8], timeout: Duration, last_zxid: Zxid) -> Self {
        Self {
            id: id.0,
            password: STANDARD.encode(password),
            timeout,
            last_zxid: last_zxid.0,
        }
    }

    /// The id of the session.
    #[must_use]
    pub fn id(&self) -> SessionId {
        SessionId(self.id)
    }

    /// The session timeout that the servers granted. The session expires if no client resumes it
    /// within this time.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The newest transaction that the session's client has seen.
    #[must_use]
    pub(crate) fn last_zxid(&self) -> Zxid {
        Zxid(self.last_zxid)
    }

    /// The password. `None` if the token does not come from a client.
    pub(crate) fn password(&self) -> Option<Bytes> {
        STANDARD.decode(&self.password).ok().map(Bytes::from)
    }
}

impl fmt::Debug for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionToken")
            .field("id", &self.id())
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}
