//! The parsers of names, for tools that show what the recipes have created, such as the web
//! console. These items can change in any release.

pub use crate::layout::{
    Access, CRON_ELECTION, Contender, ContenderQueue, Family, ItemKey, JobDirectory, LockKind,
    Position, REVOKE_REQUEST, Rank,
};
