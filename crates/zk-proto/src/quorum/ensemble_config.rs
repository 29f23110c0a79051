//! The text that defines the members of an ensemble (`QuorumVerifier.toString`, 3.9.5).
//!
//! ```text
//! text    = { server LF } { group LF } { weight LF } "version=" hexadecimal
//! server  = "server." id "=" value of a server line (see server_line.rs)
//! group   = "group." number "=" id { ":" id }                 hierarchical quorums only
//! weight  = "weight." id "=" number                           hierarchical quorums only
//! ```
//!
//! The text is stored in `/zookeeper/config` and in the file that `dynamicConfigFile` names.
//! NEWLEADER, notifications and reconfig transactions contain it too. Lines of one kind have the
//! order of a Java `HashMap`. This module does not decide what a quorum is.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use super::java_order::hash_map_order;
use super::{EnsembleServer, HistoryReport, NOTIFICATION_BYTES_MAX, ServerLineError, ServerRole};
use crate::{ServerId, Zxid};

/// The maximal length of the text, with any version. A notification has enough space for it.
const TEXT_BYTES_MAX: usize = NOTIFICATION_BYTES_MAX - 128 - HistoryReport::ENCODED_BYTES_MAX;
const VERSION_DIGITS_MAX: usize = 16;

/// Why a text or a set of members is not a valid [`EnsembleConfig`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EnsembleConfigError {
    /// The key is unknown.
    #[error("{key:?}, expected server.N, group.N, weight.N or version")]
    UnknownKey {
        /// The key.
        key: String,
    },
    /// The value does not have the form that its key requires.
    #[error("{key}={seen}: expected {expected}")]
    InvalidValue {
        /// The key.
        key: String,
        /// The value.
        seen: String,
        /// The required form.
        expected: &'static str,
    },
    /// The value of a server line is invalid.
    #[error("{key}: {source}")]
    InvalidServerLine {
        /// The key.
        key: String,
        /// Why it is invalid.
        source: ServerLineError,
    },
    /// The line contains a backslash. No value needs an escape or a second line.
    #[error("{line:?}: a backslash, expected key=value in one line")]
    Backslash {
        /// The line.
        line: String,
    },
    /// There are observers but no participant. Observers cannot elect a leader.
    #[error("{observers} observers without a participant, expected at least one")]
    NoParticipant {
        /// Number of observers.
        observers: usize,
    },
    /// A server is in two groups.
    #[error("server {server} is in group {first} and in group {second}, expected one group")]
    InTwoGroups {
        /// The server.
        server: ServerId,
        /// The first group.
        first: GroupId,
        /// The second group.
        second: GroupId,
    },
    /// A participant of a hierarchical ensemble is in no group.
    #[error("participant {server} is in no group, expected one")]
    InNoGroup {
        /// The participant.
        server: ServerId,
    },
    /// A group contains a server that is not a participant and has no weight.
    #[error("server {server} of group {group} is no participant and has no weight")]
    NoWeight {
        /// The server.
        server: ServerId,
        /// The group.
        group: GroupId,
    },
    /// The text is too long. Other servers would reject every notification that contains it.
    #[error("a text of {bytes} bytes, expected at most {TEXT_BYTES_MAX}")]
    TooLong {
        /// The length of the text.
        bytes: usize,
    },
}

/// The number of a group in a hierarchical ensemble.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub i64);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The groups and weights of a hierarchical ensemble. A quorum has a majority of the weight in a
/// majority of the groups.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Hierarchy {
    /// The group of each server. Every participant has one.
    pub groups: BTreeMap<ServerId, GroupId>,
    /// The weight of each server. Every server in a group has one. A server with weight zero does
    /// not count.
    pub weights: BTreeMap<ServerId, u64>,
}

/// The members of an ensemble, and how their votes count.
///
/// A valid configuration has at least one participant, or no members at all. In a [`Hierarchy`],
/// each participant has a group and a weight. A single participant is allowed here, although some
/// settings reject that. The text fits into a [`Notification`](super::Notification).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnsembleConfig {
    servers: BTreeMap<ServerId, EnsembleServer>,
    hierarchy: Option<Hierarchy>,
    version: Zxid,
}

