//! Values that many clients share.

mod atomic;
mod ids;
mod shared;
mod worker;

pub use atomic::{AtomicInteger, AtomicLong, AtomicValue, ValueOptions};
pub use ids::{IdAllocator, IdOptions};
pub use shared::{SharedCount, SharedValue};
pub use worker::{WorkerId, WorkerIds};
