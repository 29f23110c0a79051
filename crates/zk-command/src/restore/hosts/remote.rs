//! The commands that a restore runs on a member. They fit the Debian package and the tarball.
#![expect(clippy::disallowed_methods, reason = "it sends a file")]

use std::fmt;
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;
use zk_proto::Zxid;
use zk_startup::backup::RestoreTicket;

use super::steps::MemberReport;

const CONFIG_FILE: &str = "/etc/zk-server/zoo.cfg";
/// A machine that dies silently fails its step within a minute. A slow step does not.
const SSH_TIME_LIMITS: [&str; 2] = ["-oConnectTimeout=30", "-oServerAliveInterval=15"];
const AS_SERVER_USER: &str = "runuser -u zk-server --";
/// Gives a command the directory and the variables that the unit gives the server.
const SCRIPT_START: &str =
    "cd /; set -a; [ ! -e /etc/default/zk-server ] || . /etc/default/zk-server";

/// A machine that `ssh` reaches.
#[derive(Debug)]
pub(super) struct RemoteHost {
    name: String,
    uses_sudo: bool,
}

impl RemoteHost {
    pub(super) fn new(name: &str, uses_sudo: bool) -> Self {
        let name = name.to_owned();
        Self { name, uses_sudo }
    }

    /// Also checks the unit. With another `zoo.cfg`, the server would start on its old data.
    pub(super) async fn send_backup(&self, backup: &Path) -> Result<MemberReport> {
        let file = File::open(backup);
        let file = file.with_context(|| format!("cannot read {}", backup.display()))?;
        let script = format!(
            "systemctl show --property ExecStart zk-server | grep -qF \" {CONFIG_FILE} \" || \
             {{ echo \"no unit zk-server starts with {CONFIG_FILE}: use --config\" >&2; \
             exit 1; }}; \
             {AS_SERVER_USER} zk restore-step receive {CONFIG_FILE}"
        );
        let answer = self.run("copy the backup to", &script, file.into()).await?;
        serde_json::from_str(&answer).with_context(|| self.describe_answer(&answer))
    }

    pub(super) async fn stop_server(&self) -> Result<()> {
        let script = "systemctl stop zk-server";
        self.run("stop", script, Stdio::null()).await.map(drop)
    }

    /// Returns the newest zxid and the longest session timeout. Fails if a server still runs.
    pub(super) async fn inspect_data(&self) -> Result<(Zxid, Option<Duration>)> {
        let script = format!("{AS_SERVER_USER} zk restore-step lock {CONFIG_FILE}");
        let answer = self.run("lock the data of", &script, Stdio::null()).await?;
        let (zxid, timeout) =
            serde_json::from_str(&answer).with_context(|| self.describe_answer(&answer))?;
        Ok((Zxid(zxid), timeout))
    }

    /// Restores the member's copy of the backup, and removes the copy. `history` has the options
    /// that choose the id and the epoch. The caller has decided about an inconsistent backup.
    pub(super) async fn write_data(&self, copy: &str, history: &str) -> Result<RestoreTicket> {
        let copy = quote_for_shell(copy);
        let script = format!(
            "{AS_SERVER_USER} zk restore {copy} --config {CONFIG_FILE} {history} --overwrite \
             --allow-inconsistent; {AS_SERVER_USER} rm {copy}"
        );
        let answer = self.run("restore", &script, Stdio::null()).await?;
        let ticket = answer.parse::<RestoreTicket>();
        ticket.with_context(|| self.describe_answer(&answer))
    }

    pub(super) async fn start_server(&self) -> Result<()> {
        let script = "systemctl start zk-server";
        self.run("start", script, Stdio::null()).await.map(drop)
    }

    /// The member queries itself with its own certificate, so the operator needs no login.
    pub(super) async fn query_role(&self) -> Result<String> {
        let script = format!("{AS_SERVER_USER} zk-server status {CONFIG_FILE}");
        let answer = self.run("confirm that clients can use", &script, Stdio::null());
        let answer = answer.await?;
        let role = answer.strip_prefix("Mode: ").map(str::to_owned);
        role.with_context(|| self.describe_answer(&answer))
    }

    /// Runs a script as root. Returns the last line of its output, because the login shell may
    /// print a greeting.
    async fn run(&self, action: &str, script: &str, input: Stdio) -> Result<String> {
        let sudo = if self.uses_sudo { "sudo -n " } else { "" };
        let script = quote_for_shell(&format!("{SCRIPT_START}; {script}"));
        let mut ssh = Command::new("ssh");
        ssh.args(SSH_TIME_LIMITS);
        ssh.args(["--", &self.name, &format!("{sudo}sh -ec {script}")]);
        let output = ssh.stdin(input).kill_on_drop(true).output().await;
        let output = output.context("cannot run ssh")?;
        ensure!(
            output.status.success(),
            "cannot {action} {self} ({}): {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        );
        let printed = String::from_utf8_lossy(&output.stdout);
        Ok(printed.lines().last().unwrap_or_default().to_owned())
    }

    fn describe_answer(&self, answer: &str) -> String {
        format!("unexpected answer of {self}, whose zk may have another version: {answer:?}")
    }
}

impl fmt::Display for RemoteHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

fn quote_for_shell(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
