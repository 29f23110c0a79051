//! Simulates a primary and its replicas, and checks what the agents do to them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::ensure;

use crate::database::DatabaseServer;

/// The databases. The primary adds a row in each step, and the replicas copy it at once.
#[derive(Debug)]
pub(crate) struct SimulatedCluster {
    databases: Vec<DatabaseServer>,
    positions: BTreeMap<String, u64>,
    /// The databases that neither copy nor add rows.
    disconnected: BTreeSet<String>,
    committed_rows: u64,
}

impl SimulatedCluster {
    pub(crate) fn create(directory: &Path, names: &[&str]) -> anyhow::Result<Self> {
        let databases = Vec::from_iter(
            names
                .iter()
                .map(|name| DatabaseServer::new(directory, name)),
        );
        for database in &databases {
            database.write_position(0)?;
            database.demote()?;
        }
        Ok(Self {
            databases,
            positions: BTreeMap::new(),
            disconnected: BTreeSet::new(),
            committed_rows: 0,
        })
    }

    pub(crate) fn disconnect(&mut self, name: &str) {
        self.disconnected.insert(name.to_owned());
    }

    pub(crate) fn reconnect(&mut self, name: &str) {
        self.disconnected.remove(name);
    }

    pub(crate) const fn committed_rows(&self) -> u64 {
        self.committed_rows
    }

    /// Adds a row, and returns the name of the primary that has done so. Fails if there are two
    /// primaries, or if the primary lacks a committed row.
    pub(crate) fn step(&mut self) -> anyhow::Result<Option<String>> {
        let mut primaries = self.read_primaries()?;
        if primaries.len() > 1 {
            // A switchover can happen between the reads of two files.
            primaries = self.read_primaries()?;
        }
        ensure!(primaries.len() <= 1, "{primaries:?} all take writes");
        let Some(primary) = primaries.pop() else {
            return Ok(None);
        };
        let position = self.positions.get(&primary).copied().unwrap_or(0);
        ensure!(position == self.committed_rows, "{primary} has lost rows");
        if self.disconnected.contains(&primary) {
            return Ok(None);
        }

        self.committed_rows += 1;
        for database in &self.databases {
            if !self.disconnected.contains(&database.name) {
                database.write_position(self.committed_rows)?;
                self.positions
                    .insert(database.name.clone(), self.committed_rows);
            }
        }
        Ok(Some(primary))
    }

    fn read_primaries(&self) -> anyhow::Result<Vec<String>> {
        let mut primaries = Vec::new();
        for database in &self.databases {
            if database.read_promotion()?.is_some() {
                primaries.push(database.name.clone());
            }
        }
        Ok(primaries)
    }
}
