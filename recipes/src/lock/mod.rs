//! Locks.

pub(crate) mod lock_queue;
mod long_wait;
mod multi;
mod mutex;
pub(crate) mod options;
mod rw;
mod semaphore;
mod semaphore_leases;
mod semaphore_limit;
mod upgrade;

pub use lock_queue::Participant;
pub use multi::{MultiLock, MultiLockGuard};
pub use mutex::{Mutex, MutexGuard};
pub use rw::{ReadGuard, RwLock, UpgradableGuard, WriteGuard};
pub use semaphore::{Permit, Semaphore};
pub use semaphore_limit::Limit;