impl EnsembleConfig {
    /// Creates a configuration. Without a `hierarchy`, a majority of the participants is a quorum.
    /// A participant without a weight gets weight 1. A hierarchy without groups and weights is
    /// ignored.
    ///
    /// # Errors
    /// [`EnsembleConfigError`] if there is no participant, if a server lacks a group or a weight,
    /// or if the text is too long.
    pub fn new(
        servers: BTreeMap<ServerId, EnsembleServer>,
        hierarchy: Option<Hierarchy>,
        version: Zxid,
    ) -> Result<Self, EnsembleConfigError> {
        let mut hierarchy = hierarchy.filter(|hierarchy| *hierarchy != Hierarchy::default());
        let is_participant = |server: &EnsembleServer| server.role() == ServerRole::Participant;
        if !servers.is_empty() && !servers.values().any(is_participant) {
            let observers = servers.len();
            return Err(EnsembleConfigError::NoParticipant { observers });
        }
        if let Some(Hierarchy { groups, weights }) = &mut hierarchy {
            for (&server, _) in servers.iter().filter(|(_, server)| is_participant(server)) {
                if !groups.contains_key(&server) {
                    return Err(EnsembleConfigError::InNoGroup { server });
                }
                weights.entry(server).or_insert(1);
            }
            for (&server, &group) in &*groups {
                if !weights.contains_key(&server) {
                    return Err(EnsembleConfigError::NoWeight { server, group });
                }
            }
        }
        let config = Self {
            servers,
            hierarchy,
            version,
        };
        let bytes = config.to_string().len() + VERSION_DIGITS_MAX;
        if bytes > TEXT_BYTES_MAX {
            Err(EnsembleConfigError::TooLong { bytes })
        } else {
            Ok(config)
        }
    }

    /// Parses the entries of a configuration, which consist of a key and a value. If a key occurs
    /// twice, the later value counts. The version is zero if there is no entry for it.
    ///
    /// # Errors
    /// [`EnsembleConfigError`], with any of its variants.
    pub fn from_entries<'a>(
        entries: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, EnsembleConfigError> {
        let mut read = ParsedEntries::default();
        for (key, value) in entries {
            read.parse_entry(key, value)?;
        }
        read.finish()
    }

    /// The members.
    #[must_use]
    pub fn servers(&self) -> &BTreeMap<ServerId, EnsembleServer> {
        &self.servers
    }

    /// The members that vote, in ascending order.
    pub fn participants(&self) -> impl Iterator<Item = (ServerId, &EnsembleServer)> {
        self.servers_with_role(ServerRole::Participant)
    }

    /// The members that do not vote, in ascending order.
    pub fn observers(&self) -> impl Iterator<Item = (ServerId, &EnsembleServer)> {
        self.servers_with_role(ServerRole::Observer)
    }

    fn servers_with_role(
        &self,
        role: ServerRole,
    ) -> impl Iterator<Item = (ServerId, &EnsembleServer)> {
        self.servers
            .iter()
            .filter(move |(_, server)| server.role() == role)
            .map(|(&id, server)| (id, server))
    }

    /// The groups and weights. `None` if a majority of the participants is a quorum.
    #[must_use]
    pub fn hierarchy(&self) -> Option<&Hierarchy> {
        self.hierarchy.as_ref()
    }

    /// The version. It is the zxid of the transaction that created this configuration. Without a
    /// reconfig, it is the first zxid of the epoch in which a leader first used it, and zero before
    /// that.
    #[must_use]
    pub fn version(&self) -> Zxid {
        self.version
    }

    /// Returns the same members with another version.
    #[must_use]
    pub fn with_version(self, version: Zxid) -> Self {
        Self { version, ..self }
    }
}

/// The entries that were parsed so far.
#[derive(Default)]
struct ParsedEntries {
    servers: BTreeMap<ServerId, EnsembleServer>,
    groups: BTreeMap<GroupId, Vec<ServerId>>,
    weights: BTreeMap<ServerId, u64>,
    version: Zxid,
}

impl ParsedEntries {
    fn parse_entry(&mut self, key: &str, value: &str) -> Result<(), EnsembleConfigError> {
        let value = value.trim();
        let wrong = |expected| EnsembleConfigError::InvalidValue {
            key: key.to_owned(),
            seen: value.to_owned(),
            expected,
        };
        if key == "version" {
            let version = u64::from_str_radix(value, 16);
            let version = version.map_err(|_| wrong("a hexadecimal number of 64 bits"))?;
            self.version = Zxid(version.cast_signed());
        } else if let Some(id) = parse_key_number(key, "server.")? {
            let server =
                value
                    .parse()
                    .map_err(|source| EnsembleConfigError::InvalidServerLine {
                        key: key.to_owned(),
                        source,
                    })?;
            self.servers.insert(ServerId(id), server);
        } else if let Some(id) = parse_key_number(key, "group.")? {
            let members = value.split(':').map(|id| id.parse().map(ServerId));
            let members = members.collect::<Result<_, _>>();
            let members = members.map_err(|_| wrong("server ids separated by colons"))?;
            self.groups.insert(GroupId(id), members);
        } else if let Some(id) = parse_key_number(key, "weight.")? {
            let weight = value.parse().map_err(|_| wrong("a number from 0 on"))?;
            self.weights.insert(ServerId(id), weight);
        } else {
            return Err(EnsembleConfigError::UnknownKey {
                key: key.to_owned(),
            });
        }
        Ok(())
    }

