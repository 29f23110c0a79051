//! Compares the API of the crates for applications with its record, so that a review sees a change.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use public_api::{PublicApi, PublicItem};
use serde_json::Value;

use crate::cargo::{cargo_command, read_output, run_command, workspace_root};

/// The name of each package with a stable API, and its record.
const RECORDS: [(&str, &str); 3] = [
    ("zk-client", "zk-client/public-api.txt"),
    ("zk-recipes", "recipes/public-api.txt"),
    ("zk-testkit", "crates/zk-testkit/public-api.txt"),
];

/// Internal packages. Only the types that a package with a record re-exports are stable.
const INTERNAL_PACKAGES: [&str; 3] = ["zk-proto", "zk-sasl", "zk-tls"];

/// The features that add public items.
const FEATURES: &str = "zk-client/blocking,zk-client/java-tls,zk-client/sasl,zk-recipes/cron,\
                        zk-recipes/tonic,zk-testkit/container,zk-testkit/tls";

/// Prints the differences and fails if there are any. With `record`, replaces the records instead.
pub(crate) fn check_api(record: bool) -> Result<()> {
    let doc_dir = build_rustdoc_json()?;
    let mut internal_apis = Vec::new();
    for package in INTERNAL_PACKAGES {
        internal_apis.push(read_api(&doc_dir, package)?);
    }

    for (package, record_path) in RECORDS {
        let listing = list_api(&read_api(&doc_dir, package)?, &internal_apis);
        if record {
            fs::write(workspace_root().join(record_path), listing)?;
        } else {
            let listing_path = doc_dir.join(format!("{package}.txt"));
            fs::write(&listing_path, listing)?;
            run_command(
                Command::new("diff")
                    .args(["-u", record_path])
                    .arg(listing_path),
            )
            .context("the public API has changed: `cargo xtask api --record` accepts it")?;
        }
    }
    Ok(())
}

fn read_api(doc_dir: &Path, package: &str) -> Result<PublicApi> {
    let library = package.replace('-', "_");
    public_api::Builder::from_rustdoc_json(doc_dir.join(format!("{library}.json")))
        .omit_blanket_impls(true)
        .omit_auto_trait_impls(true)
        .build()
        .context("cannot read rustdoc's JSON: use the rust-version of the workspace")
}

/// Returns a line for each item of `api`, and then the internal types that it re-exports.
fn list_api(api: &PublicApi, internal_apis: &[PublicApi]) -> String {
    let mut lines: Vec<String> = api.items().map(PublicItem::to_string).collect();
    // Only rustdoc sees the modules of the guide.
    lines.retain(|line| !line.starts_with("pub mod zk_recipes::guide"));

    let reexports = lines.iter().filter(|line| line.starts_with("pub use "));
    let names: Vec<String> = reexports
        .map(|line| last_segment(line).to_owned())
        .collect();
    for name in names {
        for internal_api in internal_apis {
            lines.extend(list_type(internal_api, &name));
        }
    }
    lines.join("\n") + "\n"
}

/// Returns the lines of a struct or an enum: the type, its fields, variants and implementations.
/// A type with several paths is listed for each of them.
fn list_type(api: &PublicApi, name: &str) -> Vec<String> {
    let mut member_ids = Vec::new();
    let mut lines = Vec::new();
    // The items are sorted so that each one follows its parent.
    for item in api.items() {
        let line = item.to_string();
        let is_member = item.parent_id().is_some_and(|id| member_ids.contains(&id));
        if is_member || declared_type(&line) == Some(name) {
            member_ids.push(item.id());
            lines.push(line);
        }
    }
    lines
}

/// Returns `Zxid` for `pub struct zk_proto::Zxid(pub i64)`.
fn declared_type(line: &str) -> Option<&str> {
    let struct_parts = line.split_once("pub struct ");
    let (_attributes, declaration) = struct_parts.or_else(|| line.split_once("pub enum "))?;
    declaration.split(['(', '<']).next().map(last_segment)
}

fn last_segment(path: &str) -> &str {
    path.rsplit("::").next().unwrap_or(path)
}

/// Returns the directory with the files.
fn build_rustdoc_json() -> Result<PathBuf> {
    let rustdoc = workspace_root().join("crates/xtask/rustdoc-unstable");
    let mut doc = cargo_command(&["doc", "--quiet", "--no-deps", "--lib"]);
    let packages = RECORDS.map(|(package, _)| package);
    for package in packages.into_iter().chain(INTERNAL_PACKAGES) {
        doc.args(["--package", package]);
    }
    doc.args(["--features", FEATURES]);
    doc.env("RUSTDOC", rustdoc);
    doc.env("RUSTDOCFLAGS", "-Zunstable-options --output-format=json");
    run_command(&mut doc)?;

    let mut command = cargo_command(&["metadata", "--no-deps", "--format-version=1"]);
    let metadata: Value = serde_json::from_str(&read_output(&mut command)?)?;
    let target = metadata.get("target_directory").and_then(Value::as_str);
    let target = target.context("cargo metadata reported no target directory")?;
    Ok(PathBuf::from(target).join("doc"))
}
