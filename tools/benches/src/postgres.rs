//! Runs Debian's PostgreSQL with its default settings, which sync each commit to disk.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::{BenchOptions, read_output};

/// Debian installs each major version into a directory of its own below this one.
const VERSIONS_DIRECTORY: &str = "/usr/lib/postgresql";
/// PostgreSQL refuses to run as root. The capability lets its user reach a directory below `/root`.
const SETPRIV_OPTIONS: &str = "--reuid=postgres --regid=postgres --clear-groups \
                               --inh-caps=+dac_read_search --ambient-caps=+dac_read_search";

/// A server without a replica. Dropping this stops it and deletes its data.
pub(crate) struct PostgresServer {
    directory: TempDir,
    port: u16,
}

impl PostgresServer {
    /// Starts a server with an empty database, on the disk of the other servers.
    pub(crate) fn start(options: &BenchOptions) -> Result<Self> {
        let directory = TempDir::new_in(fs::canonicalize(&options.data_directory)?)?;
        read_output(Command::new("chown").arg("postgres").arg(directory.path()))?;
        let free_address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let port = free_address.port();
        let server = Self { directory, port };
        server.run_tool("initdb", &["--auth=trust", "--no-locale", "-E", "UTF8"])?;
        let settings = format!("-h 127.0.0.1 -p {port} -c unix_socket_directories=");
        server.run_tool("pg_ctl", &["--log=log", "-o", &settings, "start"])?;
        Ok(server)
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }

    fn run_tool(&self, name: &str, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new("setpriv");
        command.args(SETPRIV_OPTIONS.split(' '));
        command.arg(find_tool(name)?).args(arguments);
        command.current_dir(&self.directory);
        command.env("PGDATA", self.directory.path().join("data"));
        read_output(&mut command).map(drop)
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        if let Err(error) = self.run_tool("pg_ctl", &["--mode=immediate", "stop"]) {
            eprintln!("cannot stop PostgreSQL: {error}");
        }
    }
}

pub(crate) fn read_version() -> Result<String> {
    let output = read_output(Command::new(find_tool("postgres")?).arg("--version"))?;
    let version = output.split_whitespace().nth(2);
    Ok(version.context("PostgreSQL prints no version")?.to_owned())
}

/// The path of a binary of the newest version.
fn find_tool(name: &str) -> Result<PathBuf> {
    let versions = fs::read_dir(VERSIONS_DIRECTORY).into_iter().flatten();
    let tools = versions
        .flatten()
        .map(|version| version.path().join("bin").join(name));
    let newest = tools.filter(|tool| tool.exists()).max();
    newest.context("PostgreSQL is missing: run `apt install postgresql`")
}