    fn finish(self) -> Result<EnsembleConfig, EnsembleConfigError> {
        let is_majority = self.groups.is_empty() && self.weights.is_empty();
        let mut groups = BTreeMap::new();
        for (&second, members) in &self.groups {
            for &server in members {
                if let Some(first) = groups.insert(server, second) {
                    return Err(EnsembleConfigError::InTwoGroups {
                        server,
                        first,
                        second,
                    });
                }
            }
        }
        let weights = self.weights;
        let hierarchy = (!is_majority).then_some(Hierarchy { groups, weights });
        EnsembleConfig::new(self.servers, hierarchy, self.version)
    }
}

/// Parses the number after the prefix of a key. Returns `None` if the key does not have the prefix.
fn parse_key_number(key: &str, prefix: &str) -> Result<Option<i64>, EnsembleConfigError> {
    let Some(number) = key.strip_prefix(prefix) else {
        return Ok(None);
    };
    number
        .parse()
        .map(Some)
        .map_err(|_| EnsembleConfigError::UnknownKey {
            key: key.to_owned(),
        })
}

/// Parses the text in any form that `java.util.Properties` accepts. Comments, blank lines, and
/// blanks around keys and values are allowed. A colon or a blank can replace the equals sign.
impl FromStr for EnsembleConfig {
    type Err = EnsembleConfigError;

    fn from_str(text: &str) -> Result<Self, EnsembleConfigError> {
        let mut read = ParsedEntries::default();
        for line in text.split(['\n', '\r']) {
            let line = line.trim_start_matches(is_blank);
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            if line.contains('\\') {
                return Err(EnsembleConfigError::Backslash {
                    line: line.to_owned(),
                });
            }
            let key_end = line.find(|c| is_blank(c) || c == '=' || c == ':');
            let (key, rest) = line.split_at(key_end.unwrap_or(line.len()));
            let rest = rest.trim_start_matches(is_blank);
            read.parse_entry(key, rest.strip_prefix(['=', ':']).unwrap_or(rest))?;
        }
        read.finish()
    }
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\u{c}')
}

impl fmt::Display for EnsembleConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for id in hash_map_order(self.servers.keys().map(|id| id.0)) {
            if let Some(server) = self.servers.get(&ServerId(id)) {
                writeln!(f, "server.{id}={server}")?;
            }
        }
        if let Some(hierarchy) = &self.hierarchy {
            hierarchy.write_lines(f)?;
        }
        write!(f, "version={:x}", self.version.0)
    }
}

