//! Gives a pod its first members, and runs its server.
#![expect(
    clippy::disallowed_methods,
    reason = "it reads the environment and the clock, and writes files"
)]

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use tokio::time::{Instant, sleep};
use zk_client::{ClientBuilder, ClientConfig};
use zk_startup::backup::default_start_delay;
use zk_startup::config::DigestAlgorithm;
use zk_storage::StorageConfig;

use super::decisions::{self, StartFacts, StartStep, VolumeContent, WaitReason};
use super::names::{PodId, PodIds, list_members};
use super::{ChartPod, RETRY_INTERVAL, ReasonLog, close_session};
use crate::error::print_notice;
use crate::local_server::load_config;
use crate::member::read_membership;
use crate::restore::restore_first_member;

/// How long a restore waits for the other pods.
const RESTORE_WAIT_MAX: Duration = Duration::from_secs(120);
/// The time for old sessions to end, if the chart has no `maxSessionTimeout`.
const DEFAULT_SESSION_TIMEOUT_MS: u64 = 60_000;

impl ChartPod {
    pub(super) async fn serve(&self) -> Result<()> {
        let login = choose_super_login(env::var("SUPER_PASSWORD").ok().as_deref());
        write_login(self.login_path()?, &login)?;
        let mut log = ReasonLog::new(&self.options, "the server does not start yet");
        // A member restarts without the Kubernetes API.
        while self.files.inspect_volumes()? != VolumeContent::Member {
            if let Err(reason) = self.find_members().await {
                log.print(&reason);
                sleep(RETRY_INTERVAL).await;
            }
        }
        while let Err(mismatch) =
            decisions::check_hosts(&self.names, &self.files.read_memberships()?)
        {
            if let Err(reason) = self.change_lone_host(&mismatch).await {
                log.print(&reason);
            }
            sleep(RETRY_INTERVAL).await;
        }
        self.files.prepare_start(self.id)?;
        let flags = env::var("SERVER_JVMFLAGS").unwrap_or_default();
        let path = self.files.config_path();
        let algorithm = load_config(&path)?.core.auth.digest_algorithm;
        let error = build_server_command(path, &flags, &login, algorithm).exec();
        Err(error).context("cannot run zk-server")
    }

    async fn find_members(&self) -> Result<()> {
        let (members, what, begins_history) = match self.decide(decisions::decide_start).await? {
            StartStep::Run | StartStep::ReadPvcs => return Ok(()),
            StartStep::Wait(reason) => bail!(reason.explain(&self.names)),
            StartStep::Begin => ([self.id].into(), "beginning a new ensemble", true),
            StartStep::TakeOver(members) => (members, "taking over the data", false),
            StartStep::Join(serving) => {
                let mut members = self.fetch_members(&serving).await?;
                members.insert(self.id);
                (members, "joining the ensemble", false)
            }
        };
        self.print_members(what, &members);
        let lines = self.names.server_lines(&members);
        self.files.write_members(&lines, begins_history)
    }

    /// Stores the chart's host if this pod is the only member. This precedes the server's start,
    /// because other pods join as soon as the server serves.
    async fn change_lone_host(&self, mismatch: &WaitReason) -> Result<()> {
        let mut memberships = self.files.read_memberships()?;
        memberships.extend(self.files.read_proposed_membership()?);
        let is_lone = decisions::is_lone_member(self.id, &memberships);
        ensure!(is_lone, mismatch.explain(&self.names));
        let host = self.names.host(self.id);
        if let StartStep::Wait(reason) = self.decide(decisions::decide_host_change).await? {
            let reason = reason.explain(&self.names);
            bail!("the volume is that of a single server with another host than {host}: {reason}");
        }
        let lines = self.names.server_lines(&[self.id].into());
        self.files.replace_server_lines(&lines.concat())?;
        print_notice(
            self.options.json,
            format_args!("changed the host of the only member to {host}"),
        );
        Ok(())
    }

    async fn decide(&self, rule: fn(&StartFacts) -> StartStep) -> Result<StartStep> {
        let wanted = self.read_wanted().await?;
        ensure!(wanted.contains(&self.id), "the replicas exclude this pod");
        let others = wanted.into_iter().filter(|id| *id != self.id);
        let mut facts = StartFacts {
            own_id: self.id,
            reports: self.request_reports(others).await,
            volumes: self.files.inspect_volumes()?,
            awaits_restore: self.files.awaits_restore()?,
            earlier_servers: self.files.read_earlier_servers()?,
            pvcs: None,
        };
        if rule(&facts) == StartStep::ReadPvcs {
            facts.pvcs = Some(self.find_pvcs(facts.podless_ids()).await?);
        }
        Ok(rule(&facts))
    }

