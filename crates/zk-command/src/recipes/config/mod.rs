//! Publishes the configuration of an application, and shows its rollout.

mod args;
mod diff;
mod output;

use anyhow::anyhow;
use bytes::Bytes;
use serde_json::json;
use zk_client::{Codec, ErrorKind, Handle, Json, Raw};
use zk_recipes::config::{ConfigOptions, ConfigStoreOptions};
use zk_recipes::{Config, ConfigStore};

use crate::error::{CliError, Result, print_notice};
use crate::output::Printer;
use crate::session::CliSession;
use crate::shell::words::as_argument;
use crate::verbs::value_file::parse_json;
pub(crate) use args::ConfigVerb;
use args::{ValueArgs, WaitArg};
use output::{HistoryRow, RevisionOutput, RolloutOutput, StatusOutput, ValueOutput};

/// A store for values in any format.
type RawStore = ConfigStore<Bytes, Raw>;

pub(crate) async fn run_config_verb(
    session: &CliSession,
    out: Printer,
    verb: ConfigVerb,
) -> Result {
    let zk = session.chroot_handle();
    let open = |path| ConfigCommand::new(zk, out, path);
    match verb {
        ConfigVerb::Get { revision, path } => open(path).print_value(revision).await,
        ConfigVerb::Set {
            stage,
            if_revision,
            wait,
            path,
            value,
        } => {
            let config = open(path);
            let value = read_value(zk, value).await?;
            match (stage, if_revision) {
                (Some(share), _) => return config.stage(&value, share, wait).await,
                (None, Some(revision)) => config.store.publish_if(&value, revision).await?,
                (None, None) => config.store.publish(&value).await?,
            }
            config.finish_write("published", None, wait).await
        }
        ConfigVerb::Stage {
            share,
            wait,
            path,
            value,
        } => {
            let value = read_value(zk, value).await?;
            open(path).stage(&value, share, wait).await
        }
        ConfigVerb::Promote { wait, path } => open(path).promote(wait).await,
        ConfigVerb::Withdraw { wait, path } => open(path).withdraw(wait).await,
        ConfigVerb::Rollback { wait, path, number } => open(path).rollback(number, wait).await,
        ConfigVerb::Watch { path } => open(path).watch().await,
        ConfigVerb::History { path } => open(path).print_history().await,
        ConfigVerb::Status { path } => open(path).print_status().await,
        ConfigVerb::Diff { path, old, new } => {
            let config = open(path);
            config.check_exists().await?;
            Ok(out.print(&diff::compare(&config.store, old, new).await?)?)
        }
    }
}

async fn read_value(zk: &Handle, args: ValueArgs) -> Result<Bytes> {
    let data = args.file.read_or(args.value, zk).await?;
    if args.raw {
        return Ok(data.into());
    }
    let json = parse_json(&data).map_err(|error| {
        let hint = r#"write a text as '"text"', or add --raw for another format"#;
        CliError::Usage(format!("the value is not JSON: {error}; {hint}"))
    })?;
    Ok(Json.encode(&json).map_err(zk_recipes::Error::from)?)
}

/// The verbs for one configuration.
struct ConfigCommand<'a> {
    zk: &'a Handle,
    out: Printer,
    path: String,
    store: RawStore,
}

impl<'a> ConfigCommand<'a> {
    fn new(zk: &'a Handle, out: Printer, path: String) -> Self {
        let options = ConfigStoreOptions::default().codec(Raw);
        let store = ConfigStore::with_options(zk, &*path, options);
        Self {
            zk,
            out,
            path,
            store,
        }
    }

