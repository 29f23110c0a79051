//! Parses the answers that have a line for each client, path or sample.

use std::collections::BTreeMap;

use crate::word::{SurveyResult, UnknownReason};

/// A connection with a session, in the answer to `cons`.
///
/// ```text
///  /10.0.0.7:40312[1](queued=0,recved=9,…,sid=0x1,…,est=1665578260810,…)
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ClientConnection<'a> {
    /// The address and the port of the client.
    pub address: &'a str,
    /// The session id, such as `0x1a`.
    pub session: &'a str,
    /// The time at which the client connected, since the Unix epoch.
    pub since_ms: i64,
    /// The session timeout.
    pub timeout_ms: i64,
    /// The average latency.
    pub latency_ms: f64,
}

impl<'a> ClientConnection<'a> {
    /// Parses the answer to `cons`. Connections without a session are left out.
    pub fn parse_list(answer: &'a str) -> impl Iterator<Item = Self> {
        answer.lines().filter_map(Self::parse_line)
    }

    fn parse_line(line: &'a str) -> Option<Self> {
        let (address, rest) = line.trim().strip_prefix('/')?.rsplit_once('[')?;
        let (_, fields) = rest.trim_end_matches(')').split_once('(')?;
        let fields = fields.split(',').filter_map(|pair| pair.split_once('='));
        let fields: BTreeMap<_, _> = fields.collect();
        Some(Self {
            address,
            session: fields.get("sid").copied()?,
            since_ms: fields.get("est")?.parse().ok()?,
            timeout_ms: fields.get("to")?.parse().ok()?,
            latency_ms: fields.get("avglat")?.parse().ok()?,
        })
    }
}

/// A client in the answer to `load`, which only `zk-server` has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientLoad {
    /// The address and the port of the client.
    pub address: String,
    /// The end of the session id, such as `..00ff1a`.
    pub session: String,
    /// The server's estimate of the CPU time for this client.
    pub work_us_per_second: u64,
    /// The memory that the server holds for this client.
    pub memory_bytes: u64,
}

impl ClientLoad {
    /// Parses the answer to `load`.
    ///
    /// # Errors
    /// If it lacks the line with the names of the columns, like the answer of Apache's server.
    pub fn parse_list(answer: &str) -> SurveyResult<Vec<Self>> {
        if !answer.starts_with("client\t") {
            return Err(UnknownReason::unexpected(answer));
        }
        Ok(answer.lines().filter_map(Self::parse_line).collect())
    }

    fn parse_line(line: &str) -> Option<Self> {
        let mut fields = line.split('\t');
        Some(Self {
            address: fields.next()?.to_owned(),
            session: fields.next()?.to_owned(),
            work_us_per_second: fields.next()?.parse().ok()?,
            memory_bytes: fields.next()?.parse().ok()?,
        })
    }
}

/// A watch in the answer to `wchc`, or an ephemeral znode in the answer to `dump`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionPath<'a> {
    /// The session id, such as `0x1a`.
    pub session: &'a str,
    /// The path of the znode.
    pub path: &'a str,
}

impl<'a> SessionPath<'a> {
    /// Parses either answer. Both have a line with a session, followed by a line for each path.
    pub fn parse_list(answer: &'a str) -> impl Iterator<Item = Self> {
        let mut session = "";
        answer.lines().filter_map(move |line| {
            let Some(path) = line.strip_prefix('\t') else {
                session = line.trim_end_matches(':');
                return None;
            };
            session.starts_with("0x").then_some(Self { session, path })
        })
    }
}

/// The samples in the answer to `hist`, each with its values by name. `None` is an unknown value.
#[must_use]
pub fn parse_samples(answer: &str) -> Vec<BTreeMap<&str, Option<u64>>> {
    let mut lines = answer.lines().map(|line| line.split('\t'));
    let names: Vec<_> = lines.next().into_iter().flatten().collect();
    let samples = lines.map(|fields| {
        let numbers = fields.map(|field| field.parse().ok());
        names.iter().copied().zip(numbers).collect()
    });
    samples.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cons_has_a_line_for_each_connection() {
        let answer = " /[0:0:0:0:0:0:0:1]:54086[1](queued=0,recved=10,sent=9,sid=0x1a,lop=PING,\
            est=17,to=20000,lcxid=0x1,lzxid=0x5,lresp=3,llat=0,minlat=0,avglat=0.5,maxlat=4)\n \
            /127.0.0.1:54088[0](queued=0,recved=1,sent=0)\n\n";
        let expected = ClientConnection {
            address: "[0:0:0:0:0:0:0:1]:54086",
            session: "0x1a",
            since_ms: 17,
            timeout_ms: 20_000,
            latency_ms: 0.5,
        };
        let connections: Vec<_> = ClientConnection::parse_list(answer).collect();
        assert_eq!(connections, [expected]);
    }

    #[test]
    fn load_without_clients_differs_from_no_answer() {
        let header = "client\tsession\twork_us_per_second\tmemory_bytes\n";
        assert_eq!(ClientLoad::parse_list(header), Ok(Vec::new()));
        assert!(ClientLoad::parse_list("").is_err());
        let expected = ClientLoad {
            address: "127.0.0.1:9".to_owned(),
            session: "0x1a".to_owned(),
            work_us_per_second: 7,
            memory_bytes: 8,
        };
        let answer = format!("{header}127.0.0.1:9\t0x1a\t7\t8\n");
        assert_eq!(ClientLoad::parse_list(&answer), Ok(vec![expected]));
    }

    #[test]
    fn paths_belong_to_the_session_above_them() {
        let dump = "SessionTracker dump:\n\t0x9\nephemeral nodes dump:\nSessions with Ephemerals \
            (1):\n0x1a:\n\t/a\n\t/b c\nConnections dump:\n\tip: /127.0.0.1 sessionId: 0x1a\n";
        let paths: Vec<_> = SessionPath::parse_list(dump).collect();
        let session = "0x1a";
        assert_eq!(
            paths,
            ["/a", "/b c"].map(|path| SessionPath { session, path })
        );
    }

    #[test]
    fn an_empty_field_of_a_sample_is_unknown() {
        let expected = BTreeMap::from([("age_ms", Some(5)), ("memory", None)]);
        assert_eq!(parse_samples("age_ms\tmemory\n5\t\n"), [expected]);
    }
}
