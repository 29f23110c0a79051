//! Queues, counters, configurations, groups, tasks and service discovery for shell scripts.

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use zk_recipes::cache::{CachedNode, Change};
use zk_recipes::config::{Revision, RevisionId};
use zk_recipes::queue::{QueueFormat, QueueOptions};
use zk_recipes::tasks::{Standby, Task, TaskStatus};
use zk_recipes::{
    AtomicLong, ChildrenCache, Config, ConfigStore, DelayQueue, Group, PriorityQueue, Queue,
    Registry, ServiceInstance, TaskPool,
};

use crate::error::{CliError, Result};
use crate::output::{Printer, TextOrJson, format_date, to_json_line, to_unix_ms};
use crate::parse::parse_duration;
use crate::session::CliSession;

/// A user's JSON, which keeps its bytes. A `Value` would round long numbers.
type RawJson = Box<RawValue>;

/// The commands for queues.
#[derive(Debug, Subcommand)]
pub(crate) enum QueueVerb {
    /// Add an item
    Put {
        /// Deliver items with a lower number first, as Curator's DistributedPriorityQueue
        #[arg(long, allow_negative_numbers = true, value_name = "N")]
        priority: Option<i32>,
        /// Deliver the item after this time, as Curator's DistributedDelayQueue
        #[arg(long, value_parser = parse_duration, value_name = "D", conflicts_with = "priority")]
        delay: Option<Duration>,
        /// The format of the queue
        #[arg(long, default_value = "curator")]
        format: QueueFormatArg,
        /// The queue
        path: String,
        /// The item
        item: String,
    },
    /// Wait for items, and print and remove them
    Take {
        /// How many items to take
        #[arg(long, default_value = "1", value_name = "N")]
        count: u32,
        /// Remove each item before printing it, for queues whose other consumers do the same
        #[arg(long)]
        remove_first: bool,
        /// The format of the queue
        #[arg(long, default_value = "curator")]
        format: QueueFormatArg,
        /// The queue
        path: String,
    },
}

/// The program whose queue it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum QueueFormatArg {
    Curator,
    Simple,
    Kazoo,
    KazooLocking,
}

impl From<QueueFormatArg> for QueueFormat {
    fn from(format: QueueFormatArg) -> Self {
        match format {
            QueueFormatArg::Curator => Self::Curator,
            QueueFormatArg::Simple => Self::Simple,
            QueueFormatArg::Kazoo => Self::Kazoo,
            QueueFormatArg::KazooLocking => Self::KazooLocking,
        }
    }
}

/// The commands for the configuration of an application.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigVerb {
    /// Print the current value
    Get {
        /// Print the id of the revision and a tab before the value, for `set --if-revision`
        #[arg(long)]
        revision: bool,
        /// The configuration
        path: String,
    },
    /// Publish a value
    Set {
        /// Give it only to this share of the clients, from 0 to 1, until it is published
        #[arg(long, value_name = "SHARE")]
        stage: Option<f64>,
        /// Fail if anybody has written since `get --revision` printed this id.
        #[arg(long, value_name = "ID", conflicts_with = "stage")]
        if_revision: Option<RevisionId>,
        /// The configuration
        path: String,
        /// The value, as JSON
        value: String,
    },
    /// Print the current value and each new one
    Watch {
        /// The configuration
        path: String,
    },
    /// Print the values that were published
    History {
        /// The configuration
        path: String,
    },
    /// Publish an earlier value again
    Rollback {
        /// The configuration
        path: String,
        /// Its number in the history
        number: i32,
    },
}

/// The commands for groups.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupVerb {
    /// Be a member until zk ends
    Join {
        /// The group
        path: String,
        /// The name of the member
        id: String,
        /// Its data
        #[arg(default_value = "")]
        data: String,
    },
    /// Print the members
    List {
        /// The group
        path: String,
    },
    /// Print the members, and each member that joins or leaves
    Watch {
        /// The group
        path: String,
    },
}

