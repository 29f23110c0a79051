//! Counts that may be incomplete.

use std::fmt;
use std::ops::Add;

use serde::{Serialize, Serializer};
use serde_json::json;

use crate::ChildList;

/// A number of items, some of which the user may not see. The default is unknown.
///
/// | Case | JSON |
/// |---|---|
/// | complete | `3` |
/// | incomplete | `{"at_least": 3}` |
/// | incomplete, and no item was seen | `null` |
#[derive(Debug, Default, Clone, Copy)]
pub struct ItemCount {
    /// The number of items that were seen.
    pub seen: usize,
    /// Whether there are no others.
    pub is_complete: bool,
}

impl ItemCount {
    /// The number of matching names in a list.
    #[must_use]
    pub const fn of(list: &ChildList) -> Self {
        Self {
            seen: list.names.len() + list.omitted,
            is_complete: !list.is_hidden,
        }
    }

    /// Removes an item that the user may not see.
    pub const fn hide_item(&mut self) {
        self.seen -= 1;
        self.is_complete = false;
    }
}

impl Add for ItemCount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            seen: self.seen + other.seen,
            is_complete: self.is_complete && other.is_complete,
        }
    }
}

impl fmt::Display for ItemCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.is_complete, self.seen) {
            (true, seen) => write!(f, "{seen}"),
            (false, 0) => write!(f, "?"),
            (false, seen) => write!(f, "at least {seen}"),
        }
    }
}

impl Serialize for ItemCount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.is_complete, self.seen) {
            (true, seen) => seen.serialize(serializer),
            (false, 0) => serializer.serialize_none(),
            (false, seen) => json!({ "at_least": seen }).serialize(serializer),
        }
    }
}
