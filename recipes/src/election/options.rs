//! Options of elections.

use std::time::Duration;

use crate::lock::options::LockOptions;
use crate::support::options::options;

options! {
    /// Options of a [`LeaderLatch`](crate::LeaderLatch) or a
    /// [`LeaderSelector`](crate::LeaderSelector).
    pub(super) ElectionOptions {
        /// Sets the layout, the ACL and the loss policy of the candidate's znode. The id of the
        /// candidate replaces [`LockOptions::data`]. Default: the options of a
        /// [`Mutex`](crate::Mutex).
        lock(LockOptions): LockOptions = LockOptions::default();
        /// Sets how long `run` waits after a term before it campaigns again. Meanwhile this
        /// instance is not a candidate. Default: zero.
        cooldown(Duration): Duration = Duration::ZERO, as "humantime_serde";
        /// Sets how long the handler of `run` may continue after a shutdown or a handover has
        /// begun. It leads meanwhile. Default: zero, so the next candidate leads at once.
        shutdown_grace(Duration): Duration = Duration::ZERO, as "humantime_serde";
        /// Starts the [`watchdog`](crate::Term::watchdog) of each term with this timeout, before
        /// any of your code runs. So the leadership also moves on from a process that has hung
        /// while it waited. The leader must keep calling `watchdog`. Default: none.
        watchdog(Duration): Option<Duration> = None, as "humantime_serde";
    }
}
