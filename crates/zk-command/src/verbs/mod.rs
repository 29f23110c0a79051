//! Runs the verbs.

mod args;
mod config;
pub(crate) mod dump;
mod node;
pub(crate) mod partial_walk;
mod quota;
mod subtree;
pub(crate) mod value_file;

use serde_json::json;
use zk_proto::WatcherType;

use crate::error::{CliError, Result, print_notice, usage_error};
use crate::output::{CountOutput, Escaped, EventOutput, MessageOutput, Printer, TextOrJson};
use crate::recipes::{
    self, counter, discovery, group, handover, holders, jobs, queue, search, task,
};
use crate::session::CliSession;
use crate::zkcli::{self, ZkCliError};
pub(crate) use args::{Verb, WatchMode};

/// Runs a verb and prints its answer.
pub(crate) async fn run(verb: Verb, session: &mut CliSession, out: Printer) -> Result {
    match dispatch_verb(verb, session, out).await {
        // The root of a tree is missing only if the path in `--server` does not exist.
        Err(error) if error.missing_path() == Some("/") && !zkcli::is_active() => {
            Err(CliError::ChrootMissing(session.prepend_chroot("/")))
        }
        done => done,
    }
}

async fn dispatch_verb(verb: Verb, session: &mut CliSession, out: Printer) -> Result {
    match verb {
        Verb::Addauth { scheme, auth } => {
            let auth = auth.unwrap_or_default();
            session.add_auth(scheme.clone(), auth).await?;
            Ok(out.print_if_json(json!({ "scheme": scheme }))?)
        }
        Verb::AddWatch { mode, path } => add_watch(session, &path, mode).await,
        Verb::Config {
            verb: Some(verb), ..
        } => recipes::config::run_config_verb(session, out, verb).await,
        Verb::Config {
            client,
            watch,
            stat,
            ..
        } => config::print_membership(session, out, client, watch, stat).await,
        Verb::Counter { add, set, path } => {
            counter::run_counter_verb(session, out, path, add, set).await
        }
        Verb::Create(args) => node::create(session, out, args).await,
        Verb::Delete { version, path, .. } => {
            node::delete(session, &path, version).await?;
            Ok(out.print_if_json(json!({ "deleted": path }))?)
        }
        Verb::Deleteall { path, atomic, .. } => {
            subtree::delete(session, &path, atomic).await?;
            Ok(out.print_if_json(json!({ "deleted": path }))?)
        }
        Verb::Delquota {
            count,
            bytes,
            hard_count,
            hard_bytes,
            path,
        } => {
            let which = [count, bytes, hard_count, hard_bytes];
            quota::delete(session, out, &path, which).await
        }
        Verb::Discover { base, service } => {
            discovery::discover_services(session, out, base, service).await
        }
        Verb::Dump { path } => dump::dump(&session.bulk_handle(), out, &path).await,
        Verb::Get {
            stat,
            watch,
            base64,
            hex,
            path,
            legacy_watch,
        } => {
            let encoding = node::encoding_from_flags(base64, hex);
            node::get(
                session,
                out,
                path,
                (stat, legacy_watch.requests_watch("get", watch)),
                encoding,
            )
            .await
        }
        Verb::GetAcl { stat, path } => node::get_acl(session, out, path, stat).await,
        Verb::GetAllChildrenNumber { path } => {
            let count = session
                .chroot_handle()
                .all_children_number(path.clone())
                .await?;
            Ok(out.print(&CountOutput { path, count })?)
        }
        Verb::GetEphemerals { path } => {
            let mut paths = session.chroot_handle().get_ephemerals(path).await?;
            paths.sort_unstable();
            Ok(out.print(&TextOrJson {
                text: format!("[{}]", paths.join(", ")),
                json: json!({ "ephemerals": paths }),
            })?)
        }
        Verb::Group(verb) => group::run_group_verb(session, out, verb).await,
        Verb::Handover(args) => handover::hand_over(session, out, args).await,
        Verb::Holders { path } => holders::print_holders(session, out, &path).await,
        Verb::Jobs(verb) => jobs::run_jobs_verb(session, out, verb).await,
        Verb::Listquota { path } => quota::list(session, out, &path).await,
        Verb::Ls {
            recursive: true,
            watch,
            path,
            legacy_watch,
            ..
        } => {
            let watch = legacy_watch.requests_watch("ls", watch);
            subtree::list(session, out, &path, watch).await
        }
        Verb::Ls {
            stat,
            watch,
            path,
            legacy_watch,
            ..
        } => {
            let watch = legacy_watch.requests_watch("ls", watch);
            node::list_children(session, out, path, stat, watch).await
        }
        Verb::Queue(verb) => queue::run_queue_verb(session, out, verb).await,
        Verb::Recipes { path } => search::print_recipes(session, out, &path).await,
        Verb::Reconfig(args) => config::reconfigure(session, out, args).await,
        Verb::RemoveWatches {
            children,
            data,
            persistent,
            recursive,
            path,
            ..
        } => {
            let kind = watcher_type([children, data, persistent, recursive]);
            remove_watches(session, out, &path, kind)
        }
        Verb::Rmr { .. } if zkcli::is_active() => {
            Err(ZkCliError::UnknownCommand("rmr".to_owned()).into())
        }
        Verb::Rmr { path } => usage_error(format!("rmr no longer exists; run: deleteall {path}")),
        Verb::Set(args) => node::set(session, out, args).await,
        Verb::SetAcl {
            recursive: true,
            stat,
            version,
            path,
            acl,
        } => subtree::set_acl(&session.bulk_handle(), out, &path, &acl.0, (version, stat)).await,
        Verb::SetAcl {
            stat,
            version,
            path,
            acl,
            ..
        } => node::set_acl(session, out, path, acl.0, version, stat).await,
        Verb::Setquota { limit, path } => quota::set(session, out, &path, limit).await,
        Verb::Stat {
            watch,
            path,
            legacy_watch,
        } => {
            let watch = legacy_watch.requests_watch("stat", watch);
            node::stat(session, out, path, watch).await
        }
        Verb::Sync { path } => {
            session.chroot_handle().sync(path).await?;
            let message = "Sync is OK".to_owned();
            Ok(out.print(&MessageOutput { message })?)
        }
        Verb::Task(verb) => task::run_task_verb(session, out, verb).await,
        Verb::Tree { depth, path } => subtree::print_tree(session, out, &path, depth).await,
        Verb::Version => print_version(out),
        Verb::Watch { recursive, path } => print_watch_events(session, out, &path, recursive).await,
        Verb::Whoami => whoami(session, out).await,
    }
}

