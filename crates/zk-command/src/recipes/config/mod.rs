//! Publishes the configuration of an application, and shows its rollout.

mod args;
mod author;
mod diff;
pub(crate) mod follow;
mod output;
mod write;

use bytes::Bytes;
use zk_client::{Codec, ErrorKind, Handle, Json, Raw};
use zk_recipes::__private::merge_layers;
use zk_recipes::config::{ConfigOptions, ConfigStoreOptions};
use zk_recipes::{Config, ConfigStore};

use crate::error::{CliError, Result, print_notice, usage_error};
use crate::output::Printer;
use crate::session::CliSession;
use crate::shell::words::as_argument;
use crate::verbs::value_file::{check_unique_keys, parse_json};
pub(crate) use args::ConfigVerb;
use args::{CanaryArgs, ChangeArgs, LayerArgs, ValueArgs};
use output::{
    HistoryRow, MergedOutput, RevisionOutput, StatusOutput, ValueOutput, describe_canaries,
};
use write::ConfigChange;

/// A store for values in any format.
type RawStore = ConfigStore<Bytes, Raw>;

pub(crate) async fn run_config_verb(
    session: &CliSession,
    out: Printer,
    verb: ConfigVerb,
) -> Result {
    let zk = session.chroot_handle();
    let open = |path| ConfigCommand::new(zk, out, path);
    let change = |path, args| ConfigChange::new(zk, out, path, args);
    match verb {
        ConfigVerb::Get { revision, layers } if layers.overrides.is_empty() => {
            open(layers.path).print_value(revision).await
        }
        ConfigVerb::Get { layers, .. } => print_merged_value(zk, out, layers).await,
        ConfigVerb::Set {
            stage,
            if_revision,
            change: args,
            path,
            value,
        } => {
            let value = read_value(zk, value).await?;
            match stage.map(CanaryArgs::of_share) {
                Some(canaries) => change(path, args).stage(&value, canaries).await,
                None => change(path, args).publish(&value, if_revision).await,
            }
        }
        ConfigVerb::Stage {
            canaries,
            change: args,
            path,
            value,
        } => {
            let value = read_value(zk, value).await?;
            change(path, args).stage(&value, canaries).await
        }
        ConfigVerb::Promote {
            force,
            change: args,
            path,
        } => change(path, args).promote(force).await,
        ConfigVerb::Withdraw { wait, path } => ConfigChange::withdraw(zk, out, path, wait).await,
        ConfigVerb::Rollback {
            message,
            wait,
            path,
            number,
        } => {
            let args = ChangeArgs {
                message: message.or_else(|| Some(format!("rolls back to revision {number}"))),
                wait,
                ..ChangeArgs::default()
            };
            change(path, args).rollback(number).await
        }
        ConfigVerb::Follow(_) => usage_error("config follow works only on the command line"),
        ConfigVerb::Watch { layers } => watch(zk, out, layers).await,
        ConfigVerb::History { path } => open(path).print_history().await,
        ConfigVerb::Status { path } => open(path).print_status().await,
        ConfigVerb::Diff { path, old, new } => {
            check_exists(zk, &path).await?;
            Ok(out.print(&diff::compare(&open(path).store, old, new).await?)?)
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
    check_unique_keys(&json)?;
    Ok(Json.encode(&json).map_err(zk_recipes::Error::from)?)
}

/// The verbs that read one configuration.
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
            None => Err(explain_missing_value(self.zk, &self.path).await),
        }
    }

    /// An unusable staged znode must not fail a command that has printed the published value.
    async fn warn_about_staged_value(&self) -> Result {
        let notice = match self.store.staged().await {
            Ok(None) => return Ok(()),
            Ok(Some(staged)) => format!(
                "another value is staged for {}; to see it: zk config diff {}",
                describe_canaries(staged.share, &staged.canaries),
                as_argument(&self.path)
            ),
            Err(error) if error.is_unavailable() => return Err(error.into()),
            Err(error) => format!("cannot read the staged value: {error}"),
        };
        print_notice(self.out.is_json(), format_args!("{notice}"));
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
        check_exists(self.zk, &self.path).await?;
        let instances = self.store.instances().await?;
        let staged = self.store.staged().await?;
        let published = self.store.current_revision().await?;
        let status = StatusOutput::new(&self.path, published.as_ref(), staged.as_ref(), instances);
        Ok(self.out.print(&status)?)
    }
}

/// Prints the published values of several layers as an instance merges them.
async fn print_merged_value(zk: &Handle, out: Printer, layers: LayerArgs) -> Result {
    let paths = [vec![layers.path.clone()], layers.overrides].concat();
    zk.sync(&*layers.path).await?;
    let mut values = Vec::new();
    for reply in zk.get_all(&paths).await {
        values.push(match reply {
            Ok((node, _)) => node.data,
            Err(error) if error.kind() == ErrorKind::NoNode => Bytes::new(),
            Err(error) => return Err(error.into()),
        });
    }
    let named = paths.iter().zip(&values);
    let merged = merge_layers(named.map(|(path, data)| (path.as_str(), &**data)));
    let merged = merged.map_err(zk_recipes::Error::from)?;
    if let Some(merged) = &merged {
        out.print(&MergedOutput::new(merged))?;
    }
    for path in &paths {
        let layer = ConfigCommand::new(zk, out, path.clone());
        layer.warn_about_staged_value().await?;
    }
    match merged {
        Some(_) => Ok(()),
        None => Err(explain_missing_value(zk, &layers.path).await),
    }
}

async fn watch(zk: &Handle, out: Printer, layers: LayerArgs) -> Result {
    let options = ConfigOptions::default().overrides(layers.overrides);
    let config = Config::<Bytes>::with_options(zk, layers.path, options.codec(Raw));
    // Fail now if a permission is missing. The stream would keep waiting for it.
    config.ready().await?;
    let mut values = config.values();
    while let Some(value) = values.next().await {
        out.print(&ValueOutput(&value?))?;
    }
    Ok(())
}

/// A mistyped path would look like a configuration without instances, or without a rollout.
async fn check_exists(zk: &Handle, path: &str) -> Result {
    zk.sync(path).await?;
    match zk.exists(path).await? {
        Some(_) => Ok(()),
        None => Err(CliError::NodeMissing(path.to_owned())),
    }
}

async fn explain_missing_value(zk: &Handle, path: &str) -> CliError {
    let has_no_value = || {
        let argument = as_argument(path);
        let text = format!("{path} has no value; to see the znodes below it: zk ls -R {argument}");
        CliError::InvalidData(text)
    };
    check_exists(zk, path)
        .await
        .err()
        .unwrap_or_else(has_no_value)
}
