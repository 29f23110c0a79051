//! Compares the public API of client and recipes with its record, so that a review sees a change.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::cargo::{cargo_command, read_output, run_command, workspace_root};

/// The name of each library, and its record.
const RECORDS: [(&str, &str); 2] = [
    ("zk_client", "zk-client/public-api.txt"),
    ("zk_recipes", "recipes/public-api.txt"),
];

/// The features that add public items.
const FEATURES: &str =
    "zk-client/blocking,zk-client/java-tls,zk-client/sasl,zk-recipes/cron,zk-recipes/tower";

/// Prints the differences and fails if there are any. With `record`, replaces the records instead.
pub(crate) fn check_api(record: bool) -> Result<()> {
    let doc_dir = build_rustdoc_json()?;
    for (library, record_path) in RECORDS {
        let json_path = doc_dir.join(format!("{library}.json"));
        let api = public_api::Builder::from_rustdoc_json(&json_path)
            .omit_blanket_impls(true)
            .omit_auto_trait_impls(true)
            .build()
            .context("cannot read rustdoc's JSON: use the rust-version of the workspace")?;
        // Only rustdoc sees the modules of the guide.
        let api: String = api
            .items()
            .map(|item| format!("{item}\n"))
            .filter(|line| !line.starts_with("pub mod zk_recipes::guide"))
            .collect();

        if record {
            fs::write(workspace_root().join(record_path), api)?;
        } else {
            let listing = json_path.with_extension("txt");
            fs::write(&listing, api)?;
            run_command(Command::new("diff").args(["-u", record_path]).arg(listing))
                .context("the public API has changed: `cargo xtask api --record` accepts it")?;
        }
    }
    Ok(())
}

/// Returns the directory with the files.
fn build_rustdoc_json() -> Result<PathBuf> {
    let rustdoc = workspace_root().join("crates/xtask/rustdoc-unstable");
    let mut doc = cargo_command(&["doc", "--quiet", "--no-deps", "-pzk-client", "-pzk-recipes"]);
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
