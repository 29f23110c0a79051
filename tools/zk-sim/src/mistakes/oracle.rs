//! Decides which mistakes an ensemble must survive.
//!
//! The oracle looks only at the files before and after a mistake, and never at the server's
//! reaction. So a server that overlooks an evident loss fails a check.
//!
//! | Files after the mistake | The ensemble must survive |
//! |---|---|
//! | The data is unchanged | always, on any number of servers |
//! | No data is left | if an intact quorum is left |
//! | The id belongs to another ensemble | if an intact quorum is left |
//! | The remaining files prove any loss | if an intact quorum is left |
//! | Other files of this history | if an intact quorum is at least as far as old and new files |
//! | Logs or snapshots of another ensemble, without its id | never |
//! | Parts that no server had in this order, and no digest shows it | never |
//! | `zoo.cfg` has other members, and the history has no reconfig | never: the files decide |
//!
//! No protocol survives more in the fifth row. A consistent old copy looks like a voter that was
//! down, so the voter takes back its acknowledgements and promises without knowing it. Together
//! with a voter that lags, it is a quorum without an acknowledged write. Mixed files are no better:
//! Apache's server changes epochs, logs and snapshots and leaves the id and the flushed mark alone,
//! so a start must accept them in any such combination.
//!
//! The sixth row is the state after a leader of another ensemble has sent Apache's server a
//! snapshot. In the seventh row, transactions are missing or added at the end of an epoch, where
//! the zxids show no gap.

use std::collections::BTreeSet;

use zk_proto::quorum::EnsembleConfig;
use zk_proto::{ServerId, Zxid};
use zk_server_core::quorum::Membership;

use super::Mistake;
use super::files::{FileKind, HistoryEnd, Position};
use crate::random::Random;
use crate::schedule::ServerIndex;
use crate::server::SimServer;
use crate::simulation::{Simulation, SimulationPhase};

/// The rows of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MistakeEffect {
    KeepsData,
    Empty,
    OtherHistory,
    /// The server must start with this transaction or a later one, or must not vote.
    EvidentLoss(Zxid),
    /// The files prove only this transaction. The server may have promised the position, or may
    /// now claim it.
    SilentLoss(Zxid, Position),
    /// The last three rows. Also any further change of data that was already wrong or corrupt,
    /// because such files do not show what the server has promised.
    Unbounded,
}

impl Simulation {
    pub(super) fn effect_of(&self, index: usize, mistake: &Mistake) -> MistakeEffect {
        let Mistake { before, after, .. } = mistake;
        let server = self.server(index);
        let is_unknown = |id: &ServerId| {
            *id != server.id && !self.ctx.checker.members.newest().servers().contains_key(id)
        };
        let has_reconfig = self.ctx.checker.members.committed().len() > 1;
        if !has_reconfig && after.configured_servers().iter().any(is_unknown) {
            return MistakeEffect::Unbounded;
        }
        if after.has_same_files(before, FileKind::DATA) {
            return MistakeEffect::KeepsData;
        }
        if after.count(FileKind::DATA) == 0 {
            return MistakeEffect::Empty;
        }
        if !server.has_intact_volume() {
            return MistakeEffect::Unbounded;
        }
        if mistake.has_foreign_file(&[FileKind::ClusterId]) {
            return MistakeEffect::OtherHistory;
        }
        let history = [FileKind::Logs, FileKind::FlushedMark, FileKind::Snapshots];
        // The files do not show where an interrupted change of the history would have ended.
        if mistake.has_foreign_file(&history) || before.has_data_file("intent") {
            return MistakeEffect::Unbounded;
        }
        // The epochs and the mark prove only the end of the history, and not a gap before it.
        if after.has_hidden_splice(&self.ctx.checker) {
            return MistakeEffect::Unbounded;
        }
        let Some(end) = HistoryEnd::read(&server.disk) else {
            return MistakeEffect::Unbounded;
        };
        match mistake.proven_zxid(end) {
            Some(zxid) if zxid >= end.last_zxid => MistakeEffect::EvidentLoss(zxid),
            zxid => {
                let position = before.position().max(after.position());
                MistakeEffect::SilentLoss(zxid.unwrap_or(Zxid::ZERO), position)
            }
        }
    }

