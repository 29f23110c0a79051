//! The word `link`: whether this server reaches the ports that the next election needs.
//!
//! ```text
//! 2.election=open
//! 2.quorum=no answer in time
//! ```

use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Mutex;
use tokio::time::timeout;
use zk_proto::ServerId;

use super::{PeerContext, PeerPort, socket};

/// This allows one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Callers share an answer for this long, so they cannot flood the other members.
const ANSWER_LIFETIME: Duration = Duration::from_secs(1);

/// The last answer, and the time until which it is valid.
pub(super) type LinkReport = Mutex<(String, Duration)>;

impl PeerContext {
    pub(crate) async fn check_links(&self) -> String {
        let (answer, valid_until) = &mut *self.link_report.lock().await;
        if *valid_until <= self.clock.elapsed() {
            let others = self.voters().into_iter().filter(|&id| id != self.own_id);
            let checks = others.flat_map(|id| {
                [
                    self.check_link(id, PeerPort::Election, "election"),
                    self.check_link(id, PeerPort::Quorum, "quorum"),
                ]
            });
            let checks: Vec<_> = checks.collect();
            *answer = join_all(checks).await.concat();
            *valid_until = self.clock.elapsed() + ANSWER_LIFETIME;
        }
        answer.clone()
    }

    async fn check_link(&self, id: ServerId, port: PeerPort, name: &str) -> String {
        let addresses = self.addresses(id, port);
        let dial = socket::dial(&self.resolver, &addresses, CONNECT_TIMEOUT, false);
        let result = match timeout(CONNECT_TIMEOUT * 2, dial).await {
            Ok(Ok(_)) => "open".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "DNS does not answer".to_owned(),
        };
        format!("{id}.{name}={result}\n")
    }
}
