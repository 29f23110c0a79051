//! The reasons why the instances do not work with a value.

use std::collections::BTreeSet;

use zk_client::__private::Escaped;

/// The number of instances that the text of an error names.
const NAMED_INSTANCES_MAX: usize = 10;

/// Why a [wait](crate::ConfigStore::wait_for_instances) or a step of a rollout has failed. The
/// published and the staged value stay as they are.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RolloutError {
    /// An instance cannot decode the value, its check rejects it, or its handler has failed.
    #[error(
        "the instance {} rejects the value: {}",
        Escaped(instance),
        Escaped(reason)
    )]
    #[non_exhaustive]
    Rejected {
        /// The name of the instance.
        instance: String,
        /// The error of its decoder, its check or its handler.
        reason: String,
    },
    /// The reports of some instances have vanished without an orderly exit.
    #[error(
        "these instances have crashed, were cut off, or have stopped after a rejection or without \
         an orderly exit: {}{}",
        join_names(lost),
        describe_pending(pending)
    )]
    #[non_exhaustive]
    Lost {
        /// The names of these instances.
        lost: Vec<String>,
        /// The names of the other instances that have not yet confirmed the value.
        pending: Vec<String>,
    },
    /// Some instances have not confirmed the value in time. They may have crashed, because a
    /// report stays until its session has expired.
    #[error(
        "{reported} of {} instances have confirmed the value; missing: {}",
        reported + pending.len(),
        join_names(pending)
    )]
    #[non_exhaustive]
    TimedOut {
        /// The number of instances that have confirmed the value, or had only to see it.
        reported: usize,
        /// The names of the other instances.
        pending: Vec<String>,
    },
    /// No instance has a report.
    #[error("no instance has reported; each needs the option report_as, and may need permissions")]
    NoReports,
    /// The staged value is for none of the reporting instances.
    #[error(
        "the value is for none of the {reported} instances that have reported; name an instance, \
         or raise the share"
    )]
    #[non_exhaustive]
    NoCanary {
        /// The number of instances that have reported.
        reported: usize,
    },
    /// No instance that can take a value for its name reports under this name.
    #[error(
        "no instance of version 0.3.0 or later reports as {}",
        Escaped(instance)
    )]
    #[non_exhaustive]
    UnknownInstance {
        /// The name.
        instance: String,
    },
    /// A value cannot be staged for so many instances.
    #[error(
        "cannot choose {count} instances, because {available} of version 0.3.0 or later report \
         under a name of their own"
    )]
    #[non_exhaustive]
    TooFewInstances {
        /// The number that the caller has asked for.
        count: usize,
        /// The number of instances that could take the value.
        available: usize,
    },
    /// Another client has published, staged or withdrawn a value since.
    #[error("another client has changed the configuration meanwhile")]
    Superseded,
}

fn describe_pending(names: &[String]) -> String {
    match names {
        [] => String::new(),
        _ => format!("; not yet confirmed: {}", join_names(names)),
    }
}

/// An instance that keeps restarting has several reports, and appears once.
fn join_names(names: &[String]) -> String {
    let names = BTreeSet::from_iter(names);
    let named = names.iter().take(NAMED_INSTANCES_MAX);
    let text = Vec::from_iter(named.map(|name| Escaped(name).to_string())).join(", ");
    match names.len().saturating_sub(NAMED_INSTANCES_MAX) {
        0 => text,
        others => format!("{text} and {others} more"),
    }
}
