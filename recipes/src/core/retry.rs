//! Keeps background tasks alive after temporary errors. No caller could repeat their work.

use std::time::Duration;

use tracing::warn;

use crate::error::{Error, Result};

const PAUSE: Duration = Duration::from_millis(500);

/// Waits before the next attempt. Returns the error if it is permanent.
pub(crate) async fn pause_after(error: Error) -> Result<()> {
    if !error.is_transient() {
        return Err(error);
    }
    warn!(%error, "a request of a recipe has failed; trying again");
    tokio::time::sleep(PAUSE).await;
    Ok(())
}
