//! A tree like that of a large user (ClickHouse/ClickHouse#106270), as multis or as a snapshot.
//!
//! ```text
//! /clickhouse/tables/TABLE/replicas/REPLICA/parts/PART     115 bytes, 24 of them in PART
//! ```
//!
//! The tree grows in *blocks* of ten multis with 100 creates each. The first multi of a block adds
//! to table 0, which so contains a tenth of all znodes. The other nine fill one more table. The
//! first multi of a table also creates its four directories.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::ops::{ControlFlow, Range};
use std::path::Path;

use anyhow::Result;
use zk_proto::{Acl, SnapshotNode, SnapshotSession, StatPersisted, TxnDigest, Zxid};
use zk_server_core::tree::{Tree, TreeOptions, node_digest};
use zk_storage::{SnapshotSource, SnapshotTrailer, encode_snapshot_file};

pub(super) const CREATES_PER_MULTI: usize = 100;
pub(super) const MULTIS_PER_BLOCK: usize = 10;
pub(super) const ZNODES_PER_BLOCK: usize = CREATES_PER_MULTI * MULTIS_PER_BLOCK;
/// The znodes above all tables.
pub(super) const TOP_PATHS: [&str; 2] = ["/clickhouse", "/clickhouse/tables"];
/// The zxid of the snapshot begins an epoch. So members that have no log agree on it without a
/// transfer of the snapshot.
pub(super) const SNAPSHOT_ZXID: Zxid = Zxid::of_epoch(2);

/// The directories of a table, each below the one before.
const TABLE_DIRECTORIES: [&str; 4] = ["", "/replicas", "/replica-00000000001", "/parts"];
/// The data of a part has any length up to this, which is 46 bytes on average.
const DATA: [u8; 92] = [b'd'; 92];
const OPEN_ACL_ID: i64 = -1;
const FIRST_TIME_MS: i64 = 1_700_000_000_000;

/// The tree after a number of blocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct GeneratedTree {
    blocks: usize,
}

impl GeneratedTree {
    /// Rounds `znodes` up to whole blocks.
    pub(super) const fn new(znodes: usize) -> Self {
        let blocks = znodes.div_ceil(ZNODES_PER_BLOCK);
        Self { blocks }
    }

    pub(super) const fn blocks(self) -> usize {
        self.blocks
    }

    /// The number of znodes, without the six above and beside the tables.
    pub(super) const fn znodes(self) -> usize {
        self.blocks * ZNODES_PER_BLOCK
    }

    /// Writes and syncs a snapshot, and returns its length. Each server needs its own file, because
    /// servers overwrite and shorten their files.
    pub(super) fn write_snapshot(self, data_dir: &Path) -> Result<u64> {
        let directory = data_dir.join("version-2");
        fs::create_dir_all(&directory)?;
        let mut file = File::create(directory.join(format!("snapshot.{:x}", SNAPSHOT_ZXID.0)))?;
        let trailer = SnapshotTrailer {
            digest: Some((SNAPSHOT_ZXID, self.digest())),
            last_zxid: Some(SNAPSHOT_ZXID),
        };
        encode_snapshot_file(&self, trailer, |chunk| file.write_all(chunk))?;
        file.sync_all()?;
        Ok(file.metadata()?.len())
    }

    fn digest(self) -> TxnDigest {
        let mut tree_digest = 0_u64;
        self.visit_nodes(&mut |node| {
            let digest = node_digest(node.path, node.data, &node.stat);
            tree_digest = tree_digest.wrapping_add(digest.into());
            ControlFlow::Continue(())
        });
        TxnDigest {
            version: TxnDigest::VERSION,
            tree_digest,
        }
    }

    fn visit_all(self, visit: &mut NodeVisitor<'_>) -> ControlFlow<()> {
        let empty_tree = Tree::new(TreeOptions::default()).view();
        let mut system_nodes = empty_tree.nodes();
        while let Some(mut node) = system_nodes.next_node() {
            if node.path.is_empty() {
                node.stat.cversion = 1;
                node.stat.pzxid = zxid_of_multi(0);
            }
            visit(node)?;
        }
        let [top, tables] = TOP_PATHS;
        let last_table_multi = first_multi_of(self.blocks);
        visit(node(top, &[], stat_of(0, 1, 0)))?;
        let tables_stat = stat_of(0, self.blocks + 1, last_table_multi);
        visit(node(tables, &[], tables_stat))?;
        let large_table_multis = (0..self.blocks).map(|block| block * MULTIS_PER_BLOCK);
        visit_table(&Vec::from_iter(large_table_multis), visit)?;
        for table in 1..=self.blocks {
            let multis = first_multi_of(table)..table * MULTIS_PER_BLOCK;
            visit_table(&Vec::from_iter(multis), visit)?;
        }
        ControlFlow::Continue(())
    }
}

type NodeVisitor<'a> = dyn FnMut(SnapshotNode<'_>) -> ControlFlow<()> + 'a;

impl SnapshotSource for GeneratedTree {
    fn sessions(&self) -> Vec<SnapshotSession> {
        Vec::new()
    }

    fn visit_acls(&self, visit: &mut dyn FnMut(i64, &[Acl])) {
        let empty_tree = Tree::new(TreeOptions::default()).view();
        for (id, acl) in empty_tree.acls() {
            visit(id, acl);
        }
    }

