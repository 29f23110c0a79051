//! `zk task`: changes and prints the tasks of a pool.

use clap::{Subcommand, ValueEnum};
use serde_json::json;
use zk_recipes::TaskPool;
use zk_recipes::tasks::{Standby, Task, TaskStatus};

use crate::error::{CliError, Result, print_notice};
use crate::output::{Escaped, Printer, TextOrJson, escape_field, with_data_field};
use crate::session::CliSession;

/// The commands for the tasks of a pool.
#[derive(Debug, Subcommand)]
pub(crate) enum TaskVerb {
    /// Add a task, or replace it; a paused task stays paused
    Put {
        /// How many members stand by: none, one or all
        #[arg(long, default_value = "cold")]
        standby: StandbyArg,
        /// Keep the task paused until `task resume`
        #[arg(long)]
        paused: bool,
        /// The pool
        path: String,
        /// The name of the task
        name: String,
        /// A description of the task, in the format of the application
        #[arg(default_value = "")]
        data: String,
    },
    /// Print the tasks, and who works on them
    List {
        /// The pool
        path: String,
    },
    /// Stop the work on a task
    Pause {
        /// The pool
        path: String,
        /// The name of the task
        name: String,
    },
    /// Continue a task from its last position
    Resume {
        /// The pool
        path: String,
        /// The name of the task
        name: String,
    },
    /// Remove a task and its position
    Remove {
        /// The pool
        path: String,
        /// The name of the task
        name: String,
    },
}

/// Which members stand by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum StandbyArg {
    Cold,
    Warm,
    Hot,
}

impl From<StandbyArg> for Standby {
    fn from(standby: StandbyArg) -> Self {
        match standby {
            StandbyArg::Cold => Self::Cold,
            StandbyArg::Warm => Self::Warm,
            StandbyArg::Hot => Self::Hot,
        }
    }
}

pub(crate) async fn run_task_verb(session: &CliSession, out: Printer, verb: TaskVerb) -> Result {
    let pool = |path: String| TaskPool::new(session.chroot_handle(), path);
    match verb {
        TaskVerb::Put {
            standby,
            paused,
            path,
            name,
            data,
        } => {
            let task = Task::new(data).standby(standby.into()).paused(paused);
            let pool = pool(path);
            pool.publish(&name, &task).await?;
            // The put has succeeded, so an error of this read must not fail the command.
            if !paused && matches!(pool.task(&name).await, Ok(Some(stored)) if stored.paused) {
                let notice = format_args!("the task stays paused until you run zk task resume");
                print_notice(out.is_json(), notice);
            }
            Ok(out.print_if_json(json!({ "task": name }))?)
        }
        TaskVerb::List { path } => {
            for task in pool(path).status().await? {
                print_task(out, &task)?;
            }
            Ok(())
        }
        TaskVerb::Pause { path, name } => set_task_paused(session, out, &path, &name, true).await,
        TaskVerb::Resume { path, name } => set_task_paused(session, out, &path, &name, false).await,
        TaskVerb::Remove { path, name } => {
            pool(path).remove(&name).await?;
            Ok(out.print_if_json(json!({ "removed": name }))?)
        }
    }
}

async fn set_task_paused(
    session: &CliSession,
    out: Printer,
    path: &str,
    name: &str,
    paused: bool,
) -> Result {
    let pool = TaskPool::new(session.chroot_handle(), path);
    let exists = if paused {
        pool.pause(name).await?
    } else {
        pool.resume(name).await?
    };
    if !exists {
        return Err(CliError::NodeMissing(format!("{path}/tasks/{name}")));
    }
    Ok(out.print_if_json(json!({ "task": name, "paused": paused }))?)
}

fn print_task(out: Printer, status: &TaskStatus) -> Result {
    let position = escape_field(&status.position);
    let state = match &status.worker {
        Some(worker) => worker,
        None if status.task.paused => "(paused)",
        None => "(no worker)",
    };
    let json = json!({
        "task": status.name,
        "paused": status.task.paused,
        "worker": status.worker,
        "standby": status.standby,
    });
    let json = with_data_field(json, "data", &status.task.data);
    Ok(out.print(&TextOrJson {
        text: format!("{}\t{}\t{position}", status.name, Escaped(state)),
        json: with_data_field(json, "position", &status.position),
    })?)
}