impl Hierarchy {
    fn write_lines(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut members: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
        for server in hash_map_order(self.groups.keys().map(|id| id.0)) {
            if let Some(group) = self.groups.get(&ServerId(server)) {
                members.entry(group.0).or_default().push(server);
            }
        }
        for group in hash_map_order(members.keys().copied()) {
            write!(f, "group.{group}")?;
            for (index, server) in members.get(&group).into_iter().flatten().enumerate() {
                let separator = if index == 0 { '=' } else { ':' };
                write!(f, "{separator}{server}")?;
            }
            writeln!(f)?;
        }
        for server in hash_map_order(self.weights.keys().map(|id| id.0)) {
            if let Some(weight) = self.weights.get(&ServerId(server)) {
                writeln!(f, "weight.{server}={weight}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::quorum::{Notification, ServerState};

    fn parse(text: &str) -> Result<EnsembleConfig, EnsembleConfigError> {
        text.parse()
    }

    #[test]
    fn a_config_without_groups_is_written_as_it_was_read() {
        let text = "server.1=zk1:2888:3888:participant;0.0.0.0:2181\n\
                    server.2=zk2:2888:3888:participant\n\
                    server.3=zk3:2888:3888:observer;zk3:2181\n\
                    version=100000002";
        let config = parse(text).unwrap();
        assert_eq!(config.version(), Zxid(0x1_0000_0002));
        let ids = |members: Vec<(ServerId, _)>| members.iter().map(|m| m.0.0).collect::<Vec<_>>();
        assert_eq!(ids(config.participants().collect()), [1, 2]);
        assert_eq!(ids(config.observers().collect()), [3]);
        assert_eq!(config.hierarchy(), None);
        assert_eq!(config.to_string(), text);
    }

    #[test]
    fn a_hierarchical_config_is_written_with_every_weight() {
        let servers = "server.1=a:1:2:participant\nserver.2=b:1:2:participant\n\
                       server.3=c:1:2:participant\nserver.4=d:1:2:observer\n";
        let read = parse(&alloc::format!(
            "{servers}group.1=1\ngroup.2=2:3\nweight.3=0"
        ));
        let written = read.unwrap().to_string();
        let weights = "weight.1=1\nweight.2=1\nweight.3=0\n";
        let expected = alloc::format!("{servers}group.1=1\ngroup.2=2:3\n{weights}version=0");
        assert_eq!(written, expected);
        assert_eq!(parse(&expected).unwrap().to_string(), expected);
    }

    #[test]
    fn all_forms_of_java_properties_are_accepted() {
        let text = "# members\n\r\n  server.1 = a:1:2 \r\n! more\nserver.2:b:1:2\n\
                    server.1\tc:1:2\nversion=10";
        let shown = parse(text).unwrap().to_string();
        let expected = "server.1=c:1:2:participant\nserver.2=b:1:2:participant\nversion=10";
        assert_eq!(shown, expected);
        let entries = [
            ("server.1", "c:1:2"),
            ("server.2", "b:1:2"),
            ("version", "10"),
        ];
        assert_eq!(EnsembleConfig::from_entries(entries), parse(text));
    }

    #[test]
    fn a_config_can_have_no_members() {
        assert_eq!(parse("").unwrap().to_string(), "version=0");
    }

    /// The text can become longer when it is parsed and written again, because each server line
    /// then contains a role.
    #[test]
    fn the_text_of_every_config_fits_into_a_notification() {
        let read = |servers| {
            let line = |id| alloc::format!("server.{id}=a:1:2\n");
            let text: String = (0..servers).map(line).collect();
            assert!(text.len() < NOTIFICATION_BYTES_MAX);
            parse(&text)
        };
        let config = read(17_000).unwrap().with_version(Zxid(-1));
        let notification = Notification {
            history: None,
            state: ServerState::Looking,
            leader: ServerId(0),
            zxid: Zxid::ZERO,
            round: 0,
            peer_epoch: 0,
            version: 2,
            config: Some(config.to_string()),
        };
        notification.encode_frame(&mut BytesMut::new());
        let refused = read(18_000).err().unwrap();
        assert!(matches!(refused, EnsembleConfigError::TooLong { .. }));
    }

    #[test]
    fn errors_name_the_invalid_entry() {
        for (text, expected) in [
            (
                "a=b",
                "\"a\", expected server.N, group.N, weight.N or version",
            ),
            (
                "server.x=a:1:2",
                "\"server.x\", expected server.N, group.N, weight.N or version",
            ),
            (
                "version=0x1",
                "version=0x1: expected a hexadecimal number of 64 bits",
            ),
            (
                "server.1=a:1:x",
                "server.1: \"x\", expected a port from 0 to 65535",
            ),
            (
                "server.1=a:1:2\\",
                "\"server.1=a:1:2\\\\\": a backslash, expected key=value in one line",
            ),
            (
                "group.1=1:",
                "group.1=1:: expected server ids separated by colons",
            ),
            ("weight.1=-1", "weight.1=-1: expected a number from 0 on"),
            (
                "server.1=a:1:2:observer",
                "1 observers without a participant, expected at least one",
            ),
            (
                "server.1=a:1:2\ngroup.1=1\ngroup.2=1",
                "server 1 is in group 1 and in group 2, expected one group",
            ),
            (
                "server.1=a:1:2\nweight.1=1",
                "participant 1 is in no group, expected one",
            ),
            (
                "server.1=a:1:2\ngroup.1=1:2",
                "server 2 of group 1 is no participant and has no weight",
            ),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn with_version_keeps_the_members() {
        let config = parse("server.1=a:1:2").unwrap().with_version(Zxid(0x2a));
        assert_eq!(config.to_string(), "server.1=a:1:2:participant\nversion=2a");
    }
}
