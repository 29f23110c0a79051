//! `zk pod`: the programs in the pods of the Helm chart. They keep the membership equal to the
//! replicas of the StatefulSets (ADR 23).
//!
//! This module gathers facts with [`files`] and [`network`], and acts. Only [`decisions`] decides.
#![expect(
    clippy::disallowed_methods,
    reason = "it reads the environment and the clock, and writes files"
)]

mod decisions;
mod files;
mod names;
mod network;
mod report;

use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};
use zk_client::{Client, ClientBuilder, ClientConfig, ErrorCode};
use zk_startup::config::DigestAlgorithm;

use crate::args::GlobalOptions;
use crate::credentials::read_logins;
use crate::error::{CliError, print_notice};
use crate::member::read_membership;
use decisions::{JoinObstacle, StartFacts, StartStep, VolumeContent, WaitReason};
use files::PodFiles;
use names::{ChartNames, PodId, PodIds, list_members};
use report::PodState;

/// The time limit for a request to another pod, a server or the Kubernetes API.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often a pod compares the members with the replicas.
const COMPARE_INTERVAL: Duration = Duration::from_secs(5);
/// The Service stops sending new clients to a pod a moment after the pod has begun to end.
const SERVICE_DELAY: Duration = Duration::from_secs(3);
/// Half of the chart's `terminationGracePeriodSeconds`.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(45);
/// How long a restore waits for the other pods.
const RESTORE_WAIT_MAX: Duration = Duration::from_secs(120);
/// The time for old sessions to end, if the chart has no `maxSessionTimeout`.
const DEFAULT_SESSION_TIMEOUT_MS: u64 = 60_000;
const RACE_CODES: [ErrorCode; 2] = [ErrorCode::BAD_VERSION, ErrorCode::RECONFIG_IN_PROGRESS];

/// The chart sets the variables of these options.
#[derive(Debug, Args)]
pub(crate) struct PodArgs {
    #[command(subcommand)]
    verb: PodVerb,
    /// The name of this pod
    #[arg(long, env = "POD_NAME")]
    pod_name: String,
    /// The addresses of this pod
    #[arg(long, env = "POD_IPS", value_delimiter = ',', required = true)]
    pod_ips: Vec<IpAddr>,
    /// The namespace of this pod
    #[arg(long, env = "NAMESPACE")]
    namespace: String,
    #[command(flatten)]
    names: ChartNames,
    #[command(flatten)]
    files: PodFiles,
}

#[derive(Debug, Clone, Copy, Subcommand)]
enum PodVerb {
    /// Wait until this pod has a membership, and run the server
    Serve,
    /// Answer the other pods, and add and remove members
    Manage,
    /// Succeed if the other voters can rely on this server
    Joined,
    /// Remove this server from the ensemble, if its pod will not return
    Leave,
    /// Begin the ensemble with the backup on standard input
    Restore,
}

/// The pod in which this program runs.
#[derive(Debug)]
struct ChartPod {
    id: PodId,
    addresses: Vec<IpAddr>,
    namespace: String,
    names: ChartNames,
    files: PodFiles,
    options: GlobalOptions,
}

pub(crate) async fn run(options: &GlobalOptions, args: PodArgs) -> Result<(), CliError> {
    let pod = ChartPod {
        id: args.names.find_id(&args.pod_name)?,
        addresses: args.pod_ips,
        namespace: args.namespace,
        names: args.names,
        files: args.files,
        options: GlobalOptions {
            timeout: REQUEST_TIMEOUT,
            ..options.clone()
        },
    };
    let work = async {
        match args.verb {
            PodVerb::Serve => pod.serve().await,
            PodVerb::Manage => pod.manage().await,
            PodVerb::Joined => pod.check_joined().await,
            PodVerb::Leave => pod.leave().await,
            PodVerb::Restore => pod.restore().await,
        }
    };
    // The first process of a container ignores a signal that has no handler.
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        result = work => Ok(result?),
        _ = terminate.recv() => match args.verb {
            PodVerb::Serve | PodVerb::Manage => Ok(()),
            PodVerb::Joined | PodVerb::Leave | PodVerb::Restore => Err(CliError::Interrupted),
        },
    }
}

