//! Shows whether the main loop of a server runs, for a watchdog.

use std::sync::Weak;

use tokio::sync::watch;

use crate::context::ServerContext;

/// Follows a server through its restores.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct LivenessCheck(pub(crate) watch::Receiver<Weak<ServerContext>>);

impl LivenessCheck {
    /// Returns when the loop that owns the core has answered. Returns at once while the server has
    /// no loop, as during a restore.
    pub async fn wait_for_answer(&self) {
        let server = self.0.borrow().upgrade();
        if let Some(server) = server {
            server.query_core(|_| ()).await;
        }
    }
}
