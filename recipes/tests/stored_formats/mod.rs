//! The znodes that each release has stored keep their meaning. `tests/golden/formats/recipes-*` has
//! them, and each test here opens one file in all its versions.

mod coordination;
mod data;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use zk_client::Client;
use zk_proto::path::parent_of;
use zk_testkit::TestServer;

use crate::common::{connect_to, or_timeout, start_with_client};

const FORMATS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/formats");

/// A line of a golden file.
#[derive(Deserialize)]
struct StoredNode {
    path: String,
    kind: String,
    version: u32,
    data: Option<String>,
    data_base64: Option<String>,
}

/// A server with the znodes of one golden file.
struct StoredTree {
    file: PathBuf,
    zk: Client,
    /// Stands for the process that has stored the ephemeral znodes.
    owner: Client,
    _server: TestServer,
}

impl StoredTree {
    async fn load(file: PathBuf) -> Self {
        let (server, zk) = start_with_client().await;
        let owner = connect_to(&server).await;
        let text = fs::read_to_string(&file).unwrap();
        let mut paths = Vec::new();
        for line in text.lines() {
            let node: StoredNode = serde_json::from_str(line).unwrap();
            let data = match node.data_base64 {
                Some(text) => BASE64_STANDARD.decode(text).unwrap(),
                None => node.data.unwrap().into_bytes(),
            };
            let create = owner.create(&node.path, &data);
            match &*node.kind {
                "ephemeral" => create.ephemeral().await.unwrap(),
                _ => create.await.unwrap(),
            };
            for _ in 0..node.version {
                owner.set(&node.path, &data).await.unwrap();
            }
            paths.push(node.path);
        }
        skip_used_sequence_numbers(&owner, &paths).await;
        Self {
            file,
            zk,
            owner,
            _server: server,
        }
    }

    async fn end_session_of_owner(&self) {
        assert!(self.owner.close(Duration::MAX).await.session_closed);
    }
}

/// Lets each directory continue after the highest sequence number of its children.
async fn skip_used_sequence_numbers(zk: &Client, paths: &[String]) {
    let mut numbers = BTreeMap::<_, Vec<usize>>::new();
    for path in paths {
        let suffix = path.rsplit_once("-00000000");
        if let Some(number) = suffix.and_then(|(_, number)| number.parse().ok()) {
            numbers.entry(parent_of(path)).or_default().push(number);
        }
    }
    for (directory, numbers) in numbers {
        for _ in numbers.len()..=*numbers.iter().max().unwrap() {
            let path = format!("{directory}/deleted");
            zk.txn().create(&path, "").delete(&path).await.unwrap();
        }
    }
}

fn list_directory(path: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap().path())
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap().to_str().unwrap().to_owned()
}

/// The files of all versions.
fn list_golden_files() -> impl Iterator<Item = PathBuf> {
    let formats = list_directory(Path::new(FORMATS));
    let versions = formats.filter(|path| name_of(path).starts_with("recipes-"));
    versions.flat_map(|version| list_directory(&version))
}

/// Runs `check` for each version of the file with this name.
async fn check_each_version(name: &str, check: impl AsyncFn(&StoredTree)) {
    let files = Vec::from_iter(list_golden_files().filter(|file| name_of(file) == name));
    assert!(!files.is_empty(), "there is no {name}");
    for file in files {
        let tree = StoredTree::load(file).await;
        #[expect(clippy::print_stdout, reason = "a failure must name the version")]
        {
            println!("checking {}", tree.file.display());
        }
        or_timeout(check(&tree)).await;
    }
}

#[test]
fn each_golden_file_has_a_test() {
    let tests = [
        include_str!("coordination.rs"),
        include_str!("data.rs"),
        include_str!("work.rs"),
    ];
    for name in BTreeSet::from_iter(list_golden_files().map(|file| name_of(&file))) {
        let quoted = format!("{name:?}");
        assert!(tests.iter().any(|test| test.contains(&quoted)), "{name}");
    }
}