    async fn fetch_members(&self, serving: &PodIds) -> Result<PodIds> {
        let builder = ClientBuilder::from_config(self.configure_peer_client(serving)?);
        let client = builder.connect().await;
        let client = client.context("cannot connect to a server that serves")?;
        let config = read_membership(&client).await;
        close_session(client).await;
        let config = config?;
        decisions::check_ensemble_hosts(&self.names, &config)
            .map_err(|reason| anyhow!(reason.explain(&self.names)))?;
        let members = list_members(&config);
        ensure!(!members.is_empty(), "the other server has no members");
        Ok(members)
    }

    /// This client lacks the super user's password, because a name may lead to an attacker.
    fn configure_peer_client(&self, ids: &PodIds) -> Result<ClientConfig> {
        let plain_address = self.files.read_chart_setting("clientPortAddress")?;
        let mut config = self.options.client_config()?;
        // Servers that have not restarted yet may lack an optional port for TLS.
        let port = if plain_address.as_deref() == Some("127.0.0.1") {
            2281
        } else {
            config.java_tls = None;
            2181
        };
        let format_server = |id: &PodId| format!("{}:{port}", self.names.host(*id));
        let servers: Vec<_> = ids.iter().map(format_server).collect();
        config.servers = servers.join(",");
        Ok(config)
    }

    pub(super) async fn restore(&self) -> Result<()> {
        let _lock = self.files.lock_restore()?;
        let deadline = Instant::now() + RESTORE_WAIT_MAX;
        let mut log = ReasonLog::new(&self.options, "the restore does not begin yet");
        while let StartStep::Wait(reason) = self.decide(decisions::decide_restore).await? {
            let error = anyhow!(reason.explain(&self.names));
            if reason == WaitReason::NoRestore || Instant::now() >= deadline {
                return Err(error);
            }
            log.print(&error);
            sleep(RETRY_INTERVAL).await;
        }
        let backup = self.files.backup_path();
        io::copy(&mut io::stdin(), &mut fs::File::create(&backup)?)?;
        let timeout_ms = self.files.read_chart_setting("maxSessionTimeout")?;
        let timeout_ms = timeout_ms.and_then(|text| text.parse().ok());
        let timeout_max = Duration::from_millis(timeout_ms.unwrap_or(DEFAULT_SESSION_TIMEOUT_MS));
        let wait = default_start_delay(&self.files.data_dir, &self.files.log_dir, timeout_max);
        let storage = StorageConfig {
            data_log_dir: self.files.log_dir.clone(),
            ..StorageConfig::new(&self.files.data_dir)
        };
        restore_first_member(&self.options, &backup, storage)?;

        let reason = "clients of the old ensemble may still rely on their locks";
        print_notice(
            self.options.json,
            format_args!("restored the backup; waiting {wait:?}, because {reason}"),
        );
        sleep(wait).await;
        let lines = self.names.server_lines(&[self.id].into());
        self.files.write_members(&lines, false)?;
        Ok(fs::remove_file(backup)?)
    }
}

/// Only the first line of the secret counts. Without a secret, only this pod knows the password.
fn choose_super_login(secret: Option<&str>) -> String {
    match secret.and_then(|secret| secret.split(['\r', '\n']).next()) {
        None | Some("") => format!("super:{:032x}", rand::random::<u128>()),
        Some(password) => format!("super:{password}"),
    }
}

/// Only the owner can read the file.
fn write_login(path: &Path, login: &str) -> Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    writeln!(file, "digest:{login}")?;
    file.persist(path)?;
    Ok(())
}

/// Every user of the node can read the arguments of a process, so the hash is in a variable.
fn build_server_command(
    config: PathBuf,
    flags: &str,
    login: &str,
    algorithm: DigestAlgorithm,
) -> Command {
    let digest = algorithm.identity(login.as_bytes());
    let flags = format!("{flags} -Dzookeeper.DigestAuthenticationProvider.superDigest={digest}");
    let mut command = Command::new("zk-server");
    command.arg("start-foreground").arg(config);
    command.env("SERVER_JVMFLAGS", flags);
    command
}

#[cfg(test)]
mod tests;
