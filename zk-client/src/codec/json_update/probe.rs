//! Finds out what a type does with a part of the stored JSON, by decoding an edited copy.
//!
//! Watching which fields the type skips would not do, because `serde` hides that for flattened
//! fields and for most enums.

use std::collections::BTreeMap;
use std::iter::zip;

use super::Refusal;
use super::tree::{Content, Edit, Edits, JsonTree, ValueId};

/// A struct refuses a field that it knows and that comes twice, even if it never writes the field.
/// A map takes the second value, and then fails or has changed.
pub(super) const REPEAT_FIELD: Edit<'_> = Edit::Repeat(r#"[{"":[]},0]"#);

/// An enum with a variant for all unknown names takes this string as it takes any other of them.
pub(super) const REPLACE_STRING: Edit<'_> = Edit::Replace(r#""\u0000?""#);

/// An update decodes at most this many bytes of copies, or [`PROBES_MIN`] copies if that is more.
/// So its cost is linear for any data. The usual update needs one copy.
const PROBED_BYTES_MAX: usize = 8 << 20;
const PROBES_MIN: usize = 128;

/// Decodes JSON as the type, and encodes the value.
pub(super) type EncodeAgainFn = fn(&str) -> Option<String>;

/// A hash that stands for a place in the type. The edits of one class have the same effect, so the
/// elements of a long array need no more probes than one element.
pub(super) type Class = u64;

/// An edit whose effect is in question.
pub(super) struct Question<'e> {
    pub(super) class: Class,
    pub(super) value: ValueId,
    pub(super) edit: Edit<'e>,
}

pub(super) struct Prober<'t> {
    encode_again: EncodeAgainFn,
    stored: &'t JsonTree<'t>,
    old: &'t JsonTree<'t>,
    probes_left: usize,
}

impl<'t> Prober<'t> {
    pub(super) fn new(
        encode_again: EncodeAgainFn,
        stored: &'t JsonTree<'t>,
        old: &'t JsonTree<'t>,
    ) -> Self {
        Self {
            encode_again,
            stored,
            old,
            probes_left: (PROBED_BYTES_MAX / stored.text.len().max(1)).max(PROBES_MIN),
        }
    }

    /// Returns the edits that leave the decoded value unchanged.
    pub(super) fn find_ignored<'e>(
        &mut self,
        questions: impl IntoIterator<Item = Question<'e>>,
    ) -> Result<Edits<'e>, Refusal> {
        let mut classes = BTreeMap::<Class, Vec<_>>::new();
        for Question { class, value, edit } in questions {
            classes.entry(class).or_default().push((value, edit));
        }
        let classes = Vec::from_iter(classes.into_values());
        let mut ignored = Edits::new();
        let mut groups = vec![classes.as_slice()];
        while let Some(group) = groups.pop() {
            let edits = Edits::from_iter(group.iter().flatten().copied());
            if edits.is_empty() || self.is_ignored(&edits)? {
                ignored.extend(edits);
            } else if group.len() > 1 {
                let (first, second) = group.split_at(group.len() / 2);
                groups.extend([first, second]);
            }
        }
        Ok(ignored)
    }

    fn is_ignored(&mut self, edits: &Edits<'_>) -> Result<bool, Refusal> {
        self.probes_left = self.probes_left.checked_sub(1).ok_or(Refusal::Effort)?;
        let (stored, old) = (self.stored, self.old);
        let edited = stored.to_edited_text(edits);
        Ok(decodes_to(self.encode_again, &edited, stored.text, old))
    }
}

/// Whether `json` is the same value as `original`, which has been encoded again as `expected`.
pub(super) fn decodes_to(
    encode_again: EncodeAgainFn,
    json: &str,
    original: &str,
    expected: &JsonTree<'_>,
) -> bool {
    let Some(found) = encode_again(json) else {
        return false;
    };
    if found == expected.text {
        return true;
    }
    // A default such as the time or a random id differs after each decoding.
    let Some(control) = encode_again(original) else {
        return false;
    };
    let (found, control) = (JsonTree::parse(&found), JsonTree::parse(&control));
    is_equal_where_stable(&found, expected, &control)
}

/// Whether `found` equals `expected`, except where `control` differs from `expected` too.
fn is_equal_where_stable(
    found: &JsonTree<'_>,
    expected: &JsonTree<'_>,
    control: &JsonTree<'_>,
) -> bool {
    match (&found.content, &expected.content, &control.content) {
        _ if found.text == expected.text => true,
        (Content::Object(found), Content::Object(expected), Content::Object(control))
            if expected.keys().eq(control.keys()) =>
        {
            let mut parts = zip(found.values(), zip(expected.values(), control.values()));
            found.keys().eq(expected.keys())
                && parts.all(|(found, (expected, control))| {
                    is_equal_where_stable(found, expected, control)
                })
        }
        _ => {
            let expected = expected.to_unordered_text();
            found.to_unordered_text() == expected || control.to_unordered_text() != expected
        }
    }
}