// The start.
impl ChartPod {
    async fn serve(&self) -> Result<()> {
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
        self.files.prepare_start(self.id)?;
        let flags = env::var("SERVER_JVMFLAGS").unwrap_or_default();
        let error = build_server_command(self.files.config_path(), &flags, &login).exec();
        Err(error).context("cannot run zk-server")
    }

    async fn find_members(&self) -> Result<()> {
        let (members, what, begins_history) = match self.decide(decisions::decide_start).await? {
            StartStep::Run | StartStep::ReadClaims => return Ok(()),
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
            claims: None,
        };
        if rule(&facts) == StartStep::ReadClaims {
            facts.claims = Some(self.find_claims(facts.podless_ids()).await?);
        }
        Ok(rule(&facts))
    }

    async fn fetch_members(&self, serving: &PodIds) -> Result<PodIds> {
        let builder = ClientBuilder::from_config(self.configure_peer_client(serving)?);
        let client = builder.connect().await;
        let client = client.context("cannot connect to a server that serves")?;
        let config = read_membership(&client).await;
        close_session(client).await;
        let members = list_members(&config?);
        ensure!(!members.is_empty(), "the other server has no members");
        Ok(members)
    }

    /// This client lacks the super user's password, because a name may lead to a stranger.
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

    async fn restore(&self) -> Result<()> {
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
        let mut restore = Command::new(env::current_exe()?);
        restore.arg("restore").arg(&backup).arg("--overwrite");
        restore.arg("--data-dir").arg(&self.files.data_dir);
        restore.arg("--data-log-dir").arg(&self.files.log_dir);
        // Its advice about the other members does not apply, because they copy the data.
        let output = restore.output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}", errors.trim());

        let timeout_ms = self.files.read_chart_setting("maxSessionTimeout")?;
        let timeout_ms = timeout_ms.and_then(|text| text.parse().ok());
        let what = "restored the backup; waiting for maxSessionTimeout, because clients of the \
                    old ensemble may still rely on their locks";
        print_notice(self.options.json, format_args!("{what}"));
        let timeout_ms = timeout_ms.unwrap_or(DEFAULT_SESSION_TIMEOUT_MS);
        sleep(Duration::from_millis(timeout_ms)).await;
        let lines = self.names.server_lines(&[self.id].into());
        self.files.write_members(&lines, false)?;
        Ok(fs::remove_file(backup)?)
    }
}

// Changes of the membership.
impl ChartPod {
    async fn manage(&self) -> Result<()> {
        let follow_replicas = async {
            let mut log = ReasonLog::new(&self.options, "cannot update the members");
            loop {
                let result = self.compare_members().await;
                match &result {
                    Ok(_) => log.last_reason.clear(),
                    Err(error) => log.print(error),
                }
                sleep(result.unwrap_or(RETRY_INTERVAL)).await;
            }
        };
        tokio::select! {
            result = self.answer_reports() => result,
            never = follow_replicas => never,
        }
    }

    /// Returns the time until the next comparison.
    async fn compare_members(&self) -> Result<Duration> {
        let wanted = self.read_wanted().await?;
        if wanted.is_empty() || wanted == self.files.read_members()? {
            return Ok(COMPARE_INTERVAL);
        }
        if self.read_state().await == PodState::Serving {
            self.reconcile().await?;
        }
        Ok(RETRY_INTERVAL)
    }

    async fn reconcile(&self) -> Result<()> {
        let mut config = self.options.client_config()?;
        config.java_tls = None;
        let mut builder = ClientBuilder::from_config(config).servers("127.0.0.1:2181");
        // A restart of the server's container changes a random password.
        for (scheme, auth) in read_logins(Some(self.login_path()?))? {
            builder = builder.auth(scheme, auth);
        }
        let client = builder.connect().await?;
        let result = self.send_reconfig(&client).await;
        close_session(client).await;
        result
    }

