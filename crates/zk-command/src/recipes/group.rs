//! `zk group`: joins a group, or prints its members.

use clap::Subcommand;
use serde_json::json;
use zk_recipes::cache::{CachedNode, Change};
use zk_recipes::{ChildrenCache, Group};

use crate::error::Result;
use crate::output::{Printer, TextOrJson, escape_field, with_data_field};
use crate::session::CliSession;

/// The commands for groups.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupVerb {
    /// Be a member until zk ends
    Join {
        /// The group
        path: String,
        /// The name of the member
        id: String,
        /// Its data
        #[arg(default_value = "")]
        data: String,
    },
    /// Print the members
    List {
        /// The group
        path: String,
    },
    /// Print the members, and each member that joins or leaves
    Watch {
        /// The group
        path: String,
    },
}

pub(crate) async fn run_group_verb(session: &CliSession, out: Printer, verb: GroupVerb) -> Result {
    match verb {
        GroupVerb::Join { path, id, data } => {
            let member = Group::new(session.chroot_handle(), path).join(&id, data);
            member.ready().await?;
            out.print_if_json(json!({ "joined": id }))?;
            Err(member.ended().await.into())
        }
        GroupVerb::List { path } => {
            let members = Group::new(session.chroot_handle(), path).members();
            for member in members.ready().await?.iter() {
                print_member(out, member)?;
            }
            Ok(())
        }
        GroupVerb::Watch { path } => {
            let members = ChildrenCache::new(session.chroot_handle(), path);
            members.ready().await?;
            let mut changes = members.changes();
            while let Some(change) = changes.next().await {
                match change? {
                    Change::Created(node) | Change::Changed { new: node, .. } => {
                        print_member(out, &node)?;
                    }
                    Change::Deleted(node) => out.print(&TextOrJson {
                        text: format!("- {}", node.name()),
                        json: json!({ "left": node.name() }),
                    })?,
                    _ => {}
                }
            }
            Ok(())
        }
    }
}

fn print_member(out: Printer, member: &CachedNode) -> Result {
    let name = member.name();
    let data = escape_field(member.data());
    Ok(out.print(&TextOrJson {
        text: format!("+ {name} {data}").trim_end().to_owned(),
        json: with_data_field(json!({ "member": name }), "data", member.data()),
    })?)
}
