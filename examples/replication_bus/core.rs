//! A core of the bus. It copies the tables that the task pool assigns to it.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;
use zk_client::Client;
use zk_recipes::TaskPool;
use zk_recipes::tasks::TaskGuard;

use crate::TASKS_PATH;
use crate::databases::Databases;

/// The start of the line that a core prints when it starts to copy a table.
pub(crate) const COPYING_LINE_PREFIX: &str = "copies ";

/// Copies tables until the process is killed.
pub(crate) async fn run(servers: &str, name: &str, directory: &Path) -> anyhow::Result<()> {
    let zk = Client::builder()
        .servers(servers)
        // If this core is killed, another core takes over after this time.
        .disconnect_timeout(Duration::from_secs(1))
        .connect()
        .await?;
    let mut tasks = TaskPool::new(&zk, TASKS_PATH).join(name);
    while let Some(task) = tasks.next().await {
        let task = task?;
        let databases = Databases::open(directory)?;
        tokio::spawn(async move {
            // After the task is dropped, another core can begin.
            let Err(error) = task.try_run(copy_table(&task, databases)).await;
            println!("stops with {}: {error}", task.name());
        });
    }
    Ok(())
}

/// Copies new rows of a table until the task is recalled or lost.
async fn copy_table(task: &TaskGuard, mut databases: Databases) -> anyhow::Result<Infallible> {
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
