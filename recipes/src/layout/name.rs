//! Names of znodes for keys that come from outside.

use std::fmt::Write;

use zk_proto::path::is_path_character;

use super::is_reserved_name;

/// Makes the name of one znode from any text, such as the id of an order or the name of a user.
///
/// Different keys get different names, and an ordinary key stays as it is. The function
/// percent-encodes the UTF-8 bytes of `%`, of `/`, and of the characters that ZooKeeper forbids,
/// such as emojis. It also encodes the first dot of `.`, `..` and `.zk-*`. The empty key becomes
/// `%`. All versions of this crate return the same name. [`unescape_name`] is the inverse.
///
/// ```
/// use zk_recipes::escape_name;
/// assert_eq!(escape_name("order-7"), "order-7");
/// assert_eq!(escape_name("7/lock-1"), "7%2Flock-1");
/// assert_eq!(escape_name(".."), "%2E.");
/// ```
#[must_use]
pub fn escape_name(key: &str) -> String {
    if key.is_empty() {
        return EMPTY_KEY_NAME.to_owned();
    }
    let is_special_name = matches!(key, "." | "..") || is_reserved_name(key);
    let mut name = String::with_capacity(key.len());
    for (index, character) in key.char_indices() {
        let is_forbidden = matches!(character, '%' | '/') || !is_path_character(character);
        if is_forbidden || (is_special_name && index == 0) {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                write!(name, "%{byte:02X}").expect("a write to a string cannot fail");
            }
        } else {
            name.push(character);
        }
    }
    name
}

/// Returns the key from which [`escape_name`] has made the name of a znode. Returns `None` if no
/// key has this name, as for a znode that another program has created.
///
/// ```
/// use zk_recipes::unescape_name;
/// assert_eq!(unescape_name("7%2Flock-1").as_deref(), Some("7/lock-1"));
/// assert_eq!(unescape_name("100%"), None);
/// ```
#[must_use]
pub fn unescape_name(name: &str) -> Option<String> {
    if name == EMPTY_KEY_NAME {
        return Some(String::new());
    }
    let mut parts = name.split('%');
    let mut bytes = Vec::from(parts.next()?);
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    let key = String::from_utf8(bytes).ok()?;
    // Without this check, `A` and `%41` would be two znodes for one key.
    (escape_name(&key) == name).then_some(key)
}

const EMPTY_KEY_NAME: &str = "%";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::support::arguments::check_name;

    #[test]
    fn a_name_that_no_key_has_is_refused() {
        for name in [
            "", "a%", "%2", "%zz", "%+1", "%2f", "%41", "%FF", "%é", "a/b", "..",
        ] {
            assert_eq!(unescape_name(name), None, "{name}");
        }
    }

    #[test]
    fn a_name_never_changes() {
        for (key, name) in [
            ("", "%"),
            ("%", "%25"),
            (".", "%2E"),
            (".zk-keep", "%2Ezk-keep"),
            ("🍎\0", "%F0%9F%8D%8E%00"),
            (".Zoë O'Neil@example.com", ".Zoë O'Neil@example.com"),
        ] {
            assert_eq!(escape_name(key), name);
        }
    }

    proptest! {
        #[test]
        fn each_key_gets_a_valid_name_of_its_own(
            start in "(\\.zk-|[./%2E]){0,3}",
            key in "(?s).{0,8}",
        ) {
            for key in [format!("{start}{key}"), start] {
                let name = escape_name(&key);
                prop_assert!(check_name("key", &name).is_ok(), "{name:?}");
                prop_assert_eq!(unescape_name(&name), Some(key));
            }
        }
    }
}
