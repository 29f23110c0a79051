//! Adds and removes members while the server of a pod runs.
#![expect(clippy::disallowed_methods, reason = "it reads the clock")]

use std::time::Duration;

use anyhow::{Result, anyhow};
use tokio::time::{Instant, sleep};
use zk_client::{Client, ClientBuilder, ErrorCode};

use super::decisions::{self, JoinObstacle};
use super::names::list_members;
use super::report::PodState;
use super::{ChartPod, RETRY_INTERVAL, ReasonLog, close_session};
use crate::credentials::read_logins;
use crate::member::read_membership;

/// How often a pod compares the members with the replicas.
const COMPARE_INTERVAL: Duration = Duration::from_secs(5);
/// The Service stops sending new clients to a pod about 1 s after the pod has begun to end. A
/// client that arrives even later only reconnects.
const SERVICE_DELAY: Duration = Duration::from_secs(3);
/// Half of the chart's `terminationGracePeriodSeconds`. A removal needs up to 15 s. After this
/// time, the pod stops as a member.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(45);
const RACE_CODES: [ErrorCode; 2] = [ErrorCode::BAD_VERSION, ErrorCode::RECONFIG_IN_PROGRESS];

impl ChartPod {
    pub(super) async fn manage(&self) -> Result<()> {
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
        // Without a secret, the server's container chooses another password at each restart.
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
        let members = list_members(&config);
        let wanted = self.read_wanted().await?;
        let joining = wanted.difference(&members).copied();
        let reports = self.request_reports(joining).await;
        if let Some(next) = decisions::plan_members(&members, &wanted, &reports) {
            let reconfig = client.reconfig().version(config.version().0);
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

    pub(super) async fn check_joined(&self) -> Result<()> {
        // Kubernetes shows this error in the events of the pod.
        decisions::check_hosts(&self.names, &self.files.read_memberships()?)
            .map_err(|reason| anyhow!(reason.explain(&self.names)))?;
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

    pub(super) async fn leave(&self) -> Result<()> {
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
}
