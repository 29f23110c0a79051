//! The commands for recipes.

pub(crate) mod barrier;
pub(crate) mod child_command;
pub(crate) mod config;
pub(crate) mod counter;
pub(crate) mod cron;
pub(crate) mod discovery;
pub(crate) mod group;
pub(crate) mod handover;
pub(crate) mod holders;
pub(crate) mod jobs;
mod leases;
mod partitions;
pub(crate) mod queue;
pub(crate) mod search;
pub(crate) mod task;
mod tree_reader;
pub(crate) mod with_lock;
