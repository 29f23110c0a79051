//! `zk recipes`: prints a line for each recipe below a path.

use std::io::{self, Write};

use futures::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use zk_client::ErrorKind;
use zk_client::ops::Visited;
use zk_inspect::{ChildList, JobQueueReport, RecipeReport, RecipeState, detect_recipes};
use zk_recipes::__private::is_reserved_name;

use super::holders::describe_counts;
use super::leases::is_held;
use super::tree_reader::CommandReader;
use crate::error::{CliError, Result, print_notice};
use crate::output::{Printable, Printer};
use crate::session::CliSession;
use crate::verbs::partial_walk::{SkippedNodes, walk_past_refusals};

/// The length of each list in the JSON of a recipe.
const ENTRIES_SHOWN_MAX: usize = 5;
/// The number of directories that are examined at once. Each needs a few requests.
const DIRECTORIES_IN_FLIGHT_MAX: usize = 64;

pub(crate) async fn print_recipes(session: &CliSession, out: Printer, top: &str) -> Result {
    let handle = session.bulk_handle();
    let zk = CommandReader::new(&handle, ENTRIES_SHOWN_MAX);
    let walk = walk_past_refusals(&zk, top, |zk, path| {
        let children = zk.child_pages(path).names();
        async move { Ok(((), children.await?.names)) }
    });
    let walk = walk.prune(|path, _| path.split('/').any(is_reserved_name));
    let directories = walk.try_filter(|visited| {
        // The parent of a leaf shows whether that is a barrier, but the top has no such parent.
        let is_leaf = visited.children.is_empty() && visited.content.is_ok();
        std::future::ready(!is_leaf || visited.depth == 0)
    });
    let examine = async |visited: zk_client::Result<Visited<Result>>| {
        let visited = visited?;
        let children = ChildList::from(visited.children);
        let recipe = match visited.content {
            Ok(()) => match detect_recipes(&zk, &visited.path, &children).await {
                Err(error) if error.kind() != ErrorKind::NoAuth => return Err(error),
                recipe => recipe.map_err(CliError::from),
            },
            Err(refusal) => Err(refusal),
        };
        Ok((visited.depth, recipe))
    };

    let mut recipes = directories.map(examine).buffered(DIRECTORIES_IN_FLIGHT_MAX);
    let mut skipped = SkippedNodes::new(out);
    let mut is_empty = true;
    while let Some((depth, recipe)) = recipes.try_next().await? {
        for recipe in skipped.check(depth, recipe)?.into_iter().flatten() {
            is_empty = false;
            out.print(&RecipeOutput(recipe))?;
        }
    }
    if is_empty {
        let notice = format_args!(
            "no recipe in {top}; it may be a part of a recipe above it, and free locks and empty \
             queues are not listed"
        );
        print_notice(out.is_json(), notice);
    }
    skipped.finish()
}

#[derive(Debug, Serialize)]
struct RecipeOutput(RecipeReport);

impl Printable for RecipeOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (kind, state) = match &self.0.state {
            RecipeState::Lock(holders) => ("lock", describe_counts(holders)),
            RecipeState::ReadWriteLock(holders) => ("read/write lock", describe_counts(holders)),
            RecipeState::Election(holders) => ("election", describe_counts(holders)),
            RecipeState::Semaphore(holders) => ("semaphore", describe_counts(holders)),
            RecipeState::Queue {
                length, claimed, ..
            } => ("queue", format!("length {length}, {claimed} in work")),
            RecipeState::JobQueue(queue) => ("job queue", describe_jobs(queue)),
            RecipeState::CronJob { instances, .. } => {
                ("scheduled job", format!("instances {instances}"))
            }
            RecipeState::Group { size, .. } => ("group", format!("members {size}")),
            RecipeState::Partitioner { items, size, .. } => {
                ("partitioner", format!("items {items}, members {size}"))
            }
            RecipeState::TaskPool { tasks, size, .. } => {
                ("task pool", format!("tasks {tasks}, members {size}"))
            }
            RecipeState::TimeLease { leases, .. } => {
                let holding = leases.iter().filter(|lease| is_held(lease)).count();
                ("time lease", format!("{holding} holding"))
            }
            RecipeState::Barrier => ("barrier", "set, or an unused empty znode".to_owned()),
            RecipeState::DoubleBarrier {
                size,
                needed,
                has_begun,
                ..
            } => {
                let state = match (has_begun, needed) {
                    (true, _) => "in a round".to_owned(),
                    (false, Some(needed)) => format!("waiting for {needed}"),
                    (false, None) => "waiting".to_owned(),
                };
                ("double barrier", format!("members {size}, {state}"))
            }
            RecipeState::Configuration {
                revision_count,
                instance_count,
                is_staged,
                ..
            } => {
                let staged = if *is_staged {
                    ", a value is staged"
                } else {
                    ""
                };
                let counts = format!("revisions {revision_count}, instances {instance_count}");
                ("configuration", counts + staged)
            }
        };
        writeln!(out, "{}\t{kind}\t{state}", self.0.path)
    }
}

fn describe_jobs(queue: &JobQueueReport) -> String {
    format!(
        "{} ready, {} running, {} delayed, {} dead{}",
        queue.ready.count,
        queue.running.count,
        queue.delayed.count,
        queue.dead.count,
        if queue.is_paused { ", paused" } else { "" }
    )
}