    fn visit_nodes(&self, visit: &mut dyn FnMut(SnapshotNode<'_>) -> ControlFlow<()>) {
        _ = self.visit_all(visit);
    }
}

/// The paths and the data of the creates in a multi. Multis are numbered from 0.
pub(super) fn creates_of_multi(multi: usize) -> Vec<(String, &'static [u8])> {
    let mut creates = Vec::with_capacity(CREATES_PER_MULTI);
    let table = table_of(multi);
    let mut directory = table_path(table);
    for name in TABLE_DIRECTORIES {
        directory.push_str(name);
        if multi == first_multi_of(table) {
            creates.push((directory.clone(), [].as_slice()));
        }
    }
    for part in parts_of(multi) {
        let mut path = directory.clone();
        push_part_name(&mut path, part);
        creates.push((path, part_data(part)));
    }
    creates
}

/// Visits the znodes that these multis of one table have created.
fn visit_table(multis: &[usize], visit: &mut NodeVisitor<'_>) -> ControlFlow<()> {
    let (Some(&first), Some(&last)) = (multis.first(), multis.last()) else {
        return ControlFlow::Continue(());
    };
    let mut path = table_path(table_of(first));
    let [upper_directories @ .., parts_directory] = TABLE_DIRECTORIES;
    for name in upper_directories {
        path.push_str(name);
        visit(node(&path, &[], stat_of(first, 1, first)))?;
    }
    path.push_str(parts_directory);
    let parts = multis.len() * CREATES_PER_MULTI - TABLE_DIRECTORIES.len();
    visit(node(&path, &[], stat_of(first, parts, last)))?;
    let directory_bytes = path.len();
    for &multi in multis {
        let stat = stat_of(multi, 0, multi);
        for part in parts_of(multi) {
            path.truncate(directory_bytes);
            push_part_name(&mut path, part);
            visit(node(&path, part_data(part), stat))?;
        }
    }
    ControlFlow::Continue(())
}

const fn table_of(multi: usize) -> usize {
    match multi % MULTIS_PER_BLOCK {
        0 => 0,
        _ => multi / MULTIS_PER_BLOCK + 1,
    }
}

const fn first_multi_of(table: usize) -> usize {
    match table {
        0 => 0,
        _ => (table - 1) * MULTIS_PER_BLOCK + 1,
    }
}

/// The numbers of the parts that a multi creates.
fn parts_of(multi: usize) -> Range<usize> {
    let mut parts = multi * CREATES_PER_MULTI..(multi + 1) * CREATES_PER_MULTI;
    if multi == first_multi_of(table_of(multi)) {
        parts.start += TABLE_DIRECTORIES.len();
    }
    parts
}

fn table_path(table: usize) -> String {
    format!("/clickhouse/tables/{table:08x}-0000-4000-8000-000000000000")
}

fn push_part_name(path: &mut String, part: usize) {
    write!(path, "/part_{part:019}").expect("a string accepts any text");
}

fn part_data(part: usize) -> &'static [u8] {
    // The factor has no divisor in common with the number of lengths, so all are equally frequent.
    DATA.split_at(part * 37 % (DATA.len() + 1)).0
}

/// The multis are the transactions of epoch 1.
pub(super) const fn zxid_of_multi(multi: usize) -> Zxid {
    Zxid(Zxid::of_epoch(1).0 + 1 + multi as i64)
}

pub(super) const fn time_ms_of_multi(multi: usize) -> i64 {
    FIRST_TIME_MS + multi as i64
}

/// The stat of a znode from the multi `created_by`, whose newest child is from `last_child_by`.
fn stat_of(created_by: usize, children: usize, last_child_by: usize) -> StatPersisted {
    StatPersisted {
        czxid: zxid_of_multi(created_by),
        mzxid: zxid_of_multi(created_by),
        ctime: time_ms_of_multi(created_by),
        mtime: time_ms_of_multi(created_by),
        cversion: children.try_into().unwrap_or(i32::MAX),
        pzxid: zxid_of_multi(last_child_by),
        ..StatPersisted::default()
    }
}

const fn node<'a>(path: &'a str, data: &'a [u8], stat: StatPersisted) -> SnapshotNode<'a> {
    SnapshotNode {
        path,
        data: Some(data),
        acl: OPEN_ACL_ID,
        stat,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scale::directory::{apply_multi, tree_with_top};

    #[test]
    fn the_snapshot_contains_the_tree_that_the_multis_create() {
        let generated = GeneratedTree::new(3_000);
        let mut tree = tree_with_top();
        for multi in 1..30 {
            apply_multi(&mut tree, multi, creates_of_multi(multi));
        }
        assert_eq!(tree.view().node_count(), 3_000 + 6);
        assert_eq!(generated.digest().tree_digest, tree.digest());
        let view = tree.view();
        let mut created = view.nodes();
        generated.visit_nodes(&mut |node| {
            assert_eq!(Some(node), created.next_node());
            ControlFlow::Continue(())
        });
        assert_eq!(created.next_node(), None);
    }

    #[test]
    fn parts_have_paths_of_115_bytes_and_46_bytes_of_data_on_average() {
        let creates = creates_of_multi(2);
        assert!(creates.iter().all(|(path, _)| path.len() == 115));
        assert_eq!(creates[0].0.rsplit('/').next().unwrap().len(), 24);
        let data_bytes: usize = creates[..93].iter().map(|(_, data)| data.len()).sum();
        assert_eq!(data_bytes, 93 * 46);
    }
}