    /// With the revision, a missing value is no error, because that revision is the condition for a
    /// first value.
    async fn print_value(&self, with_revision: bool) -> Result {
        if with_revision {
            let (value, revision) = self.store.get_with_revision().await?;
            let output = RevisionOutput::new(revision, value.as_deref());
            self.out.print(&output)?;
            return self.warn_about_staged_value().await;
        }
        let value = self.store.get().await?;
        if let Some(value) = &value {
            self.out.print(&ValueOutput(value))?;
        }
        self.warn_about_staged_value().await?;
        match value {
            Some(_) => Ok(()),
            None => Err(CliError::NodeMissing(self.path.clone())),
        }
    }

    /// An unusable staged znode must not fail a command that has printed the published value.
    async fn warn_about_staged_value(&self) -> Result {
        let notice = match self.store.staged().await {
            Ok(None) => return Ok(()),
            Ok(Some(staged)) => format!(
                "another value is staged for a share of {}; to see it: zk config diff {}",
                staged.share,
                as_argument(&self.path)
            ),
            Err(error) if error.is_unavailable() => return Err(error.into()),
            Err(error) => format!("cannot read the staged value: {error}"),
        };
        print_notice(self.out.is_json(), format_args!("{notice}"));
        Ok(())
    }

    async fn watch(&self) -> Result {
        let options = ConfigOptions::default().codec(Raw);
        let config = Config::<Bytes>::with_options(self.zk, &*self.path, options);
        // Fail now if a permission is missing. The stream would keep waiting for it.
        config.ready().await?;
        let mut values = config.values();
        while let Some(value) = values.next().await {
            self.out.print(&ValueOutput(&value?))?;
        }
        Ok(())
    }

    async fn print_history(&self) -> Result {
        for revision in self.store.history().await? {
            self.out.print(&HistoryRow::published(&revision))?;
        }
        if let Some(staged) = self.store.staged().await? {
            self.out.print(&HistoryRow::staged(&staged))?;
        }
        Ok(())
    }

    async fn print_status(&self) -> Result {
        self.check_exists().await?;
        let instances = self.store.instances().await?;
        let staged = self.store.staged().await?;
        let status = StatusOutput::new(&self.path, staged.as_ref(), instances);
        Ok(self.out.print(&status)?)
    }

    async fn stage(&self, value: &Bytes, share: f64, wait: WaitArg) -> Result {
        self.store.stage(value, share).await?;
        self.finish_write("staged", None, wait).await
    }

    async fn promote(&self, wait: WaitArg) -> Result {
        let missing = || format!("no value is staged at {}", self.path);
        explain_missing_node(self.store.promote().await, missing)?;
        self.finish_write("published", None, wait).await
    }

    async fn withdraw(&self, wait: WaitArg) -> Result {
        self.check_exists().await?;
        self.store.withdraw().await?;
        self.finish_write("withdrawn", None, wait).await
    }

    async fn rollback(&self, number: i32, wait: WaitArg) -> Result {
        let missing = || format!("the history of {} has no revision {number}", self.path);
        explain_missing_node(self.store.rollback(number).await, missing)?;
        self.finish_write("published", Some(number), wait).await
    }

    /// Waits for the instances if the user wants that, and prints the result of a write. `state` is
    /// what the value is now, and `number` is the revision of a rollback.
    async fn finish_write(&self, state: &str, number: Option<i32>, wait: WaitArg) -> Result {
        let Some(timeout) = wait.wait else {
            return Ok(self.out.print_if_json(match number {
                Some(number) => json!({ "config": self.path, "number": number }),
                None => json!({ "config": self.path }),
            })?);
        };
        let instances = self.store.wait_for_instances(timeout).await;
        let instances = instances.map_err(|error| anyhow!("the value was {state}, but {error}"))?;
        Ok(self.out.print(&RolloutOutput::new(&self.path, instances))?)
    }

    /// A mistyped path would look like a configuration without instances, or without a rollout.
    async fn check_exists(&self) -> Result {
        self.zk.sync(&*self.path).await?;
        match self.zk.exists(&*self.path).await? {
            Some(_) => Ok(()),
            None => Err(CliError::NodeMissing(self.path.clone())),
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
