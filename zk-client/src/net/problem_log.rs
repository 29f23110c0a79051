//! Warns about the problems that an operator must repair.
//!
//! The client just tries the next server after such a problem. Without a warning, nobody would
//! notice it before the last working server stops. A warning for each attempt would flood the log,
//! so each problem of each server gets one. A server that is down or slow is normal, and gets none.
#![expect(clippy::disallowed_methods, reason = "an incident ends by the clock")]

use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hashbrown::HashMap;
use tokio::time::Instant;
use tracing::warn;

use super::connect_string::HostPort;
use super::host_list::ServerAddress;

/// A problem that returns after this time without it is another incident, with its own warning.
const INCIDENT_GAP: Duration = Duration::from_mins(10);

/// A problem that further attempts do not solve.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum ConnectProblem {
    /// The name has no address.
    Lookup(HostPort),
    /// The client cannot use the changed files of TLS.
    #[cfg(feature = "tls")]
    TlsFiles,
    /// One side has refused the certificate or the TLS settings of the other.
    #[cfg(feature = "tls")]
    Tls(ServerAddress),
    /// The port has another protocol, or a reply exceeds the client's limit.
    Protocol(ServerAddress),
    /// The server has refused the credentials, or Kerberos has no ticket for the server.
    Login(ServerAddress),
}

/// When each problem last occurred. All clones share this.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProblemLog(Arc<Mutex<HashMap<ConnectProblem, Instant>>>);

impl ProblemLog {
    /// Logs a warning, unless the problem continues an incident.
    pub(crate) fn report(&self, problem: ConnectProblem, reason: &dyn Display) {
        let begins_incident = self.record(problem.clone(), Instant::now());
        if !begins_incident {
            return;
        }

        match problem {
            ConnectProblem::Lookup(server) => warn!(
                target: "zk_client", %server, %reason,
                "cannot look up a server; trying again: check its name and the name service"
            ),
            #[cfg(feature = "tls")]
            ConnectProblem::TlsFiles => warn!(
                target: "zk_client", %reason,
                "cannot use the changed TLS files; keeping their old content"
            ),
            #[cfg(feature = "tls")]
            ConnectProblem::Tls(server) => warn!(
                target: "zk_client::security", %server, %reason,
                "TLS failed; trying again: check the certificates on the client and on this server"
            ),
            ConnectProblem::Protocol(server) => warn!(
                target: "zk_client", %server, %reason,
                "cannot read the answer of a server; trying again: check the port, whether it has \
                 TLS, and max_reply_bytes"
            ),
            ConnectProblem::Login(server) => warn!(
                target: "zk_client::security", %server, %reason,
                "the login failed; trying again: check the credentials on the client and on this \
                 server"
            ),
        }
    }

    /// Returns whether the problem begins an incident.
    fn record(&self, problem: ConnectProblem, now: Instant) -> bool {
        let mut last_seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last_seen.retain(|_, seen_at| now < *seen_at + INCIDENT_GAP);
        let previous = last_seen.insert(problem, now);
        previous.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_problem_of_each_server_is_one_incident_until_it_pauses() {
        let server = |last_byte| ServerAddress {
            host: "zk".to_owned(),
            address: ([10, 0, 0, last_byte], 2181).into(),
        };
        let problems = [
            ConnectProblem::Login(server(1)),
            ConnectProblem::Login(server(2)),
            ConnectProblem::Protocol(server(1)),
        ];
        let log = ProblemLog::default();
        let start = Instant::now();
        for (half_gaps, is_first) in [(0, true), (1, false), (2, false), (4, true)] {
            let now = start + INCIDENT_GAP / 2 * half_gaps;
            for problem in &problems {
                assert_eq!(log.record(problem.clone(), now), is_first, "{problem:?}");
            }
        }
    }
}
