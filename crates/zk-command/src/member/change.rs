//! A change of the membership, and the reasons to refuse it. This module does no I/O.

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::{Result, bail, ensure};
use zk_proto::ServerId;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer, ServerRole};

/// A server that joins, from its `server.N` line.
#[derive(Debug, Clone)]
pub(crate) struct JoiningServer {
    pub(super) id: ServerId,
    pub(super) line: EnsembleServer,
}

impl FromStr for JoiningServer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const EXPECTED: &str = "expected a line in quotes: 'server.4=zk4:2888:3888;2181'";
        let (key, line) = text.split_once('=').ok_or(EXPECTED)?;
        let id = key.strip_prefix("server.").and_then(|id| id.parse().ok());
        let line = EnsembleServer::from_str(line).map_err(|error| error.to_string())?;
        Ok(Self {
            id: ServerId(id.ok_or(EXPECTED)?),
            line,
        })
    }
}

/// The servers that one reconfig adds and removes.
#[derive(Debug)]
pub(super) struct MemberChange<'a> {
    pub(super) joining: Option<&'a JoiningServer>,
    pub(super) leaving: Option<ServerId>,
}

impl MemberChange<'_> {
    /// Returns the membership after the change, with the version of `config`.
    pub(super) fn apply_to(&self, config: &EnsembleConfig) -> Result<EnsembleConfig> {
        let mut servers = config.servers().clone();
        ensure!(
            !servers.is_empty(),
            "the server is standalone: restart it with its own server.N line, \
             standaloneEnabled=false and reconfigEnabled=true"
        );
        ensure!(
            config.hierarchy().is_none(),
            "the ensemble has groups: send the whole membership with zk reconfig -members"
        );
        let has_port = |line: &EnsembleServer| line.client_address().is_some();
        let lacks_port = self.joining.is_some_and(|joining| !has_port(&joining.line));
        ensure!(
            !(lacks_port && servers.values().any(has_port)),
            "expected a line with a client port, in quotes: 'server.4=zk4:2888:3888;2181'"
        );
        if let Some(JoiningServer { id, line, .. }) = self.joining
            && let Some(old) = servers.insert(*id, line.clone())
            && !is_promotion(&old, line)
        {
            bail!("server {id} is a member already, at {old}; a new server needs a new id");
        }
        if let Some(id) = self.leaving {
            let is_member = config.servers().contains_key(&id);
            ensure!(
                is_member,
                "server {id} is not a member; list the members with zk ensemble"
            );
            servers.remove(&id);
        }
        let has_voter = servers
            .values()
            .any(|server| server.role() == ServerRole::Participant);
        ensure!(
            has_voter,
            "cannot remove the last voter; add another server first"
        );
        Ok(EnsembleConfig::new(servers, None, config.version())?)
    }
}

/// Whether an observer becomes a voter. With TLS, a new server must be listed before it can
/// connect.
fn is_promotion(old: &EnsembleServer, new: &EnsembleServer) -> bool {
    (old.role(), new.role()) == (ServerRole::Observer, ServerRole::Participant)
        && old.addresses() == new.addresses()
}

/// Returns how many more voters of `next` can fail. `outages` has the reason for each voter that
/// does not serve. Fails if the other voters are no quorum.
pub(super) fn count_spare_voters(
    next: &EnsembleConfig,
    outages: &BTreeMap<ServerId, String>,
) -> Result<usize> {
    let voters = next.participants().count();
    let (serving, quorum) = (voters - outages.len(), voters / 2 + 1);
    let reasons = outages
        .iter()
        .map(|(id, why)| format!("server {id}: {why}"));
    ensure!(
        serving >= quorum,
        "the change would lose the quorum: {serving} of {voters} voters would serve, and \
         {quorum} must; first repair or remove {}",
        reasons.collect::<Vec<_>>().join("; ")
    );
    Ok(serving - quorum)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_VOTERS: &str = "server.1=a:1:2;3\nserver.2=b:1:2;3";

    #[test]
    fn impossible_changes_are_refused_with_their_reason() {
        let grouped = format!("{TWO_VOTERS}\ngroup.1=1:2");
        for (config, joining, leaving, reason) in [
            ("", Some(2), None, "standalone"),
            (&*grouped, Some(3), None, "has groups"),
            (TWO_VOTERS, Some(2), None, "a member already"),
            (TWO_VOTERS, Some(2), Some(2), "a member already"),
            (TWO_VOTERS, Some(3), Some(3), "not a member"),
            (
                "server.1=a:1:2\nserver.2=b:1:2:observer",
                None,
                Some(1),
                "last voter",
            ),
        ] {
            let joining = joining.map(|id| format!("server.{id}=c:1:2;3").parse().unwrap());
            let change = MemberChange {
                joining: joining.as_ref(),
                leaving: leaving.map(ServerId),
            };
            let error = change.apply_to(&config.parse().unwrap()).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }

    #[test]
    fn a_client_port_without_a_host_is_on_the_host_of_the_server() {
        let joining: JoiningServer = "server.4=zk4:2888:3888;2181".parse().unwrap();
        assert_eq!(
            joining.line.reachable_client_address().unwrap().to_string(),
            "zk4:2181"
        );
    }

    #[test]
    fn a_line_needs_a_client_port_only_if_another_member_has_one() {
        let joining = "server.4=zk4:2888:3888".parse().unwrap();
        let change = MemberChange {
            joining: Some(&joining),
            leaving: None,
        };
        change.apply_to(&"server.1=a:1:2".parse().unwrap()).unwrap();
        let error = change
            .apply_to(&"server.1=a:1:2;3".parse().unwrap())
            .unwrap_err();
        assert!(error.to_string().contains("client port"), "{error}");
    }

    #[test]
    fn observers_do_not_count_for_the_quorum() {
        let next = format!("{TWO_VOTERS}\nserver.3=c:1:2:observer")
            .parse()
            .unwrap();
        assert_eq!(count_spare_voters(&next, &BTreeMap::new()).unwrap(), 0);
        let outages = BTreeMap::from([(ServerId(2), "down".to_owned())]);
        assert!(count_spare_voters(&next, &outages).is_err());
    }
}
