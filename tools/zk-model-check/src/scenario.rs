//! The choices of a run: the memberships, the bounds, and the rule that is removed.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;
use zk_proto::ServerId;
use zk_proto::quorum::EnsembleConfig;

/// A first membership, and the memberships that reconfigs can propose in any order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// Two voters, which can become three
    Two,
    /// Three voters, whose weights change
    Weights,
    /// Three voters, of which the first is replaced
    Replace,
    /// Three voters, which grow to four or five
    Grow,
    /// Three voters, of which two are replaced at once, or remain alone
    Move,
    /// Three voters that have grown to five while the third was down
    Grown,
    /// Three voters that have passed most of the weight to a fourth while the first was down
    Missed,
}

/// How often each kind of event can happen in one run of the ensemble.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Bounds {
    /// Epochs after the first one, in which anything can fail. One more election follows, without
    /// faults.
    pub(crate) elections: u8,
    pub(crate) reconfigs: u8,
    pub(crate) writes: u8,
    /// Crashes of a learner, also between two writes to its disk, and links that break. A server
    /// that never connects to a leader is not counted, and neither is the end of an epoch.
    pub(crate) crashes: u8,
    /// Mistakes of the operator with one server's files.
    pub(crate) mistakes: u8,
}

/// A rule of the server. The model removes it by withholding its input from the production type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Rule {
    /// A server drops a proposal that its history lacks before an election (membership rows 2 to 4)
    RecoverBeforeElection,
    /// The history's membership wins over an older file (row 4)
    HistoryWinsOverFile,
    /// A leader sends its active membership before its history (row 7)
    ActiveBeforeHistory,
    /// A reconfig in NEWLEADER commits the membership before it (row 8)
    NewLeaderCommitsPrevious,
    /// The membership in NEWLEADER replaces the proposal (rows 9 to 11, 13 and 14)
    NewLeaderProposes,
    /// UPTODATE activates the membership in NEWLEADER (row 11)
    UpToDateActivates,
    /// A transaction of a later epoch activates the membership in NEWLEADER (row 13)
    LaterEpochActivates,
    /// A vote with the proposed membership activates it (row 17)
    VoteActivatesProposal,
    /// A newer membership in a vote is announced (row 18)
    VoteAnnounces,
    /// A voter votes for a server that has weight only in the announced membership
    VoteForAnnouncedWeight,
    /// A future voter logs the proposals after a reconfig only once the reconfig is committed
    DeferProposals,
    /// A new leader synchronizes the current voters first
    CurrentVotersFirst,
    /// A later epoch alone does not put a future voter ahead
    IgnoreEpochOfFutureVoter,
    /// An empty server becomes incomplete when it learns of a history
    EmptyBecomesIncomplete,
    /// Incomplete voters complete the quorum of a new leader
    IncompleteTakePart,
    /// Servers compare the lineages of their histories
    CompareLineages,
}

impl Scenario {
    /// Each membership has a digit for each server: its weight, or `-` if it is no member.
    const fn weights(self) -> &'static [&'static str] {
        match self {
            Self::Two => &["11-", "111"],
            Self::Weights => &["120", "111", "011"],
            Self::Replace => &["111-", "-111"],
            Self::Grow => &["111--", "1111-", "11111"],
            Self::Move => &["111--", "--111", "11---"],
            Self::Grown => &["111--", "11111"],
            Self::Missed => &["111-", "-1-2"],
        }
    }

    /// The learners with which the first leader commits the second membership before the check
    /// begins. A fixed opening leaves room for more elections.
    pub(crate) const fn opening_learners(self) -> &'static [ServerId] {
        match self {
            Self::Two | Self::Weights | Self::Replace | Self::Grow | Self::Move => &[],
            Self::Grown => &[ServerId(1), ServerId(4), ServerId(5)],
            Self::Missed => &[ServerId(3), ServerId(4)],
        }
    }

    pub(crate) fn server_ids(self) -> impl Iterator<Item = ServerId> {
        let first = self.weights().first().expect("it has a first membership");
        (1..).map(ServerId).take(first.len())
    }

    /// The memberships, without versions. The ensemble begins with the first one.
    pub(crate) fn memberships(self) -> Vec<EnsembleConfig> {
        self.weights().iter().copied().map(parse_weights).collect()
    }

    /// The bounds that a release must pass.
    pub(crate) fn full_bounds(self) -> Vec<Bounds> {
        let counts: &[[u8; 5]] = match self {
            Self::Two => &[[1, 1, 1, 1, 1], [2, 1, 1, 1, 0]],
            Self::Weights => &[[1, 2, 1, 1, 0], [1, 1, 1, 0, 1], [0, 2, 1, 3, 0]],
            Self::Replace => &[[1, 1, 1, 1, 0]],
            Self::Grow => &[[0, 2, 0, 0, 1]],
            Self::Move => &[[0, 2, 1, 2, 0], [1, 1, 1, 0, 0]],
            Self::Grown => &[[0, 0, 1, 1, 1]],
            Self::Missed => &[[2, 1, 0, 1, 0]],
        };
        counts.iter().copied().map(Bounds::from).collect()
    }
}

impl From<[u8; 5]> for Bounds {
    fn from([elections, reconfigs, writes, crashes, mistakes]: [u8; 5]) -> Self {
        Self {
            elections,
            reconfigs,
            writes,
            crashes,
            mistakes,
        }
    }
}

impl FromStr for Bounds {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let counts: Option<Vec<u8>> = text.split(',').map(|count| count.parse().ok()).collect();
        let counts = counts.and_then(|counts| <[u8; 5]>::try_from(counts).ok());
        let bounds = counts.map(Self::from);
        bounds.ok_or("expected five numbers, such as 2,2,1,1,0")
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "elections {} + 1, reconfigs {}, writes {}, crashes {}, mistakes {}",
            self.elections, self.reconfigs, self.writes, self.crashes, self.mistakes
        )
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let weights = self.weights().join(" ");
        write!(f, "{self:?}, with the weights {weights}")
    }
}

fn parse_weights(weights: &str) -> EnsembleConfig {
    let members = || {
        (1..)
            .zip(weights.chars())
            .filter(|&(_, weight)| weight != '-')
    };
    let mut lines: Vec<_> = members()
        .map(|(id, _)| format!("server.{id}=h{id}:1:2"))
        .collect();
    if members().any(|(_, weight)| weight != '1') {
        let ids: Vec<_> = members().map(|(id, _): (u8, _)| id.to_string()).collect();
        lines.push(format!("group.1={}", ids.join(":")));
        lines.extend(members().map(|(id, weight)| format!("weight.{id}={weight}")));
    }
    lines.join("\n").parse().expect("the lines are valid")
}
