//! The membership. Each reconfig must make exactly the requested change.

use std::collections::{BTreeMap, BTreeSet};

use zk_proto::quorum::{EnsembleConfig, EnsembleServer};
use zk_proto::{ErrorCode, Reconfig, Request, Response, ServerId, Stat, Txn, TxnHeader, Zxid};

use super::ledger::ReplyResult;
use super::{Coverage, CoveragePoint};

/// A reconfig that leaves fewer voters is refused.
const VOTERS_MIN: usize = 2;

#[derive(Debug, Clone)]
pub(crate) struct MembershipHistory {
    /// Oldest first. No transaction made the first one, and the first leader decides its version.
    committed: Vec<EnsembleConfig>,
    /// All memberships that a leader has proposed, by their versions.
    proposed: BTreeMap<Zxid, EnsembleConfig>,
}

impl MembershipHistory {
    pub(super) fn new(first: EnsembleConfig) -> Self {
        Self {
            committed: vec![first],
            proposed: BTreeMap::new(),
        }
    }

    pub(crate) fn committed(&self) -> &[EnsembleConfig] {
        &self.committed
    }

    pub(crate) fn record_proposed(&mut self, config: &EnsembleConfig) {
        self.proposed.insert(config.version(), config.clone());
    }

    /// The newest membership, and the proposals that may still be committed after `newest_zxid`.
    pub(crate) fn possible_after(
        &self,
        newest_zxid: Zxid,
    ) -> impl Iterator<Item = &EnsembleConfig> {
        let pending = self.proposed.range(newest_zxid.next()..);
        pending.map(|(_, config)| config).chain([self.newest()])
    }

    pub(crate) fn newest(&self) -> &EnsembleConfig {
        self.committed
            .last()
            .expect("the first one is always there")
    }

    /// Whether a server may return this membership after the transaction `zxid`.
    pub(super) fn may_be_visible(&self, text: Option<&[u8]>, zxid: Zxid) -> bool {
        let before = self
            .committed
            .partition_point(|config| config.version() <= zxid);
        let config = before.checked_sub(1).and_then(|at| self.committed.get(at));
        let expected = config.expect("the first one is older than any transaction");
        let text = text.and_then(|text| std::str::from_utf8(text).ok());
        let shown = text.and_then(|text| text.parse::<EnsembleConfig>().ok());
        shown.is_some_and(|shown| match expected.version() {
            Zxid::ZERO => shown.with_version(Zxid::ZERO) == *expected,
            _ => shown == *expected,
        })
    }

    /// Whether the request is a reconfig that must be refused.
    pub(super) fn must_reject(&self, request: &Request) -> bool {
        matches!(request, Request::Reconfig(request)
            if membership_after(self.newest(), request).is_none())
    }

    /// Applies a reconfig to the membership, and returns its result.
    pub(super) fn reconfigure(
        &mut self,
        coverage: &mut Coverage,
        request: &Reconfig,
        header: &TxnHeader,
        txn: &Txn,
    ) -> Result<ReplyResult, String> {
        let before = self.newest();
        let expected = membership_after(before, request);
        let data = match txn {
            Txn::SetData { data, .. } => data.as_ref(),
            &Txn::Error(code) => {
                let may_be = match code {
                    ErrorCode::BAD_ARGUMENTS => expected.is_none(),
                    ErrorCode::BAD_VERSION => {
                        request.current_config != Zxid(-1)
                            && !matches_config_version(before, request)
                    }
                    // Only the leader knows which servers are connected, and whether another
                    // reconfig is in progress.
                    ErrorCode::RECONFIG_IN_PROGRESS | ErrorCode::NEW_CONFIG_NO_QUORUM => true,
                    _ => false,
                };
                coverage.record_hit(CoveragePoint::ReconfigRefused);
                return if may_be {
                    Ok(Err(code))
                } else {
                    Err(format!(
                        "{request:?} was refused, the membership was {before}"
                    ))
                };
            }
            _ => None,
        };
        let text = data.ok_or("the transaction is no reconfig")?;
        let made: Option<EnsembleConfig> = std::str::from_utf8(text)
            .ok()
            .and_then(|text| text.parse().ok());
        let expected = expected.map(|config| config.with_version(header.zxid));
        if made.is_none() || made != expected {
            return Err(format!("{request:?} changed {before} to {made:?}"));
        }
        let voters = |config: &EnsembleConfig| -> BTreeSet<_> {
            config.participants().map(|(id, _)| id).collect()
        };
        let (old, new) = (voters(before), made.iter().flat_map(voters).collect());
        coverage.record_hit(CoveragePoint::Reconfigured);
        if !old.is_superset(&new) {
            coverage.record_hit(CoveragePoint::VoterJoined);
        }
        if !old.is_subset(&new) {
            coverage.record_hit(CoveragePoint::VoterLeft);
        }
        self.committed.extend(made);
        Ok(Ok(Response::Data(Some(text.clone()), Stat::default())))
    }
}

/// Whether a request names this membership as the current one.
fn matches_config_version(config: &EnsembleConfig, request: &Reconfig) -> bool {
    config.version() != Zxid::ZERO && request.current_config == config.version()
}

/// The membership after a request; `None` if the request must be refused.
fn membership_after(before: &EnsembleConfig, request: &Reconfig) -> Option<EnsembleConfig> {
    let is_first = before.version() == Zxid::ZERO;
    if request.current_config != Zxid(-1) && !is_first && !matches_config_version(before, request) {
        return None;
    }
    let next = match &request.new_members {
        Some(lines) => lines.replace(',', "\n").parse().ok()?,
        None if before.hierarchy().is_some() => return None,
        None => {
            let mut servers = before.servers().clone();
            for id in request.leaving.iter().flat_map(|ids| ids.split(',')) {
                servers.remove(&ServerId(id.parse().ok()?));
            }
            for joining in request.joining.iter().flat_map(|lines| lines.split(',')) {
                let (id, line) = joining.strip_prefix("server.")?.split_once('=')?;
                let server: EnsembleServer = line.parse().ok()?;
                servers.insert(ServerId(id.parse().ok()?), server);
            }
            EnsembleConfig::new(servers, None, Zxid::ZERO).ok()?
        }
    };
    (next.participants().count() >= VOTERS_MIN).then_some(next)
}
