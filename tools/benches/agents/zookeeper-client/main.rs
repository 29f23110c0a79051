//! Measures one load of a service, or a busy mutex, with the crate `zookeeper-client`.
//!
//! `rust_agent.rs` describes the arguments, the output and the work of each load.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use tokio::task::JoinSet;
use zookeeper_client::{Acls, Client, CreateMode, LockOptions, LockPrefix};

const SERVICE_TASKS: usize = 256;
const DATA_BYTES: usize = 100;

static COMPLETED: AtomicUsize = AtomicUsize::new(0);

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [servers, timeout, load, path, warm_up, duration] = arguments.as_slice() else {
        bail!("expected six arguments, found {arguments:?}");
    };
    let timeout = parse_millis(timeout)?;
    let connect = || {
        Client::connector()
            .with_session_timeout(timeout)
            .connect(servers)
    };
    let mut clients = Vec::new();
    match load.strip_prefix("mutex-") {
        Some(sessions) => {
            for _ in 0..sessions.parse::<usize>()? {
                clients.push(connect().await?);
            }
        }
        None => clients.resize(SERVICE_TASKS, connect().await?),
    }
    let mut tasks = JoinSet::new();
    for (task, zk) in clients.into_iter().enumerate() {
        tasks.spawn(repeat_operation(zk, load.clone(), path.clone(), task));
    }
    tokio::time::sleep(parse_millis(warm_up)?).await;
    let (before, started) = (COMPLETED.load(Ordering::Relaxed), Instant::now());
    tokio::time::sleep(parse_millis(duration)?).await;
    let count = (COMPLETED.load(Ordering::Relaxed) - before) as f64;
    println!("per_second {}", count / started.elapsed().as_secs_f64());
    if let Some(ended) = tasks.try_join_next() {
        bail!("a task has ended: {ended:?}");
    }
    Ok(())
}

async fn repeat_operation(zk: Client, load: String, path: String, task: usize) -> Result<()> {
    for key in 0_u64.. {
        match load.as_str() {
            "service-read" => _ = zk.get_data(&path).await?,
            "service-write" => _ = zk.set_data(&path, &[0; DATA_BYTES], None).await?,
            "service-own-lock" => lock_and_unlock(&zk, &format!("{path}/{task}")).await?,
            "service-new-lock" => lock_and_unlock(&zk, &format!("{path}/{task}-{key}")).await?,
            "service-hot-lock" | "mutex-10" | "mutex-1000" => lock_and_unlock(&zk, &path).await?,
            _ => bail!("unknown load {load}"),
        }
        COMPLETED.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

async fn lock_and_unlock(zk: &Client, directory: &str) -> Result<()> {
    let prefix = LockPrefix::new_curator(directory, "lock-")?;
    let container = CreateMode::Container.with_acls(Acls::anyone_all());
    let options = LockOptions::new(Acls::anyone_all()).with_ancestor_options(container)?;
    // The guard's destructor unlocks in the background, but the other agents wait for the reply.
    let guard = std::mem::ManuallyDrop::new(zk.lock(prefix, &[], options).await?);
    Ok(zk.delete(guard.lock_path(), None).await?)
}

fn parse_millis(text: &str) -> Result<Duration> {
    Ok(Duration::from_millis(text.parse()?))
}