async fn add_watch(session: &mut CliSession, path: &str, mode: WatchMode) -> Result {
    let watch = session.chroot_handle().watch(path);
    let (watch, kind) = match mode {
        WatchMode::Persistent => (watch, WatcherType::Persistent),
        WatchMode::PersistentRecursive => (watch.recursive(), WatcherType::PersistentRecursive),
    };
    let events = watch.await?;
    session.forward_watch_events(path, kind, events);
    Ok(())
}

fn watcher_type([children, data, persistent, recursive]: [bool; 4]) -> WatcherType {
    match () {
        () if children => WatcherType::Children,
        () if data => WatcherType::Data,
        () if persistent => WatcherType::Persistent,
        () if recursive => WatcherType::PersistentRecursive,
        () => WatcherType::Any,
    }
}

fn remove_watches(session: &mut CliSession, out: Printer, path: &str, kind: WatcherType) -> Result {
    let removed = session.remove_watches(path, kind);
    if zkcli::is_active() {
        return zkcli::report_removed_watches(out, path, &removed);
    }
    if !removed.is_empty() {
        return Ok(());
    }
    let message = format!("No such watcher: {path} has none of this kind in this session");
    Err(CliError::InvalidData(message))
}

async fn print_watch_events(
    session: &mut CliSession,
    out: Printer,
    path: &str,
    recursive: bool,
) -> Result {
    let watch = session.chroot_handle().watch(path);
    let watch = if recursive { watch.recursive() } else { watch };
    let mut events = watch.await?;
    let below = if recursive {
        " and everything below it"
    } else {
        ""
    };
    print_notice(
        out.is_json(),
        format_args!("watching {path}{below}; Ctrl-C ends this"),
    );
    while let Some(event) = events.next().await {
        out.print(&EventOutput::new(&event?))?;
    }
    Ok(())
}

/// Prints the version of this binary. It needs no session.
pub(crate) fn print_version(out: Printer) -> Result {
    let version = if zkcli::is_active() {
        zkcli::VERSION
    } else {
        env!("CARGO_PKG_VERSION")
    };
    Ok(out.print(&TextOrJson {
        text: format!("ZooKeeper CLI version: {version}"),
        json: json!({ "version": version }),
    })?)
}

async fn whoami(session: &CliSession, out: Printer) -> Result {
    let ids = session.chroot_handle().who_am_i().await?;
    let mut text = "Auth scheme: User".to_owned();
    for id in &ids {
        text.push_str(&format!("\n{}: {}", id.scheme, Escaped(&id.id)));
    }
    let identities = ids
        .iter()
        .map(|id| json!({ "scheme": id.scheme, "user": id.id }));
    let json = json!({ "identities": identities.collect::<Vec<_>>() });
    Ok(out.print(&TextOrJson { json, text })?)
}
