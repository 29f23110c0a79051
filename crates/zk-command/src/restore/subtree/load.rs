//! `zk load`: a restore of subtrees whose source is a dump. It reads the whole input into memory
//! first, so a malformed line changes nothing. A server can still refuse a later write.
#![expect(clippy::disallowed_methods, reason = "reads a file")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::iter;
use std::path::PathBuf;

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use tokio::sync::mpsc;
use zk_proto::path::Path;
use zk_proto::{Acl, SnapshotNode, SnapshotSession, StatPersisted, Zxid};
use zk_server_core::tree::{Tree, TreeLoader, TreeOptions};

use super::{ExistingNodePolicy, SubtreeArgs, plan_and_write, run_to_completion};
use crate::backup::with_spinner;
use crate::error::Result;
use crate::options::GlobalOptions;
use crate::runtime::block_on;
use crate::session::CliSession;
use crate::verbs::dump::{BUILT_IN_PATHS, DumpLine, NodeKind, UNKNOWN_SESSION};

#[derive(Debug, Args)]
pub(crate) struct LoadArgs {
    /// What to do with znodes that exist. zk must be allowed to read them
    #[arg(long, default_value = "fail")]
    existing: ExistingNodePolicy,
    /// The file. Without it, zk reads from standard input
    file: Option<PathBuf>,
}

pub(crate) fn run(options: &GlobalOptions, args: &LoadArgs) -> Result {
    let (tree, tops) = with_spinner("reading the dump", || read_dump(args))?;
    let args = SubtreeArgs {
        existing: args.existing,
        renumber: false,
        is_from_dump: true,
        dry_run: false,
    };
    block_on(async {
        let session = CliSession::open(options, mpsc::channel(1).0).await?;
        let load = plan_and_write(&session, session.chroot_handle(), &tree, &tops, &args);
        let loaded = run_to_completion(&session, load).await;
        session.close().await;
        loaded
    })
}

/// Returns the znodes of the dump, and the tops of its subtrees.
fn read_dump(args: &LoadArgs) -> anyhow::Result<(Tree, BTreeSet<String>)> {
    let Some(path) = &args.file else {
        return read_lines("standard input", io::stdin().lock());
    };
    let name = path.to_string_lossy();
    let file = File::open(path).map_err(|error| anyhow!("cannot open {name}: {error}"))?;
    read_lines(&name, file)
}

fn read_lines(name: &str, input: impl Read) -> anyhow::Result<(Tree, BTreeSet<String>)> {
    let mut reader = DumpReader::new();
    let mut is_empty = true;
    for line in zk_text::lines(input) {
        let line = line.map_err(|error| anyhow!("cannot read {name}: {error}"))?;
        is_empty &= line.text.trim().is_empty();
        let added = match line.is_valid {
            true => reader.add_line(line.number.into(), &line.text),
            false => Err(anyhow!("{}; {EXPECTED_FORMAT}", zk_text::UNDECODABLE)),
        };
        added.map_err(|error| anyhow!("{name}, line {}: {error}", line.number))?;
    }
    ensure!(!is_empty, "{name} is empty, expected the output of zk dump");
    reader.add_placeholders(Path::ROOT)?;
    let replay = reader.loader.finish_snapshot(Zxid::ZERO, None)?;
    Ok((replay.finish().tree, reader.tops))
}

struct DumpReader {
    loader: TreeLoader,
    origins: BTreeMap<String, NodeOrigin>,
    /// The znodes whose parent is not in the dump.
    tops: BTreeSet<String>,
}

enum NodeOrigin {
    Line(NodeKind),
    /// An ancestor of a top. A tree needs it, but it is not restored.
    Placeholder,
}

impl DumpReader {
    fn new() -> Self {
        let mut loader = TreeLoader::new(TreeOptions {
            extended_types: true,
            hash_seed: rand::random(),
        });
        loader.add_acl(PLACEHOLDER_ACL, &[Acl::open()]);
        loader.add_session(SnapshotSession {
            id: UNKNOWN_SESSION,
            timeout_ms: 0,
        });
        Self {
            loader,
            origins: BTreeMap::new(),
            tops: BTreeSet::new(),
        }
    }

    fn add_line(&mut self, number: i64, text: &str) -> anyhow::Result<()> {
        let line = DumpLine::parse(text).map_err(|error| anyhow!("{error}; {EXPECTED_FORMAT}"))?;
        let Some(line) = line else {
            return Ok(());
        };
        let path = Path::parse(&line.path)?;
        if BUILT_IN_PATHS.contains(&path.as_str()) {
            return Ok(());
        }
        ensure!(
            !self.origins.contains_key(path.as_str()),
            "{path} comes twice, or after one of its descendants"
        );
        let sequence_end = line.sequence_end.unwrap_or(0);
        ensure!(sequence_end >= 0, "the sequence_end of {path} is negative");
        match self.parent_kind(path) {
            None => _ = self.tops.insert(line.path.clone()),
            Some(NodeKind::Ephemeral) => bail!("the parent of {path} is ephemeral"),
            Some(_) => {}
        }
        if let Some(parent) = path.parent() {
            self.add_placeholders(parent)?;
        }
        self.loader.add_acl(number, &line.parse_acl()?);
        self.loader.add_node(&SnapshotNode {
            path: snapshot_path(path),
            data: Some(&line.data.bytes().map_err(anyhow::Error::msg)?),
            acl: number,
            stat: StatPersisted {
                ephemeral_owner: line.owner()?.to_raw(),
                cversion: sequence_end,
                ..StatPersisted::default()
            },
        })?;
        self.origins.insert(line.path, NodeOrigin::Line(line.kind));
        Ok(())
    }

    /// Adds a znode and its ancestors, as far as the tree lacks them.
    fn add_placeholders(&mut self, path: Path<'_>) -> anyhow::Result<()> {
        let missing: Vec<_> = iter::successors(Some(path), |path| path.parent())
            .take_while(|path| !self.origins.contains_key(path.as_str()))
            .collect();
        for path in missing.into_iter().rev() {
            ensure!(
                self.parent_kind(path).is_none() || BUILT_IN_PATHS.contains(&path.as_str()),
                "{path} is missing before this line"
            );
            self.loader.add_node(&SnapshotNode {
                path: snapshot_path(path),
                data: None,
                acl: PLACEHOLDER_ACL,
                stat: StatPersisted::default(),
            })?;
            self.origins
                .insert(path.to_string(), NodeOrigin::Placeholder);
        }
        Ok(())
    }

    /// Returns `None` if the parent has no line.
    fn parent_kind(&self, path: Path<'_>) -> Option<NodeKind> {
        match self.origins.get(path.parent()?.as_str())? {
            NodeOrigin::Line(kind) => Some(*kind),
            NodeOrigin::Placeholder => None,
        }
    }
}

/// In a snapshot, the root has the empty path.
fn snapshot_path(path: Path<'_>) -> &str {
    path.as_str().trim_end_matches('/')
}

const EXPECTED_FORMAT: &str = "expected one JSON object on each line, as zk dump prints them, such \
    as {\"path\":\"/a\",\"data\":\"text\"}; for a backup or a snapshot, use zk restore";

/// Every other ACL has the number of its line.
const PLACEHOLDER_ACL: i64 = 0;