    /// All pods run this. So the change requires the version of the membership, which is read
    /// before the replicas: an outdated change fails.
    async fn send_reconfig(&self, client: &Client) -> Result<()> {
        let config = read_membership(client).await?;
        let (members, wanted) = (list_members(&config), self.read_wanted().await?);
        let joining = wanted.difference(&members).copied();
        let reports = self.request_reports(joining).await;
        if let Some(next) = decisions::plan_members(&members, &wanted, &reports) {
            let reconfig = client.reconfig().from_config(config.version().0);
            let lines = self.names.server_lines(&next);
            match reconfig.members(lines.join(",")).await {
                Ok(_) => self.print_members("changed the ensemble", &next),
                // Another pod was faster.
                Err(error) if RACE_CODES.contains(&error.kind().code()) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn check_joined(&self) -> Result<()> {
        let members = self.files.read_members()?;
        let voters = members.iter().copied().filter(|id| id.is_voter());
        let reports = self.request_reports(voters).await;
        decisions::check_joined(self.id, &members, &reports).map_err(|obstacle| match obstacle {
            JoinObstacle::NoMember => anyhow!("the ensemble has not added this server yet"),
            JoinObstacle::Unresolved(id) => {
                let voter = self.names.pod(id);
                anyhow!("{voter} does not find this pod by its name yet")
            }
        })
    }

    async fn leave(&self) -> Result<()> {
        let deadline = Instant::now() + LEAVE_TIME_MAX;
        sleep(SERVICE_DELAY).await;
        let mut wanted = self.read_wanted().await?;
        while decisions::must_leave(self.id, &self.files.read_members()?, &wanted) {
            let result = self.reconcile().await;
            if Instant::now() >= deadline {
                return result.and(Err(anyhow!("the ensemble has not removed this server")));
            }
            sleep(RETRY_INTERVAL).await;
            wanted = self.read_wanted().await.unwrap_or(wanted);
        }
        Ok(())
    }

    /// `zk` reads this file in every container of the pod, so it is the super user there.
    fn login_path(&self) -> Result<&Path> {
        let path = self.options.auth_file.as_deref();
        path.context("ZK_AUTH_FILE must name a file that the containers of the pod share")
    }

    fn print_members(&self, what: &str, members: &PodIds) {
        let pods: Vec<_> = members.iter().map(|id| self.names.pod(*id)).collect();
        let pods = pods.join(", ");
        print_notice(self.options.json, format_args!("{what}: {pods}"));
    }
}

/// Prints a reason only when it differs from the last one.
struct ReasonLog {
    is_json: bool,
    what: &'static str,
    last_reason: String,
}

impl ReasonLog {
    const fn new(options: &GlobalOptions, what: &'static str) -> Self {
        Self {
            is_json: options.json,
            what,
            last_reason: String::new(),
        }
    }

    fn print(&mut self, reason: &anyhow::Error) {
        let reason = format!("{reason:#}");
        if reason != self.last_reason {
            print_notice(self.is_json, format_args!("{}: {reason}", self.what));
            self.last_reason = reason;
        }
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
fn build_server_command(config: PathBuf, flags: &str, login: &str) -> Command {
    let digest = DigestAlgorithm::Sha1.identity(login.as_bytes());
    let flags = format!("{flags} -Dzookeeper.DigestAuthenticationProvider.superDigest={digest}");
    let mut command = Command::new("zk-server");
    command.arg("start-foreground").arg(config);
    command.env("SERVER_JVMFLAGS", flags);
    command
}

async fn close_session(client: Client) {
    // Without a connection, the session expires.
    let _expires = client.close(REQUEST_TIMEOUT).await;
}

#[cfg(test)]
mod tests;
