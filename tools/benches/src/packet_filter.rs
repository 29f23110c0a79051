//! Drops all packets of one member of an ensemble, with nftables.
//!
//! Connections within loopback come from 127.0.0.1, so an address does not show which member has
//! opened one. Therefore each member runs with its own group id, and the filter marks the
//! connections of that group. Every rule names an address of the ensemble.

use std::process::Command;

use anyhow::Result;
use zk_tests::Ensemble;

use crate::read_output;

/// The group id of a member is this plus its number. Its connections have the same mark.
const GROUP_ID_BASE: u32 = 61_000;

/// A table of nftables. Dropping this deletes the table.
pub(crate) struct PacketFilter {
    table: String,
}

impl PacketFilter {
    /// Creates a filter that drops nothing. The members must start afterwards.
    pub(crate) fn install(ensemble: &mut Ensemble) -> Result<Self> {
        let table = format!("ip zk_benches_{}", ensemble.address(1).ip());
        // The sender's kernel would notice a packet that the output hook drops.
        run_nft(&format!(
            "add table {table}
             add chain {table} output {{ type filter hook output priority 0; }}
             add chain {table} input {{ type filter hook input priority 0; }}"
        ))?;
        let filter = Self { table };
        let (table, members) = (&filter.table, address_set(ensemble));
        for sid in ensemble.sids() {
            let group = group_id(sid);
            run_nft(&format!(
                "add rule {table} output ip daddr {members} meta skgid {group} ct mark set {group}"
            ))?;
            ensemble.configure(sid, |mut settings| {
                let launcher = ["setpriv", "--clear-groups", &format!("--regid={group}")];
                settings.launcher.splice(..0, launcher.map(String::from));
                settings
            });
        }
        Ok(filter)
    }

    /// Drops the packets from and to a member, also those of its clients.
    pub(crate) fn isolate(&self, ensemble: &Ensemble, sid: u8) -> Result<()> {
        let (table, members) = (&self.table, address_set(ensemble));
        let (member, group) = (ensemble.address(sid).ip(), group_id(sid));
        run_nft(&format!(
            "add rule {table} input ip saddr {member} drop
             add rule {table} input ip daddr {member} drop
             add rule {table} input ip saddr {members} ct mark {group} drop
             add rule {table} input ip daddr {members} ct mark {group} drop"
        ))
    }

    /// Drops all packets between the members. Their clients still reach them.
    pub(crate) fn separate_members(&self, ensemble: &Ensemble) -> Result<()> {
        let table = &self.table;
        let members = address_set(ensemble);
        run_nft(&format!(
            "add rule {table} input ip saddr {members} ct mark > {GROUP_ID_BASE} drop
             add rule {table} input ip daddr {members} ct mark > {GROUP_ID_BASE} drop"
        ))
    }

    /// Lets all packets pass again.
    pub(crate) fn heal(&self) -> Result<()> {
        run_nft(&format!("flush chain {} input", self.table))
    }
}

impl Drop for PacketFilter {
    fn drop(&mut self) {
        if let Err(error) = run_nft(&format!("delete table {}", self.table)) {
            eprintln!("the packet filter stays: {error}");
        }
    }
}

fn group_id(sid: u8) -> u32 {
    GROUP_ID_BASE + u32::from(sid)
}

/// The addresses of all members, in the syntax of nftables.
fn address_set(ensemble: &Ensemble) -> String {
    let addresses = ensemble.addresses().into_iter();
    let ips = Vec::from_iter(addresses.map(|address| address.ip().to_string()));
    format!("{{ {} }}", ips.join(", "))
}

fn run_nft(commands: &str) -> Result<()> {
    read_output(Command::new("nft").arg(commands)).map(drop)
}
