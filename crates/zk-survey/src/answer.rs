//! Parses the answers to four-letter words, of `zk-server` and of Apache's server.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use zk_proto::quorum::EnsembleConfig;
use zk_proto::{ServerId, Zxid};

use crate::word::{SurveyResult, UnknownReason};

/// The beginning of each line of `conf` that Apache's server lacks.
pub const EXTRA_SETTING_PREFIX: &str = "extra.";
/// Enough for 255 members with groups and weights. A survey compares all pairs of members.
const MEMBERSHIP_LINES_MAX: usize = 1024;

/// The role of a server that serves clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are those that `srvr` shows")]
pub enum ServerMode {
    Leader,
    Follower,
    Observer,
    ReadOnly,
    Standalone,
}

impl ServerMode {
    const ALL: [Self; 5] = [
        Self::Leader,
        Self::Follower,
        Self::Observer,
        Self::ReadOnly,
        Self::Standalone,
    ];

    /// The name in `srvr`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Observer => "observer",
            Self::ReadOnly => "read-only",
            Self::Standalone => "standalone",
        }
    }

    /// Whether the server follows or observes a leader.
    #[must_use]
    pub const fn is_learner(self) -> bool {
        matches!(self, Self::Follower | Self::Observer)
    }
}

impl fmt::Display for ServerMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The answer to `srvr`. A field is `None` if the answer lacks its line.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ServerStatus {
    /// The role.
    pub mode: ServerMode,
    /// The last applied transaction. A leader without one in its epoch reports the epoch's start.
    pub zxid: Zxid,
    /// The version, without the date of the build.
    pub version: Option<String>,
    /// The average latency since the start.
    pub latency_ms: Option<f64>,
    /// The number of packets since the start.
    pub received: Option<u64>,
    /// The number of open connections.
    pub connections: Option<u64>,
    /// The number of requests that wait.
    pub outstanding: Option<u64>,
    /// The number of znodes.
    pub node_count: Option<u64>,
}

impl ServerStatus {
    /// Parses the answer to `srvr`.
    ///
    /// # Errors
    /// If it has no mode or no zxid.
    pub fn parse(answer: &str) -> SurveyResult<Self> {
        let lines: BTreeMap<_, _> = split_lines(answer, ": ").collect();
        let text = |name: &str| lines.get(name).copied();
        let count = |name: &str| text(name)?.parse().ok();
        let mut modes = ServerMode::ALL.into_iter();
        let mode = modes.find(|mode| Some(mode.as_str()) == text("Mode"));
        let zxid = text("Zxid").and_then(|zxid| parse_zxid(zxid.strip_prefix("0x")?));
        let (Some(mode), Some(zxid)) = (mode, zxid) else {
            return Err(UnknownReason::unexpected(answer));
        };
        let version = text("Zookeeper version").and_then(|line| line.split(", built on").next());
        let latency = text("Latency min/avg/max").and_then(|line| line.split('/').nth(1));
        Ok(Self {
            mode,
            zxid,
            version: version.map(str::to_owned),
            latency_ms: latency.and_then(|average| average.parse().ok()),
            received: count("Received"),
            connections: count("Connections"),
            outstanding: count("Outstanding"),
            node_count: count("Node count"),
        })
    }

    /// Whether the server is `zk-server`, and not Apache's server.
    #[must_use]
    pub fn is_zk_server(&self) -> bool {
        self.version
            .as_ref()
            .is_some_and(|version| version.contains("-zk-server."))
    }
}

/// The names and values in an answer to `mntr` or `conf`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportedValues(BTreeMap<String, String>);

impl ReportedValues {
    /// Parses the answer to `mntr`. The names lose their prefix `zk_`.
    #[must_use]
    pub fn parse_mntr(answer: &str) -> Self {
        Self::parse(answer, "\t", "zk_")
    }

    /// Parses the settings in the answer to `conf`. The names lose [`EXTRA_SETTING_PREFIX`].
    #[must_use]
    pub fn parse_conf(answer: &str) -> Self {
        Self::parse(answer, "=", EXTRA_SETTING_PREFIX)
    }

    fn parse(answer: &str, separator: &str, prefix: &str) -> Self {
        let values = split_lines(answer, separator).map(|(name, value)| {
            let name = name.strip_prefix(prefix).unwrap_or(name);
            (name.to_owned(), value.trim().to_owned())
        });
        Self(values.collect())
    }

    /// All names with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    /// The value with this name, as the server has written it.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The value with this name.
    ///
    /// # Errors
    /// If there is none, or if it has another type.
    pub fn value<T: FromStr>(&self, name: &str) -> SurveyResult<T> {
        let text = self.text(name);
        let text = text.ok_or_else(|| UnknownReason::NotReported(name.to_owned()))?;
        let value = text.parse();
        value.map_err(|_| UnknownReason::unexpected(&format!("{name}={text}")))
    }
}

/// The id of a member, and the membership that this member uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberIdentity {
    /// The member's own id.
    pub id: ServerId,
    /// Its active membership.
    pub membership: EnsembleConfig,
}

