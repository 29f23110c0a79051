//! The lines in which idle consumers and the producers of a full queue wait.
//!
//! A line is a lock. Only its holder watches the items, so a change wakes one client instead of
//! all. A line only saves work: a client without a place watches the items itself.

use std::time::Duration;

use tracing::debug;
use zk_client::Handle;

use crate::core::contest::{Contest, within};
use crate::core::holding::Holding;
use crate::core::lock_options::LockOptions;
use crate::layout::LockKind;

/// The longest wait in a line. Without this limit, a first client that is killed, paused or not
/// polled would block all others.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Waits for the first place in the line at `path`. Leaves the line and returns `None` after
/// [`WAIT_MAX`] or an error.
pub(super) async fn wait_until_first(zk: &Handle, path: &str) -> Option<Holding> {
    let line = Contest::new(zk, path, LockOptions::default());
    let first = within(WAIT_MAX, line.win(LockKind::Lock)).await;
    let first = first.inspect_err(|error| debug!(path, %error, "cannot wait in the line"));
    first.ok().flatten()
}
