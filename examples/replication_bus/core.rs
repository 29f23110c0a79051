//! A core of the bus. It copies the tables that the task pool assigns to it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use zk_client::Client;
use zk_recipes::tasks::TaskGuard;
use zk_recipes::{JobError, TaskPool};

use crate::TASKS_PATH;
use crate::databases::Databases;

/// The start of the line that a core prints when it starts to copy a table.
pub(crate) const COPYING_LINE_PREFIX: &str = "copies ";

/// Copies tables until the process receives SIGTERM.
pub(crate) async fn run(servers: &str, name: &str, directory: &Path) -> anyhow::Result<()> {
    zk_examples::print_warnings();
    let zk = Client::builder()
        .servers(servers)
        // If this core is killed, another core takes over after this time.
        .disconnect_timeout(Duration::from_secs(1))
        .connect()
        .await?;
    let mut terminate = signal(SignalKind::terminate())?;
    let copy = |task| copy_table(task, directory.to_owned());
    let pool = TaskPool::new(&zk, TASKS_PATH);
    Ok(pool.run(name, terminate.recv(), copy).await?)
}

/// Copies new rows of a table. The pool drops this future before another core can begin.
async fn copy_table(task: TaskGuard, directory: PathBuf) -> Result<(), JobError> {
    let mut databases = Databases::open(&directory)?;
    println!(
        "{COPYING_LINE_PREFIX}{} from row {} on",
        task.name(),
        databases.last_copied_row(task.name())? + 1
    );
    let mut saved = None;
    loop {
        let position = databases.copy_next_rows(task.name())?;
        if saved.replace(position) != Some(position) {
            task.save(position.to_string()).await?;
        }
        sleep(Duration::from_millis(50)).await;
    }
}