impl MemberIdentity {
    /// Parses the answer of a member to `conf`.
    ///
    /// # Errors
    /// If it has no valid membership, like the answer of a standalone server.
    pub fn parse_conf(answer: &str) -> SurveyResult<Self> {
        let parts = answer.split_once("membership: \n");
        let (settings, lines) = parts.ok_or(UnknownReason::NoMembership)?;
        Ok(Self {
            id: ServerId(ReportedValues::parse_conf(settings).value("serverId")?),
            membership: parse_membership(lines)?,
        })
    }
}

/// Parses the end of the answer to `conf`, or the data of `/zookeeper/config`.
///
/// # Errors
/// If the text has no members, is invalid, or has more than 1024 lines.
pub fn parse_membership(text: &str) -> SurveyResult<EnsembleConfig> {
    if text.lines().count() > MEMBERSHIP_LINES_MAX {
        return Err(UnknownReason::TooLong);
    } else if !text.contains("server.") {
        return Err(UnknownReason::NoMembership);
    }
    text.parse().map_err(|_| UnknownReason::unexpected(text))
}

/// The answer to `hash`: the digest of the tree after every 128th transaction since the start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeDigests(BTreeMap<Zxid, i64>);

impl TreeDigests {
    /// Parses the answer to `hash`.
    #[must_use]
    pub fn parse(answer: &str) -> Self {
        let samples = split_lines(answer, ": ")
            .filter_map(|(zxid, digest)| Some((parse_zxid(zxid)?, digest.parse().ok()?)));
        Self(samples.collect())
    }

    /// The newest zxid at which both servers have a digest.
    #[must_use]
    pub fn newest_common_zxid(&self, other: &Self) -> Option<Zxid> {
        let mut newest_first = self.0.keys().rev().copied();
        newest_first.find(|zxid| other.0.contains_key(zxid))
    }

    /// The newest common zxid, if the digests differ there. An older difference has been repaired.
    pub(crate) fn find_mismatch(&self, other: &Self) -> Option<Zxid> {
        let zxid = self.newest_common_zxid(other)?;
        (self.0.get(&zxid) != other.0.get(&zxid)).then_some(zxid)
    }
}

/// The number of watches in the answer to `wchs`.
#[must_use]
pub fn parse_watch_count(answer: &str) -> Option<u64> {
    let (_, count) = split_lines(answer, ":").find(|&(name, _)| name == "Total watches")?;
    count.trim().parse().ok()
}

fn split_lines<'a>(answer: &'a str, separator: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let lines = answer.lines();
    lines.filter_map(move |line| line.split_once(separator))
}

fn parse_zxid(digits: &str) -> Option<Zxid> {
    Some(Zxid(u64::from_str_radix(digits, 16).ok()?.cast_signed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn srvr_has_the_mode_the_zxid_and_counters() {
        let answer = "Zookeeper version: 3.9.5-1, built on 2026\nLatency min/avg/max: 0/0.5/9\n\
            Received: 10\nSent: 9\nConnections: 3\nOutstanding: 0\nZxid: 0x30000000a\n\
            Mode: leader\nNode count: 5\nProposal sizes last/min/max: 1/1/1\n";
        let expected = ServerStatus {
            mode: ServerMode::Leader,
            zxid: Zxid(0x3_0000_000a),
            version: Some("3.9.5-1".to_owned()),
            latency_ms: Some(0.5),
            received: Some(10),
            connections: Some(3),
            outstanding: Some(0),
            node_count: Some(5),
        };
        assert_eq!(ServerStatus::parse(answer), Ok(expected));
        for other in ["", "HTTP/1.1 400 Bad Request", "Mode: leader\nZxid: 0xg"] {
            assert!(ServerStatus::parse(other).is_err(), "{other}");
        }
    }

    #[test]
    fn wchs_has_the_number_of_watches() {
        assert_eq!(
            parse_watch_count("1 connections\nTotal watches:17\n"),
            Some(17)
        );
        assert_eq!(parse_watch_count("This ZooKeeper instance"), None);
    }

    #[test]
    fn a_missing_value_is_unknown() {
        let metrics = ReportedValues::parse_mntr("zk_server_state\tleader\nzk_znode_count\t7\n");
        assert_eq!(metrics.value("znode_count"), Ok(7));
        assert!(metrics.value::<u64>("server_state").is_err());
        let missing = UnknownReason::NotReported("uptime".to_owned());
        assert_eq!(metrics.value::<u64>("uptime"), Err(missing));
    }

    #[test]
    fn an_empty_or_endless_membership_is_unknown() {
        assert_eq!(parse_membership(""), Err(UnknownReason::NoMembership));
        let lines = (1..=2000).map(|id| format!("server.{id}=zk{id}:1:2\n"));
        let text: String = lines.collect();
        assert_eq!(parse_membership(&text), Err(UnknownReason::TooLong));
    }

    #[test]
    fn conf_has_settings_and_the_membership() {
        let answer = "tickTime=2000\nserverId=3\nextra.forceSync=no\nmembership: \n\
            server.3=127.0.0.1:2888:3888:participant;127.0.0.1:2181\nversion=0";
        let settings = ReportedValues::parse_conf(answer);
        assert_eq!(settings.value("tickTime"), Ok(2000));
        assert_eq!(settings.value("forceSync"), Ok("no".to_owned()));
        let identity = MemberIdentity::parse_conf(answer).unwrap();
        assert_eq!(identity.id, ServerId(3));
        assert_eq!(identity.membership.participants().count(), 1);
    }
}
