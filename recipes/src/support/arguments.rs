//! Checks of the arguments that users pass to recipes. Each error names the argument.

use std::fmt::Debug;
use std::time::Duration;

use zk_proto::Path;
use zk_proto::path::is_path_character;

use crate::error::{Error, Result};
use crate::layout::is_reserved_name;

/// About 100 years. Every clock can add this duration.
pub(crate) const DURATION_MAX: Duration = Duration::from_hours(100 * 365 * 24);

pub(crate) fn invalid_argument(
    name: &'static str,
    value: impl Debug,
    expected: &'static str,
) -> Error {
    let value = format!("{value:?}");
    Error::InvalidArgument {
        name,
        value,
        expected,
    }
}

/// Checks the path of a recipe.
pub(crate) fn check_path(path: &str) -> Result<()> {
    match Path::parse(path) {
        Ok(_) => Ok(()),
        Err(_) => Err(invalid_path(path)),
    }
}

pub(crate) fn invalid_path(path: &str) -> Error {
    let expected = if path.chars().all(is_path_character) {
        "the absolute path of a znode, such as /app/jobs"
    } else {
        "a path without emojis and control characters; escape_name makes a name of any key"
    };
    invalid_argument("path", path, expected)
}

/// Checks the path of a znode that exists only for a time.
pub(crate) fn check_deletable_path(path: &str) -> Result<()> {
    match path {
        "/" => Err(invalid_argument("path", path, "a path below the root")),
        _ => check_path(path),
    }
}

/// Checks a text that becomes the name of a znode.
pub(crate) fn check_name(name: &'static str, value: &str) -> Result<()> {
    let is_one_part = !value.is_empty() && !value.contains('/');
    if is_one_part && !is_reserved_name(value) && Path::parse(&format!("/{value}")).is_ok() {
        return Ok(());
    }
    let expected = "a valid znode name (no slash, emoji, . or ..) that does not begin with .zk-; \
                    escape_name makes one of any key";
    Err(invalid_argument(name, value, expected))
}

/// Checks a duration that is stored or added to a clock.
pub(crate) fn check_duration(name: &'static str, value: Duration) -> Result<()> {
    if value.is_zero() || value > DURATION_MAX {
        return Err(invalid_argument(
            name,
            value,
            "more than zero and at most 100 years",
        ));
    }
    Ok(())
}

/// Checks the time for which an item or a job waits.
pub(crate) fn check_delay(delay: Duration) -> Result<()> {
    if delay > DURATION_MAX {
        return Err(invalid_argument("delay", delay, "at most 100 years"));
    }
    Ok(())
}

/// Checks a fraction of a whole.
pub(crate) fn check_share(name: &'static str, value: f64) -> Result<()> {
    if !(0.0..=1.0).contains(&value) {
        return Err(invalid_argument(name, value, "a number from 0 to 1"));
    }
    Ok(())
}
