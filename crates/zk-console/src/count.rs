//! Counts that may be incomplete. `page/api.js` formats them.

use std::ops::Add;

use serde::{Serialize, Serializer};
use serde_json::json;

/// A number of items, some of which the console may not have seen. The default is unknown.
///
/// | Case | JSON |
/// |---|---|
/// | complete | `3` |
/// | incomplete | `{"at_least": 3}` |
/// | incomplete, and no item was seen | `null` |
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct ItemCount {
    pub(crate) seen: usize,
    pub(crate) is_complete: bool,
}

impl ItemCount {
    /// Removes an item that the user may not see.
    pub(crate) const fn hide_item(&mut self) {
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

impl Serialize for ItemCount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.is_complete, self.seen) {
            (true, seen) => seen.serialize(serializer),
            (false, 0) => serializer.serialize_none(),
            (false, seen) => json!({ "at_least": seen }).serialize(serializer),
        }
    }
}
