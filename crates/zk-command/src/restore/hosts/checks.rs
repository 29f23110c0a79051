//! The reasons to refuse a restore before it stops a member. This module does no I/O.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::{Context as _, Result, bail, ensure};
use zk_proto::ServerId;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer};

use super::CheckedHost;

pub(super) const CLOCK_ERROR_SECONDS_MAX: u32 = 60;

/// The restored epoch comes from a clock, so a wrong clock could repeat fencing tokens. The host
/// has read its clock while the clock of this machine was in `own_clock`.
pub(super) fn check_clock(host: &str, clock: u32, own_clock: RangeInclusive<u32>) -> Result<()> {
    let (earliest, latest) = own_clock.into_inner();
    let error = (earliest.saturating_sub(clock)).max(clock.saturating_sub(latest));
    ensure!(
        error <= CLOCK_ERROR_SECONDS_MAX,
        "the clocks of {host} and of this machine differ by {error} s: set the correct time"
    );
    Ok(())
}

/// Checks that the hosts are all members of one ensemble, or one standalone server. A member that
/// the restore left out would keep the old history.
pub(super) fn check_one_ensemble(hosts: &[CheckedHost]) -> Result<()> {
    let mut named = BTreeMap::new();
    let mut memberships = Vec::new();
    for CheckedHost { host, report } in hosts {
        let Some(membership) = &report.membership else {
            ensure!(hosts.len() == 1, "{host} is standalone: restore it alone");
            continue;
        };
        let id = ServerId(membership.id);
        if let Some(other) = named.insert(id, host) {
            bail!("{other} and {host} both have the id {id}: name each member once");
        }
        let config = membership.lines.parse::<EnsembleConfig>();
        let config = config.with_context(|| format!("{host} has invalid server.N lines"))?;
        memberships.push((host, config));
    }
    for (host, config) in &memberships {
        for (other, other_config) in &memberships {
            ensure!(
                has_same_members(config, other_config),
                "{host} and {other} list different members: check --hosts, or give both the same \
                 server.N lines"
            );
        }
        for (id, server) in config.servers() {
            ensure!(
                named.contains_key(id),
                "--hosts lacks server.{id}={server}: name all members, including observers"
            );
        }
        for (id, other) in &named {
            ensure!(
                config.servers().contains_key(id),
                "{other} has the id {id}, which is no member: remove it from --hosts"
            );
        }
    }
    Ok(())
}

fn has_same_members(left: &EnsembleConfig, right: &EnsembleConfig) -> bool {
    let left = left.servers();
    let right = right.servers();
    let mut pairs = left.values().zip(right.values());
    left.keys().eq(right.keys()) && pairs.all(|(left, right)| is_same_server(left, right))
}

/// A member may have `0.0.0.0` in its own line.
fn is_same_server(left: &EnsembleServer, right: &EnsembleServer) -> bool {
    let mut addresses = left.addresses().iter().chain(right.addresses());
    let has_wildcard = addresses.any(|address| address.host.is_wildcard());
    left.role() == right.role() && (has_wildcard || left.addresses() == right.addresses())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::remote::RemoteHost;
    use super::super::steps::{MemberReport, ReportedMembership};
    use super::*;

    const TWO_VOTERS: &str = "server.1=a:1:2\nserver.2=b:1:2";

    /// Each host has an id and lines. A host without lines is standalone.
    fn check(hosts: &[(i64, &str)]) -> Result<()> {
        let hosts = hosts.iter().map(|&(id, lines)| CheckedHost {
            host: RemoteHost::new(&format!("zk{id}"), false),
            report: MemberReport {
                membership: (!lines.is_empty()).then(|| ReportedMembership {
                    id,
                    lines: lines.to_owned(),
                }),
                session_timeout_max: Duration::ZERO,
                clock: 0,
                backup_file: String::new(),
            },
        });
        check_one_ensemble(&hosts.collect::<Vec<_>>())
    }

    #[test]
    fn all_members_or_one_standalone_server_are_accepted() {
        check(&[(1, "")]).unwrap();
        check(&[(2, TWO_VOTERS), (1, &TWO_VOTERS.replace('a', "0.0.0.0"))]).unwrap();
    }

    #[test]
    fn other_sets_of_hosts_are_refused_with_their_reason() {
        let first = (1, TWO_VOTERS);
        let second = (2, TWO_VOTERS);
        let observed = format!("{TWO_VOTERS}\nserver.3=c:1:2:observer");
        let foreign = "server.1=x:1:2\nserver.2=y:1:2";
        for (hosts, reason) in [
            (vec![first], "lacks server.2=b"),
            (vec![(1, &*observed), (2, &*observed)], "lacks server.3=c"),
            (vec![first, first], "both have the id 1"),
            (vec![first, (2, "")], "zk2 is standalone"),
            (vec![first, (2, foreign)], "list different members"),
            (vec![first, (2, &*observed)], "list different members"),
            (vec![first, second, (3, TWO_VOTERS)], "which is no member"),
        ] {
            let error = check(&hosts).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_clock_may_be_wrong_by_a_minute() {
        for (clock, is_accepted) in [(939, false), (940, true), (2_060, true), (2_061, false)] {
            assert_eq!(check_clock("a", clock, 1_000..=2_000).is_ok(), is_accepted);
        }
    }
}
