//! The files of a release: a tarball, a Debian package and their checksums.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::cargo::{
    RELEASE_PACKAGES, build_programs, cargo_command, read_output, run_command, workspace_root,
};
use crate::tools::{self, CARGO_DEB, GSSAPI};

const PROGRAMS: [&str; 2] = ["zk-server", "zk"];
/// The beginnings of the names of licence files, in upper case.
const LICENCE_PREFIXES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "NOTICE", "UNLICENSE"];

/// Builds the files for this machine's architecture into `target/dist`.
pub(crate) fn build_dist() -> Result<()> {
    tools::require_tools(&[CARGO_DEB, GSSAPI])?;
    let programs = build_programs("release", &PROGRAMS)?;
    let dist = workspace_root().canonicalize()?.join("target/dist");
    if dist.exists() {
        fs::remove_dir_all(&dist)?;
    }
    let root = dist.join("root");
    collect_files(&programs, &root)?;

    let mut deb = cargo_command(&[
        "deb",
        "--package=zk-server",
        "--no-build",
        "--no-strip",
        "--quiet",
    ]);
    run_command(deb.arg("--output").arg(&dist))?;
    // Only the package has the unit in its place.
    let unit = fs::read_to_string(workspace_root().join("deploy/debian/zk-server.service"))?;
    let unit = unit.replace("/usr/bin/", "/usr/local/bin/");
    fs::create_dir_all(root.join("lib/systemd/system"))?;
    fs::write(root.join("lib/systemd/system/zk-server.service"), unit)?;
    let (version, architecture) = (env!("CARGO_PKG_VERSION"), std::env::consts::ARCH);
    let name = format!("zk-server-{version}-{architecture}-linux");
    let script = r#"cd "$0" && mv root "$1" && tar --owner=0 --group=0 -czf "$1.tar.gz" "$1" &&
        rm -r "$1" && sha256sum *.deb *.tar.gz | tee SHA256SUMS"#;
    run_command(Command::new("sh").args(["-c", script]).arg(&dist).arg(name))
}

/// Fills a folder that has the layout of `/usr/local`.
fn collect_files(programs: &Path, root: &Path) -> Result<()> {
    let (share, doc) = (root.join("share"), root.join("share/doc/zk-server"));
    for folder in [&root.join("bin"), &share.join("zk-server"), &doc] {
        fs::create_dir_all(folder)?;
    }
    for name in PROGRAMS {
        let (program, stripped) = (programs.join(name), root.join("bin").join(name));
        run_command(Command::new("strip").arg(&program).arg("-o").arg(stripped))?;
        run_command(Command::new(program).arg("manuals").arg(&share))?;
    }
    let mut copy = Command::new("cp");
    copy.args([
        "--recursive",
        "README.md",
        "CHANGELOG.md",
        "SECURITY.md",
        "LICENSE",
        "docs",
    ]);
    run_command(copy.arg(&doc))?;
    let mut copy = Command::new("cp");
    copy.args([
        "--recursive",
        "deploy/zoo.cfg",
        "deploy/prometheus",
        "deploy/grafana",
    ]);
    run_command(copy.arg(share.join("zk-server")))?;
    Ok(fs::write(
        doc.join("THIRD-PARTY-LICENSES"),
        collect_licences()?,
    )?)
}

/// The licence files of all crates that the programs contain.
fn collect_licences() -> Result<String> {
    let mut tree = cargo_command(&["tree", "--edges=normal,no-proc-macro", "--prefix=none"]);
    let tree = read_output(tree.args(RELEASE_PACKAGES))?;
    let used: BTreeSet<_> = tree.lines().map(|it| it.trim_end_matches(" (*)")).collect();
    let mut metadata = cargo_command(&["metadata", "--format-version=1", "--all-features"]);
    let metadata: Value = serde_json::from_str(&read_output(&mut metadata)?)?;
    let packages = metadata.get("packages").and_then(Value::as_array);
    let mut text = String::new();
    for package in packages.context("cargo metadata lists no packages")? {
        let field = |name| package.get(name).and_then(Value::as_str).unwrap_or("");
        // In the tree, the crates of this workspace have a path after their version.
        let title = format!("{} v{}", field("name"), field("version"));
        if used.contains(&*title) {
            let (licence, source) = (field("license"), field("repository"));
            writeln!(text, "======== {title}: {licence} ({source})\n")?;
            let folder = Path::new(field("manifest_path")).with_file_name("");
            for file in find_licence_files(&folder)? {
                writeln!(text, "{}", String::from_utf8_lossy(&fs::read(file)?))?;
            }
        }
    }
    Ok(text)
}

/// Also searches subfolders, where crates keep the sources of C libraries.
fn find_licence_files(folder: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            files.extend(find_licence_files(&entry.path())?);
        } else if LICENCE_PREFIXES.iter().any(|it| name.starts_with(it)) {
            files.insert(entry.path());
        }
    }
    Ok(files)
}
