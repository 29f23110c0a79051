//! The settings that an operator can change while the service runs.

use serde::{Deserialize, Serialize};

pub(crate) const SETTINGS_PATH: &str = "/examples/web_service/settings";

/// Unknown fields are allowed, so that a newer version can add some.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The limit for the sum of an order's payments.
    pub(crate) max_order_cents: u32,
}

/// An instance keeps its last valid settings if this rejects the new ones.
pub(crate) fn check_settings(settings: &Settings) -> Result<(), &'static str> {
    if settings.max_order_cents == 0 {
        return Err("max_order_cents must not be 0");
    }
    Ok(())
}
