//! The helpers that all families of recipes share. They depend on no recipe.

pub(crate) mod arguments;
pub(crate) mod attempts;
pub(crate) mod clock;
pub(crate) mod creation;
pub(crate) mod early_read;
pub(crate) mod environment;
pub(crate) mod hash;
pub(crate) mod options;
pub(crate) mod other_recipes;
pub(crate) mod parents;
pub(crate) mod removal;
pub(crate) mod stale_reads;
pub(crate) mod stream;
pub(crate) mod task;
