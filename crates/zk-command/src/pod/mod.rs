//! `zk pod`: the processes in the pods of the Helm chart. They keep the membership equal to the
//! replicas of the StatefulSets (ADR 23).
//!
//! [`start`] and [`changes`] gather facts with [`files`] and [`network`], and act. Only
//! [`decisions`] decides.

mod changes;
mod decisions;
mod files;
mod names;
mod network;
mod report;
mod start;

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use rustix::process::Signal;
use zk_client::Client;

use crate::error::{CliError, print_notice};
use crate::options::GlobalOptions;
use crate::signals::SignalListener;
use files::PodFiles;
use names::{ChartNames, PodId, PodIds};

/// The time limit for a request to another pod or to the Kubernetes API.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// This also limits the wait for a session and for each reply. Both can need the disks of a quorum.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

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

/// The pod in which this binary runs.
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
            timeout: SESSION_TIMEOUT,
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
    let mut terminate = SignalListener::new(Signal::TERM)?;
    tokio::select! {
        result = work => Ok(result?),
        () = terminate.recv() => match args.verb {
            PodVerb::Serve | PodVerb::Manage => Ok(()),
            PodVerb::Joined | PodVerb::Leave | PodVerb::Restore => Err(CliError::Interrupted),
        },
    }
}

impl ChartPod {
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

async fn close_session(client: Client) {
    // Without a connection, the session expires.
    let _expires = client.close(REQUEST_TIMEOUT).await;
}
