//! Prints and changes the membership of the ensemble.

use std::path::PathBuf;

use clap::Args;
use futures::stream;
use zk_proto::WatcherType;

use crate::error::{CliError, Result};
use crate::output::{DataEncoding, HexId, NodeOutput, Printer, TextOrJson};
use crate::parse::parse_hex;
use crate::session::{CONFIG_PATH, CliSession};

#[derive(Debug, Args)]
pub(crate) struct ReconfigArgs {
    /// Print the Stat of the configuration
    #[arg(short)]
    pub(crate) stat: bool,
    /// Change it only if the configuration has this version, in hexadecimal
    #[arg(short, value_parser = parse_hex, value_name = "VERSION")]
    pub(crate) version: Option<i64>,
    /// A file that lists all members, as server.N= lines
    #[arg(long, group = "whole", conflicts_with_all = ["add", "remove"])]
    pub(crate) file: Option<PathBuf>,
    /// All members: server.1=host:2888:3888;2181,…
    #[arg(long, group = "whole", conflicts_with_all = ["add", "remove"])]
    pub(crate) members: Option<String>,
    /// Members to add: server.4=host:2888:3888;2181,…
    #[arg(long, required_unless_present_any = ["whole", "remove"])]
    pub(crate) add: Option<String>,
    /// Ids of the members to remove, separated by commas
    #[arg(long)]
    pub(crate) remove: Option<String>,
}

pub(super) async fn print_membership(
    session: &mut CliSession,
    out: Printer,
    client: bool,
    watch: bool,
    stat: bool,
) -> Result {
    let get = session.root_handle().get(CONFIG_PATH);
    let node = if watch {
        let (node, event) = get.watched().await?;
        session.forward_watch_events(CONFIG_PATH, WatcherType::Data, stream::once(event));
        node
    } else {
        get.await?
    };
    let text = String::from_utf8_lossy(&node.data).into_owned();
    let shown = if client {
        format_client_addresses(&text)
    } else {
        text
    };
    let stat = stat.then_some(node.stat);
    let path = CONFIG_PATH.to_owned();
    Ok(out.print(&NodeOutput::new(
        path,
        shown.as_bytes(),
        DataEncoding::Raw,
        stat,
    ))?)
}

/// The version and the client addresses of all servers, joined by commas.
fn format_client_addresses(config: &str) -> String {
    let mut version = "";
    let mut addresses = Vec::new();
    for line in config.lines() {
        match line.trim().split_once('=') {
            Some(("version", value)) => version = value,
            Some((key, value)) if key.starts_with("server.") => {
                addresses.extend(client_address(value));
            }
            _ => {}
        }
    }
    format!("{version} {}", addresses.join(","))
}

/// The client address after the semicolon. A port alone means all addresses of the server.
fn client_address(server: &str) -> Option<String> {
    let client = server.split(';').skip(1).find(|part| !part.is_empty())?;
    Some(if client.contains(':') {
        client.to_owned()
    } else {
        format!("0.0.0.0:{client}")
    })
}

pub(super) async fn reconfigure(session: &CliSession, out: Printer, args: ReconfigArgs) -> Result {
    let ReconfigArgs {
        stat,
        version,
        file,
        members,
        add,
        remove,
    } = args;
    let members = match file {
        None => members,
        Some(path) => {
            #[expect(clippy::disallowed_methods, reason = "the user names the file")]
            let content = std::fs::read(&path).map_err(|error| error.to_string());
            let members = content.and_then(|content| list_members(&zk_text::decode(&content)));
            let explain = |error| CliError::InvalidData(format!("{}: {error}", path.display()));
            Some(members.map_err(explain)?)
        }
    };
    let mut reconfig = session.root_handle().reconfig();
    if let Some(servers) = members {
        reconfig = reconfig.members(servers);
    }
    if let Some(servers) = add {
        reconfig = reconfig.joining(servers);
    }
    if let Some(ids) = remove {
        reconfig = reconfig.leaving(ids);
    }
    if let Some(version) = version {
        reconfig = reconfig.version(version);
    }
    let node = reconfig.await?;
    let config = String::from_utf8_lossy(&node.data).into_owned();
    let json = serde_json::json!({ "config": config, "version": HexId(node.stat.mzxid.0) });
    let text = format!("Committed new configuration:\n{config}");
    out.print(&TextOrJson { json, text })?;
    if stat {
        let path = CONFIG_PATH.to_owned();
        out.print(&crate::output::StatOutput {
            path,
            stat: node.stat.into(),
        })?;
    }
    Ok(())
}

/// The servers, groups and weights of a dynamic configuration file, joined by commas.
fn list_members(text: &str) -> std::result::Result<String, String> {
    let members = zk_startup::config::parse_distinct_members(text)?.to_string();
    let lines = members.lines().filter(|line| !line.starts_with("version="));
    Ok(Vec::from_iter(lines).join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_part_for_clients_contains_the_version_and_the_addresses() {
        let config = "server.1=a:2888:3888:participant;10.0.0.1:2181\n\
            server.2=b:2888:3888:observer;2182\nserver.3=c:2888:3888\nversion=100000000";
        assert_eq!(
            format_client_addresses(config),
            "100000000 10.0.0.1:2181,0.0.0.0:2182"
        );
        assert_eq!(format_client_addresses(""), " ");
    }

    #[test]
    fn a_file_of_members_keeps_its_weights_and_has_no_unknown_line() {
        let text = "# server.9=x\n server.1=a\\:1\\:2;3\ngroup.1=1\nweight.1=2\nversion=5\n";
        assert_eq!(
            list_members(text).unwrap(),
            "server.1=a:1:2:participant;0.0.0.0:3,group.1=1,weight.1=2"
        );
        let error = list_members("server.1=a:1:2;3\nsever.2=b:1:2;3").unwrap_err();
        assert!(error.contains("sever.2"), "{error}");
        let error = list_members("server.1=a:1:2;3\nserver.1=b:1:2;3").unwrap_err();
        assert_eq!(error, "line 2: server.1 is repeated");
    }
}
