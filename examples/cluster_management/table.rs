//! A table of all agents that were online at any time while it was shown.

use std::collections::BTreeMap;
use std::io::{IsTerminal, stdout};

use anyhow::Context;
use zk_client::Client;
use zk_recipes::Fleet;
use zk_recipes::group::{FleetEvent, FleetEvents};

use crate::FLEET_PATH;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AgentStatus {
    Online,
    Stopped,
    Crashed,
}

pub(crate) struct AgentTable {
    events: FleetEvents,
    /// The status and the last report of each agent.
    agents: BTreeMap<String, (AgentStatus, String)>,
}

impl AgentTable {
    pub(crate) async fn connect(servers: &str) -> anyhow::Result<Self> {
        let zk = Client::connect(servers).await?;
        Ok(Self {
            events: Fleet::new(&zk, FLEET_PATH).events(),
            agents: BTreeMap::new(),
        })
    }

    pub(crate) fn status(&self, agent: &str) -> Option<AgentStatus> {
        self.agents.get(agent).map(|(status, _)| *status)
    }

    /// Prints the table after each change, until `wanted` accepts the table. In a terminal, each
    /// table replaces the previous one.
    pub(crate) async fn print_until(
        &mut self,
        wanted: impl Fn(&Self) -> bool,
    ) -> anyhow::Result<()> {
        let mut lines = 0;
        while !wanted(self) {
            let event = self
                .events
                .next()
                .await
                .context("the events have ended")??;
            let (id, status, report) = match event {
                FleetEvent::Online { id, state, .. } | FleetEvent::Updated { id, state, .. } => {
                    (id, AgentStatus::Online, state)
                }
                FleetEvent::Offline {
                    id,
                    state,
                    has_left: true,
                    ..
                } => (id, AgentStatus::Stopped, state),
                FleetEvent::Offline { id, state, .. } => (id, AgentStatus::Crashed, state),
                _ => continue,
            };
            let report = String::from_utf8_lossy(&report).into_owned();
            self.agents.insert(id, (status, report));
            if lines > 0 && stdout().is_terminal() {
                print!("\x1b[{lines}A\x1b[J");
            }
            lines = self.print();
        }
        Ok(())
    }

    /// Prints the table and returns its number of lines.
    fn print(&self) -> usize {
        println!("AGENT      STATUS     LAST REPORT");
        for (id, (status, report)) in &self.agents {
            println!("{id:<10} {:<10} {report}", format!("{status:?}"));
        }
        self.agents.len() + 1
    }
}
