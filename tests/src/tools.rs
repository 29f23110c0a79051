//! Where the tests find the binaries that they start.

use std::env;
use std::path::PathBuf;

/// The Java class path with Debian's jars of Apache ZooKeeper and Curator.
pub const APACHE_CLASS_PATH: &str = "/usr/share/java/*";

/// The directory in `ZK_TESTS_JARS`, whose jars replace Debian's for Apache's server and in
/// benchmarks.
#[must_use]
pub fn other_jars_directory() -> Option<String> {
    env::var("ZK_TESTS_JARS").ok()
}

/// The path of `zk-server` or `zk`, built from the current source.
///
/// Cargo does not build the binaries of other packages for a test, so those in `target` may be
/// old. `cargo xtask` builds them and names their directory in `ZK_TESTS_BINARIES`.
///
/// # Panics
/// If `cargo xtask` has not started this process.
#[must_use]
pub fn binary_path(name: &str) -> PathBuf {
    let Some(directory) = env::var_os("ZK_TESTS_BINARIES") else {
        panic!("{name} must be built first: run this through `cargo xtask`, see its --help")
    };
    PathBuf::from(directory).join(name)
}

/// The Python that has kazoo and selenium: `ZK_TESTS_PYTHON`, or else `python3`.
#[must_use]
pub fn python_interpreter() -> PathBuf {
    env::var_os("ZK_TESTS_PYTHON").map_or_else(|| "python3".into(), PathBuf::from)
}