    pub(super) fn must_survive(&self, index: usize, effect: MistakeEffect) -> bool {
        match effect {
            MistakeEffect::KeepsData => true,
            MistakeEffect::Empty | MistakeEffect::OtherHistory | MistakeEffect::EvidentLoss(_) => {
                self.can_lose_data_of(index)
            }
            MistakeEffect::SilentLoss(_, position) => {
                let is_witness = |server: &SimServer| {
                    server.has_intact_volume() && position_of(server) >= Some(position)
                };
                self.can_lose_data_of(index) && self.can_rely_on(is_witness)
            }
            MistakeEffect::Unbounded => false,
        }
    }

    /// Whether an intact quorum is left without this server, also after a reconfig.
    pub(crate) fn can_lose_data_of(&self, index: usize) -> bool {
        let lost = self.server(index);
        // A leader that still counts the server as synchronized may make it a necessary voter.
        let may_become_necessary = self.ctx.plan.has_reconfigs
            && self.phase == SimulationPhase::InjectingFaults
            && self
                .servers
                .iter()
                .any(|server| server.has_learner(&self.ctx, index));
        !may_become_necessary
            && self.can_rely_on(|server| server.id != lost.id && server.has_intact_volume())
    }

    /// Draws servers without which a quorum still has intact data.
    pub(crate) fn draw_minority(&self, random: &mut Random) -> BTreeSet<ServerIndex> {
        let mut minority = BTreeSet::new();
        for _ in &self.servers {
            let no = ServerIndex::try_from(random.index(self.servers.len())).expect("few servers");
            minority.insert(no);
            let is_left = |server: &SimServer| !minority.contains(&server.index);
            if !self.is_quorum_by(|server| is_left(server) && server.has_intact_volume()) {
                minority.remove(&no);
            }
        }
        minority
    }

    /// Whether these servers are a quorum of the newest membership.
    pub(crate) fn is_quorum_by(&self, counts: impl Fn(&SimServer) -> bool) -> bool {
        self.is_quorum_of(self.ctx.checker.members.newest(), counts)
    }

    /// Whether these servers are a quorum of each membership that is or may become active. The
    /// other servers may have any old `zoo.cfg`, so they must be no quorum of an earlier one.
    fn can_rely_on(&self, counts: impl Fn(&SimServer) -> bool) -> bool {
        let checker = &self.ctx.checker;
        let mut possible = checker.members.possible_after(checker.newest_zxid());
        let mut committed = checker.members.committed().iter();
        possible.all(|config| self.is_quorum_of(config, &counts))
            && !committed.any(|config| self.is_quorum_of(config, |server| !counts(server)))
    }

    fn is_quorum_of(&self, config: &EnsembleConfig, counts: impl Fn(&SimServer) -> bool) -> bool {
        let servers = self.servers.iter().filter(|server| counts(server));
        let ids = servers.map(|server| server.id).collect();
        Membership::from_config(config).is_quorum(&ids)
    }
}

impl Mistake {
    fn has_foreign_file(&self, kinds: &[FileKind]) -> bool {
        let Some(foreign) = &self.foreign else {
            return false;
        };
        foreign.paths(kinds).iter().any(|path| {
            self.after.has_same_file(foreign, path) && !self.after.has_same_file(&self.before, path)
        })
    }

    /// The newest transaction whose loss the remaining files would show. `None` if they can hide
    /// the loss of any transaction, or of an epoch. `end` describes the files before the mistake.
    fn proven_zxid(&self, end: HistoryEnd) -> Option<Zxid> {
        let is_kept = |kind| self.after.has_same_files(&self.before, &[kind]);
        // A member with an established id has written both epochs, and a log or a flushed mark.
        let lacks_file = self.after.count(&[FileKind::Epochs]) < 2
            || self.after.count(&[FileKind::Logs, FileKind::FlushedMark]) == 0;
        if is_kept(FileKind::ClusterId) && lacks_file {
            return Some(end.last_zxid);
        }
        if !is_kept(FileKind::Epochs) {
            return None;
        }
        if is_kept(FileKind::Logs) && is_kept(FileKind::Snapshots) {
            return Some(end.last_zxid);
        }
        // A newer log than the one in the mark may come from Apache's server, which ignores the
        // mark.
        let has_valid_mark =
            is_kept(FileKind::FlushedMark) && self.after.newest_log() <= self.before.newest_log();
        end.marked_zxid.filter(|_| has_valid_mark)
    }
}

/// The position with which a running server would vote.
fn position_of(server: &SimServer) -> Option<Position> {
    let (_, epoch) = server.process.as_ref()?.disk.epochs();
    let zxid = server.flushed_zxid()?;
    Some(Position { epoch, zxid })
}