/// The commands for the tasks of a pool.
#[derive(Debug, Subcommand)]
pub(crate) enum TaskVerb {
    /// Add a task, or replace it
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

pub(super) async fn run_queue_verb(session: &CliSession, out: Printer, verb: QueueVerb) -> Result {
    match verb {
        QueueVerb::Put {
            priority,
            delay,
            format,
            path,
            item,
        } => {
            let (zk, options) = (
                session.chroot_handle(),
                QueueOptions::default().format(format.into()),
            );
            match (priority, delay) {
                (Some(priority), _) => {
                    let queue = PriorityQueue::with_options(zk, &*path, options);
                    queue.put(priority, item).await?;
                }
                (None, Some(delay)) => {
                    let queue = DelayQueue::with_options(zk, &*path, options);
                    queue.put_after(delay, item).await?;
                }
                (None, None) => Queue::with_options(zk, &*path, options).put(item).await?,
            }
            Ok(out.print_if_json(json!({ "queue": path }))?)
        }
        QueueVerb::Take {
            count,
            remove_first,
            format,
            path,
        } => {
            let queue = open_queue(session, path, format);
            let (mut items, mut deliveries) = (queue.items(), queue.deliveries());
            for _ in 0..count {
                if remove_first {
                    let item = items.next().await.ok_or(zk_recipes::Error::Stopped)??;
                    print_text(out, "item", &item)?;
                    continue;
                }
                let delivery = deliveries.next().await;
                let delivery = delivery.ok_or(zk_recipes::Error::Stopped)??;
                print_text(out, "item", delivery.item())?;
                delivery.ack().await?;
            }
            Ok(())
        }
    }
}

fn open_queue(session: &CliSession, path: String, format: QueueFormatArg) -> Queue {
    let options = QueueOptions::default().format(format.into());
    Queue::with_options(session.chroot_handle(), path, options)
}

pub(super) async fn run_counter_verb(
    session: &CliSession,
    out: Printer,
    path: String,
    add: Option<i64>,
    set: Option<i64>,
) -> Result {
    let counter = AtomicLong::new(session.chroot_handle(), path);
    let number = match (add, set) {
        (Some(number), _) => counter.add(number).await?,
        (None, Some(number)) => {
            counter.set(&number).await?;
            number
        }
        (None, None) => counter.get().await?.unwrap_or(0),
    };
    Ok(out.print(&TextOrJson {
        text: number.to_string(),
        json: json!({ "counter": number }),
    })?)
}

pub(super) async fn run_config_verb(
    session: &CliSession,
    out: Printer,
    verb: ConfigVerb,
) -> Result {
    let store = |path| ConfigStore::<RawJson>::new(session.chroot_handle(), path);
    match verb {
        ConfigVerb::Get {
            revision: true,
            path,
        } => print_with_revision(out, &store(path)).await,
        ConfigVerb::Get { path, .. } => match store(path.clone()).get().await? {
            Some(value) => print_json(out, &value),
            None => Err(CliError::NodeMissing(path)),
        },
        ConfigVerb::Set {
            stage,
            if_revision,
            path,
            value,
        } => {
            let value = serde_json::from_str(&value).map_err(|error| {
                let hint = r#"write a text as '"text"'"#;
                CliError::Usage(format!("the value is not JSON: {error}; {hint}"))
            })?;
            match (stage, if_revision) {
                (Some(share), _) => store(path.clone()).stage(&value, share).await?,
                (None, Some(revision)) => store(path.clone()).publish_if(&value, revision).await?,
                (None, None) => store(path.clone()).publish(&value).await?,
            }
            Ok(out.print_if_json(json!({ "config": path }))?)
        }
        ConfigVerb::Watch { path } => {
            let config = Config::<RawJson>::new(session.chroot_handle(), path);
            // Fail now if a permission is missing. The stream would keep waiting for it.
            if let Err(error @ zk_recipes::Error::Client(_)) = config.ready().await {
                return Err(error.into());
            }
            let mut values = config.values();
            while let Some(value) = values.next().await {
                print_json(out, &value?)?;
            }
            Ok(())
        }
        ConfigVerb::History { path } => {
            for revision in store(path).history().await? {
                print_revision(out, &revision)?;
            }
            Ok(())
        }
        ConfigVerb::Rollback { path, number } => {
            store(path.clone()).rollback(number).await?;
            Ok(out.print_if_json(json!({ "config": path, "number": number }))?)
        }
    }
}

pub(super) async fn run_group_verb(session: &CliSession, out: Printer, verb: GroupVerb) -> Result {
    match verb {
        GroupVerb::Join { path, id, data } => {
            let member = Group::new(session.chroot_handle(), path).join(&id, data);
            member.ready().await?;
            out.print_if_json(json!({ "joined": id }))?;
            Err(member.ended().await.into())
        }
        GroupVerb::List { path } => {
            let members = Group::new(session.chroot_handle(), path).members();
            for member in members.ready().await?.iter() {
                print_member(out, member)?;
            }
            Ok(())
        }
        GroupVerb::Watch { path } => {
            let members = ChildrenCache::new(session.chroot_handle(), path);
            members.ready().await?;
            let mut changes = members.changes();
            while let Some(change) = changes.next().await {
                match change? {
                    Change::Created(node) | Change::Changed { new: node, .. } => {
                        print_member(out, &node)?;
                    }
                    Change::Deleted(node) => out.print(&TextOrJson {
                        text: format!("- {}", node.name()),
                        json: json!({ "left": node.name() }),
                    })?,
                    _ => {}
                }
            }
            Ok(())
        }
    }
}

pub(super) async fn run_task_verb(session: &CliSession, out: Printer, verb: TaskVerb) -> Result {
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
            pool(path).publish(&name, &task).await?;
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
    let position = String::from_utf8_lossy(&status.position);
    let state = match &status.worker {
        Some(worker) => worker,
        None if status.task.paused => "(paused)",
        None => "(no worker)",
    };
    Ok(out.print(&TextOrJson {
        text: format!("{}\t{state}\t{position}", status.name),
        json: json!({
            "task": status.name,
            "data": String::from_utf8_lossy(&status.task.data),
            "paused": status.task.paused,
            "worker": status.worker,
            "standby": status.standby,
            "position": position,
        }),
    })?)
}

/// Prints the services, or the instances of one service.
pub(super) async fn discover_services(
    session: &CliSession,
    out: Printer,
    base: String,
    service: Option<String>,
) -> Result {
    let registry = Registry::<RawJson>::new(session.chroot_handle(), base);
    let Some(service) = service else {
        for name in registry.services().await? {
            out.print(&TextOrJson {
                json: json!({ "service": name }),
                text: name,
            })?;
        }
        return Ok(());
    };
    for instance in registry.instances(&service).await? {
        let ServiceInstance {
            id, address, port, ..
        } = &instance;
        let address = address.as_deref().unwrap_or("-");
        let port = port.map_or_else(|| "-".to_owned(), |port| port.to_string());
        out.print(&TextOrJson {
            text: format!("{id}\t{address}:{port}"),
            json: to_json_line(&serde_json::to_string(&instance).map_err(anyhow::Error::from)?),
        })?;
    }
    Ok(())
}

fn print_text(out: Printer, what: &str, data: &[u8]) -> Result {
    let text = String::from_utf8_lossy(data).into_owned();
    Ok(out.print(&TextOrJson {
        json: json!({ what: text }),
        text,
    })?)
}

/// A missing value is no error here, because its revision is the condition for a first value.
async fn print_with_revision(out: Printer, store: &ConfigStore<RawJson>) -> Result {
    #[derive(Serialize)]
    struct ValueOutput {
        revision: String,
        value: Option<RawJson>,
    }
    let (value, revision) = store.get_with_revision().await?;
    let value = value.map(|value| to_json_line(value.get()));
    let revision = revision.to_string();
    Ok(out.print(&TextOrJson {
        text: format!("{revision}\t{}", value.as_deref().map_or("", RawValue::get)),
        json: ValueOutput { revision, value },
    })?)
}

fn print_revision(out: Printer, revision: &Revision<RawJson>) -> Result {
    #[derive(Serialize)]
    struct RevisionOutput {
        number: i32,
        time_ms: i64,
        value: RawJson,
    }
    let (number, time_ms) = (revision.number, to_unix_ms(revision.time));
    let value = to_json_line(&String::from_utf8_lossy(&revision.data));
    Ok(out.print(&TextOrJson {
        text: format!("{number}\t{}\t{value}", format_date(time_ms)),
        json: RevisionOutput {
            number,
            time_ms,
            value,
        },
    })?)
}

fn print_json(out: Printer, json: &RawValue) -> Result {
    let json = to_json_line(json.get());
    let text = json.to_string();
    Ok(out.print(&TextOrJson { json, text })?)
}

fn print_member(out: Printer, member: &CachedNode) -> Result {
    let (name, data) = (member.name(), String::from_utf8_lossy(member.data()));
    Ok(out.print(&TextOrJson {
        text: format!("+ {name} {data}").trim_end().to_owned(),
        json: json!({ "member": name, "data": data }),
    })?)
}
