//! Java programs.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// Options for programs that run for a few seconds, many of them at the same time.
pub(crate) const QUICK_START_OPTIONS: [&str; 4] = [
    "-Xmx1g",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Xshare:auto",
];

/// A Java command with a class path, and with options for a quick start. The caller adds more
/// options, the main class and its arguments.
#[must_use]
pub fn java_command(class_path: &str) -> Command {
    let mut command = Command::new("java");
    command.args(QUICK_START_OPTIONS).args(["-cp", class_path]);
    command
}

/// Compiles a Java source file. Returns the directory that contains its classes.
///
/// # Panics
/// If the source does not compile.
#[must_use]
pub fn compile_java(source: &Path, class_path: &str) -> TempDir {
    let classes = tempfile::tempdir().expect("a temporary directory");
    let mut javac = Command::new("javac");
    javac.args(["-cp", class_path, "-d"]).arg(classes.path());
    let output = javac.arg(source).output().expect("javac starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    classes
}
