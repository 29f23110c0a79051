//! The names and data of the znodes that recipes create and read.
//!
//! This module contains only pure functions. Other modules decide which znodes to create and when.

mod contender;
mod instance;
mod item;

pub use contender::{Access, Contender, Family, Layout, LockKind, Place, Queue};
pub(crate) use contender::{LEASE_HOLDER, child};
pub use instance::{ServiceInstance, ServiceType, UriPart, UriSpec};
pub use item::{ItemKey, QueueFormat, Rank};
