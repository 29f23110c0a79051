//! The verbs that change a configuration, and their wait for the instances.

use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use serde_json::json;
use zk_client::{ErrorKind, Handle, Raw};
use zk_recipes::config::{ConfigStoreOptions, RevisionId, RolloutError};
use zk_recipes::{ConfigStore, Error};

use super::args::{CanaryArgs, ChangeArgs, WaitArg};
use super::author::current_author;
use super::output::RolloutOutput;
use super::{RawStore, check_exists};
use crate::error::{CliError, Result, print_notice};
use crate::output::Printer;
use crate::shell::words::as_argument;

const EMPTY_AGAIN_MESSAGE: &str = "the path has no value again; unless it is an override, the \
                                   instances that have applied the value keep it";

/// One change of a configuration.
pub(super) struct ConfigChange {
    out: Printer,
    path: String,
    store: RawStore,
    timeout: Option<Duration>,
    reverts_failure: bool,
}

impl ConfigChange {
    pub(super) fn new(zk: &Handle, out: Printer, path: String, args: ChangeArgs) -> Self {
        let mut options = ConfigStoreOptions::default().author(current_author());
        if let Some(message) = args.message {
            options = options.message(message);
        }
        if let Some(min_ready) = args.min_ready {
            options = options.min_ready(min_ready);
        }
        Self {
            out,
            store: ConfigStore::with_options(zk, &*path, options.codec(Raw)),
            path,
            timeout: args.wait.wait,
            reverts_failure: args.rollback,
        }
    }

    pub(super) async fn publish(&self, value: &Bytes, revision: Option<RevisionId>) -> Result {
        if self.timeout.is_some() {
            self.store.create_path_for_reports().await?;
        }
        match revision {
            Some(revision) => self.store.publish_if(value, revision).await?,
            None => self.store.publish(value).await?,
        }
        self.finish("published", None).await
    }

    pub(super) async fn stage(&self, value: &Bytes, canaries: CanaryArgs) -> Result {
        match (canaries.share, canaries.count) {
            (Some(share), _) => self.store.stage(value, share).await?,
            (None, Some(count)) => self.store.stage_for_count(value, count).await?,
            (None, None) => {
                self.store
                    .stage_for_instances(value, canaries.instance)
                    .await?
            }
        }
        self.finish("staged", None).await
    }

    pub(super) async fn promote(&self, is_forced: bool) -> Result {
        let promoted = match is_forced {
            true => self.store.force_promote().await,
            false => self.store.promote().await,
        };
        if let Err(Error::Rollout(error)) = promoted {
            let path = as_argument(&self.path);
            let remedy = format!("run zk config withdraw {path}, or promote it with --force");
            return Err(anyhow!("the value stays staged, because {error}; {remedy}").into());
        }
        explain_missing_node(promoted, || format!("no value is staged at {}", self.path))?;
        self.finish("published", None).await
    }

    pub(super) async fn withdraw(zk: &Handle, out: Printer, path: String, wait: WaitArg) -> Result {
        check_exists(zk, &path).await?;
        let args = ChangeArgs {
            wait,
            ..ChangeArgs::default()
        };
        let change = Self::new(zk, out, path, args);
        change.store.withdraw().await?;
        change.finish("withdrawn", None).await
    }

    pub(super) async fn rollback(&self, number: i32) -> Result {
        let missing = || format!("the history of {} has no revision {number}", self.path);
        explain_missing_node(self.store.rollback(number).await, missing)?;
        self.finish("published", Some(number)).await
    }

    /// Waits for the instances if the user wants that, and prints the result of a write. `state` is
    /// what the value is now, and `number` is the revision of a rollback.
    async fn finish(&self, state: &str, number: Option<i32>) -> Result {
        let Some(timeout) = self.timeout else {
            return Ok(self.out.print_if_json(match number {
                Some(number) => json!({ "config": self.path, "number": number }),
                None => json!({ "config": self.path }),
            })?);
        };
        let mut interruption = InterruptionNotice {
            is_json: self.out.is_json(),
            state: Some(state),
        };
        let waited = self.store.wait_for_instances(timeout).await;
        interruption.state = None;
        let error = match waited {
            Ok(instances) => {
                return Ok(self.out.print(&RolloutOutput::new(&self.path, instances))?);
            }
            Err(error) => error,
        };
        let failure = format!("the value was {state}, but {error}");
        if !self.reverts_failure {
            return Err(anyhow!(failure).into());
        }
        let result = match self.store.revert().await {
            Ok(()) if state == "staged" => "the value is withdrawn".to_owned(),
            Ok(()) if self.store.get().await == Ok(None) => EMPTY_AGAIN_MESSAGE.to_owned(),
            Ok(()) => "the change is rolled back".to_owned(),
            Err(Error::Rollout(RolloutError::Superseded)) => {
                "nothing is rolled back, so that the later change stays".to_owned()
            }
            Err(error) => format!("the rollback has failed: {}", CliError::from(error)),
        };
        Err(anyhow!("{failure}; {result}").into())
    }
}

/// Tells a user who interrupts the wait that the change stays.
struct InterruptionNotice<'a> {
    is_json: bool,
    /// The state of the value, until the wait has ended.
    state: Option<&'a str>,
}

impl Drop for InterruptionNotice<'_> {
    fn drop(&mut self) {
        if let Some(state) = self.state {
            let notice = format_args!("the value stays {state}; see zk config status");
            print_notice(self.is_json, notice);
        }
    }
}

fn explain_missing_node(result: zk_recipes::Result<()>, message: impl Fn() -> String) -> Result {
    match result {
        Err(error) if error.kind() == Some(&ErrorKind::NoNode) => {
            Err(CliError::InvalidData(message()))
        }
        result => Ok(result?),
    }
}
