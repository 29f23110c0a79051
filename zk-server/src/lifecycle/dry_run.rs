//! A start that changes nothing, for `zk-server check`. The server may run meanwhile.
#![expect(
    clippy::disallowed_methods,
    reason = "it tries addresses and lists files"
)]

use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use rustix::fs::{Access, access};
use tracing::subscriber::{NoSubscriber, with_default};
use zk_startup::config::MEMBERSHIP_OVERLAY_FILE;
use zk_startup::{DataError, LockedDirectories, StartEntropy};
use zk_storage::{DryRunFileSystem, StoredHistory, StoredHistoryError};

use crate::config::{Config, ListenAddress};
use crate::error::ServerError;
use crate::limits::available_memory::{check_tree_size, fit_to_process};
use crate::peers::loopback::find_loopback_name;

/// Checks the addresses and loads the data as a start does, and returns warnings. This blocks its
/// thread, and needs the time and the memory of a start.
///
/// # Errors
/// The error with which a start would fail.
pub async fn check_start(config: &Config) -> Result<Vec<String>, ServerError> {
    check_addresses(config)?;
    // The log would report changes that do not happen.
    let mut warnings = with_default(NoSubscriber::new(), || {
        // A running server can purge or create a file during the first attempt.
        check_data(config).or_else(|_| check_data(config))
    })?;
    warnings.extend(find_foreign_file(config));
    warnings.extend(find_read_only_config(config));
    warnings.extend(find_loopback_name(config).await);
    Ok(warnings)
}

/// The running server has the real ports, so this lets the system choose one.
fn check_addresses(config: &Config) -> Result<(), ServerError> {
    let mut endpoints = config.client_port.endpoints().to_vec();
    if config.metrics.is_enabled {
        endpoints.push((config.metrics.address.clone(), config.metrics.port));
    }
    if let Some(membership) = &config.membership
        && !config.quorum.listens_on_all
    {
        for own in membership.own_server().addresses() {
            endpoints.push((
                ListenAddress::Host(own.host.as_str().to_owned()),
                own.quorum_port,
            ));
        }
    }
    for (address, port) in endpoints {
        // A name that is unknown now may exist at the start, as in Kubernetes.
        if let ListenAddress::Host(host) = address
            && let Err(source) = TcpListener::bind((host.as_str(), 0))
            && source.kind() == ErrorKind::AddrNotAvailable
        {
            let address = format!("{host}:{port}");
            return Err(ServerError::Listen { address, source });
        }
    }
    Ok(())
}

fn check_data(config: &Config) -> Result<Vec<String>, DataError> {
    let mut config = config.clone();
    fit_to_process(&mut config.core.memory);
    let directories = LockedDirectories::open(&config, Arc::new(DryRunFileSystem))?;
    let history = StoredHistory::open(
        Arc::new(DryRunFileSystem),
        &config.data_dir,
        &config.data_log_dir,
    );
    if let Err(change @ StoredHistoryError::UnfinishedChange(_)) = history {
        return Ok(vec![format!("the data is not checked: {change}")]);
    }
    let loaded = directories.load::<()>(StartEntropy::generate())?;
    let mut warnings = Vec::from_iter(check_tree_size(&loaded.state.tree, &config.core.memory));
    if loaded
        .member
        .is_some_and(|member| member.settings.history.is_incomplete)
    {
        let warning =
            "the data is corrupt or missing: this member will copy a leader's before it votes";
        warnings.push(warning.to_owned());
    }
    Ok(warnings)
}

/// Predicts the warning of a member that cannot replace its configuration file.
fn find_read_only_config(config: &Config) -> Option<String> {
    let is_rewritten = config.membership.is_some() && config.core.reconfig_enabled;
    let file = config.file.as_ref().filter(|_| is_rewritten)?;
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let is_mount_point = mounts
        .lines()
        .any(|mount| mount.split(' ').nth(1) == file.to_str());
    let is_read_only = is_mount_point || access(file.parent()?, Access::WRITE_OK).is_err();
    is_read_only.then(|| {
        format!(
            "cannot replace {}: the server stores the members of a reconfig in {}",
            file.display(),
            config.data_dir.join(MEMBERSHIP_OVERLAY_FILE).display()
        )
    })
}

/// Root can open files that the server's user cannot. That user usually owns `dataDir`.
fn find_foreign_file(config: &Config) -> Option<String> {
    let owner = config.data_dir.metadata().ok()?.uid();
    if owner == 0 || !rustix::process::geteuid().is_root() {
        return None;
    }
    let mut paths = Vec::new();
    for dir in [&config.data_dir, &config.data_log_dir] {
        let dir = dir.join("version-2");
        paths.push(dir.ancestors().find(|path| path.exists())?.to_owned());
        let files = dir.read_dir().into_iter().flatten().flatten();
        paths.extend(files.map(|file| file.path()));
    }
    let foreign = paths.iter().find(|path| {
        path.metadata()
            .is_ok_and(|metadata| metadata.uid() != owner)
    })?;
    Some(format!(
        "{} has another owner than dataDir: run this check as the server's user",
        foreign.display()
    ))
}
