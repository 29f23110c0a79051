//! Finds the running ensemble with given settings, or starts it, once for all test processes.
//!
//! Each choice of settings has a file in the temporary directory. It names the last ensemble that
//! was started with them, and its lock lets one process start the next. The file is only a hint:
//! the engine shows whether that ensemble still runs.
//!
//! ```text
//!  <owner id> <address of server 1> <address of server 2> …
//! ```

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Seek, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{env, mem};

use testcontainers::bollard::errors::Error as DockerError;
use testcontainers::bollard::models::ContainerSummaryStateEnum;
use testcontainers::bollard::query_parameters::InspectImageOptions;

use super::environment::{ENGINE_VARIABLES, connect_to_engine};
use super::owner::OwnerId;
use super::users::{UserLock, remove_users_file, wait_for_lock};
use super::{Builder, Ensemble, Error};

/// The ensembles that this process uses until its end, by the key of their settings.
static JOINED: Mutex<BTreeMap<u64, Arc<JoinedEnsemble>>> = Mutex::new(BTreeMap::new());

#[derive(Debug)]
pub(super) struct JoinedEnsemble {
    /// The published client ports.
    pub(super) addresses: Vec<SocketAddr>,
    _user_lock: UserLock,
}

pub(super) async fn join_or_start(settings: Builder) -> Result<Arc<JoinedEnsemble>, Error> {
    let key = settings_key(&settings);
    let path = env::temp_dir().join(format!("zk-testkit-{key:016x}.ensemble"));
    let with_path = |error: io::Error| {
        let text = format!("{}: {error}", path.display());
        Error::Io(io::Error::new(error.kind(), text))
    };
    let mut options = File::options();
    let options = options.read(true).write(true).create(true).truncate(false);
    let mut file = options.open(&path).map_err(with_path)?;
    wait_for_lock(|| file.try_lock()).await.map_err(with_path)?;
    if let Some(joined) = lock_joined().get(&key) {
        return Ok(Arc::clone(joined));
    }

    let entry = io::read_to_string(&file).map_err(with_path)?;
    let joined = match join(&entry, &settings).await? {
        Some(joined) => joined,
        None => start(&mut file, settings).await?,
    };
    let joined = Arc::new(joined);
    lock_joined().insert(key, Arc::clone(&joined));
    Ok(joined)
}

/// Another user of the machine has another home, and cannot write our file.
fn settings_key(settings: &Builder) -> u64 {
    let mut hasher = DefaultHasher::new();
    env!("CARGO_PKG_VERSION").hash(&mut hasher);
    env::home_dir().hash(&mut hasher);
    ENGINE_VARIABLES.map(env::var_os).hash(&mut hasher);
    settings.hash(&mut hasher);
    hasher.finish()
}

fn lock_joined() -> MutexGuard<'static, BTreeMap<u64, Arc<JoinedEnsemble>>> {
    JOINED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns `None` unless the ensemble of the entry can serve this process.
async fn join(entry: &str, settings: &Builder) -> Result<Option<JoinedEnsemble>, Error> {
    let Some((owner, addresses)) = parse_entry(entry) else {
        return Ok(None);
    };
    let Some(user_lock) = UserLock::join(owner).await? else {
        return Ok(None);
    };
    let joined = JoinedEnsemble {
        addresses,
        _user_lock: user_lock,
    };
    Ok(is_running(owner, settings).await?.then_some(joined))
}

/// Whether all servers run, with the image that the name of the settings has now.
async fn is_running(owner: OwnerId, settings: &Builder) -> Result<bool, Error> {
    let docker = connect_to_engine().await?;
    let name = format!("{}:{}", settings.image.name, settings.image.tag);
    let options = None::<InspectImageOptions>;
    let image = match docker.inspect_image(&name, options).await {
        Err(DockerError::DockerResponseServerError {
            status_code: 404, ..
        }) => return Ok(false),
        image => image?,
    };
    let containers = owner.list_containers(&docker).await?;
    let servers = containers.iter().filter(|container| {
        container.state == Some(ContainerSummaryStateEnum::RUNNING)
            && container.image_id == image.id
    });
    Ok(servers.count() == usize::from(settings.server_count))
}

async fn start(file: &mut File, settings: Builder) -> Result<JoinedEnsemble, Error> {
    let owner = OwnerId::random();
    let user_lock = UserLock::create(owner)?;
    let started = Ensemble::start(settings, owner).await;
    // A start can fail before it has a reaper.
    let ensemble = started.inspect_err(|_| remove_users_file(owner))?;
    let addresses = Vec::from_iter(ensemble.ids().into_iter().map(|id| ensemble.address(id)));

    let mut words = vec![owner.to_string()];
    words.extend(addresses.iter().map(SocketAddr::to_string));
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(words.join(" ").as_bytes())?;
    // Other processes may use the ensemble for longer, so only the reaper removes it.
    mem::forget(ensemble);
    Ok(JoinedEnsemble {
        addresses,
        _user_lock: user_lock,
    })
}

/// Returns `None` for a new file.
fn parse_entry(entry: &str) -> Option<(OwnerId, Vec<SocketAddr>)> {
    let (owner, addresses) = entry.split_once(' ')?;
    let addresses = addresses.split(' ').map(|address| address.parse().ok());
    Some((owner.parse().ok()?, addresses.collect::<Option<_>>()?))
}
