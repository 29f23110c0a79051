//! The names of hosts in DNS.
//!
//! A label can contain only letters, digits and hyphens, and its case does not count. So different
//! ids can look the same there, and then get a hash. A host's label does not depend on the other
//! hosts. Otherwise a name would pass to another machine while resolvers still cache its port.

use crate::support::hash::stable_hash;

/// The maximum length of a label, which is the text between two dots of a name.
const LABEL_BYTES_MAX: usize = 63;
/// The maximum length of a name, without a dot at its end.
const NAME_BYTES_MAX: usize = 253;
const HASH_DIGITS: usize = 16;

/// The first labels of the names of one host.
#[derive(Debug)]
pub(super) struct HostLabels {
    /// The id, with a hyphen for each other character. Other hosts can have the same short label.
    pub(super) short: String,
    /// The short label with a hash. No other host has it.
    pub(super) hashed: String,
    /// Whether the short label is this host's own, because its znode has exactly this name.
    pub(super) owns_short: bool,
}

impl HostLabels {
    /// `service` and `name` are the names of the instance's two znodes. `id` is from its data.
    pub(super) fn of_instance(service: &str, name: &str, id: &str) -> Self {
        let mut labels = Self::new(id, &format!("{service}/{name}"));
        // The znodes `Web` and `web` are one service in DNS, and each can have this child.
        let is_plain_service = service == service.trim_end_matches('.').to_ascii_lowercase();
        labels.owns_short = is_plain_service && labels.short == name && !ends_with_hash(name);
        labels
    }

    pub(super) fn of_fixed_address(address: &str) -> Self {
        Self::new(address, address)
    }

    fn new(id: &str, unique_key: &str) -> Self {
        let start = to_label(id, LABEL_BYTES_MAX - 1 - HASH_DIGITS);
        let hash = stable_hash(unique_key.bytes());
        Self {
            short: to_label(id, LABEL_BYTES_MAX),
            hashed: format!("{start}-{hash:0HASH_DIGITS$x}"),
            owns_short: false,
        }
    }

    /// Whether no other host can have this label.
    pub(super) fn is_own(&self, label: &str) -> bool {
        self.hashed == label || (self.owns_short && self.short == label)
    }
}

fn to_label(id: &str, bytes_max: usize) -> String {
    let mut label = id.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    label.truncate(bytes_max);
    match label.trim_matches('-') {
        "" => "host".into(),
        label => label.to_ascii_lowercase(),
    }
}

fn ends_with_hash(label: &str) -> bool {
    label.rsplit_once('-').is_some_and(|(_, end)| {
        end.len() == HASH_DIGITS && end.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

/// Whether a DNS message can contain this name. Underscores are common in internal names.
pub(super) fn is_valid_name(name: &str) -> bool {
    let is_valid_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_valid_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(is_valid_byte)
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    name.len() <= NAME_BYTES_MAX && name.split('.').all(is_valid_label)
}
