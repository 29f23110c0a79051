//! Finds the stored element from which the type has made each old element. Their positions can
//! differ, because a set has its own order.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::iter::zip;

use super::tree::{Content, JsonTree};

/// A stored value, and the old value that the type has made from it.
pub(super) type Pair<'t> = (&'t JsonTree<'t>, &'t JsonTree<'t>);

/// Returns `None` if the texts do not show the pairs.
pub(super) fn pair_elements<'t>(
    stored: &'t [JsonTree<'t>],
    old: &'t [JsonTree<'t>],
) -> Option<Vec<Pair<'t>>> {
    if stored.iter().all(JsonTree::is_leaf) {
        return pair_leaves(stored, old);
    }
    if stored.len() != old.len() {
        return None;
    }
    let mut names = stored.first()?.fields().map(|(name, _)| name);
    if let Some(pairs) = names.find_map(|name| pair_by_key(stored, old, name)) {
        return Some(pairs);
    }
    let are_old_equal = old.array_windows().all(|[one, next]| one.text == next.text);
    let is_in_place = are_old_equal || zip(stored, old).all(|(stored, old)| contains(stored, old));
    is_in_place.then(|| zip(stored, old).collect())
}

/// Pairs equal texts, and then the others in order. The type sees a leaf, so the check of the
/// result finds a wrong pair.
fn pair_leaves<'t>(stored: &'t [JsonTree<'t>], old: &'t [JsonTree<'t>]) -> Option<Vec<Pair<'t>>> {
    let mut unpaired_stored = BTreeMap::<&str, VecDeque<_>>::new();
    for leaf in stored {
        unpaired_stored
            .entry(leaf.text)
            .or_default()
            .push_back(leaf);
    }
    let mut unpaired_old = Vec::new();
    for element in old {
        let equal = unpaired_stored.get_mut(element.text);
        if equal.and_then(VecDeque::pop_front).is_none() {
            unpaired_old.push(element);
        }
    }
    let mut unpaired_stored = Vec::from_iter(unpaired_stored.into_values().flatten());
    unpaired_stored.sort_by_key(|leaf| leaf.id());
    (stored.len() == old.len()).then(|| zip(unpaired_stored, unpaired_old).collect())
}

/// Succeeds if each element has a value of its own in the field `name`, in both arrays.
fn pair_by_key<'t>(
    stored: &'t [JsonTree<'t>],
    old: &'t [JsonTree<'t>],
    name: &str,
) -> Option<Vec<Pair<'t>>> {
    let key_of = |element: &'t JsonTree<'t>| -> Option<Cow<'t, str>> {
        Some(element.field(name)?.to_normal_text())
    };
    let mut stored_by_key = BTreeMap::new();
    for element in stored {
        stored_by_key.insert(key_of(element)?, element);
    }
    let pair = |old| Some((stored_by_key.remove(&key_of(old)?)?, old));
    old.iter().map(pair).collect()
}

/// Whether `stored` has each leaf of `old`, in the same place. A missing field counts as null.
pub(super) fn contains(stored: &JsonTree<'_>, old: &JsonTree<'_>) -> bool {
    match (&stored.content, &old.content) {
        (Content::Object(stored), Content::Object(old)) => {
            old.iter().all(|(name, old)| match stored.get(name) {
                Some(stored) => contains(stored, old),
                None => old.text == "null",
            })
        }
        (Content::Array(stored), Content::Array(old)) => {
            stored.len() == old.len() && zip(stored, old).all(|(stored, old)| contains(stored, old))
        }
        _ => stored.to_normal_text() == old.text || is_rounded(stored.text, old.text),
    }
}

/// Whether `old` has each field and each leaf as often as `stored`, in any place. The type has then
/// written all that it has read, and the pairs do not matter.
pub(super) fn is_written_whole(stored: &JsonTree<'_>, old: &JsonTree<'_>) -> bool {
    let old_counts = count_parts(old);
    let mut stored_counts = count_parts(stored).into_iter();
    stored_counts.all(|(part, count)| old_counts.get(&part) >= Some(&count))
}

/// Counts the fields and elements by their name, and by their text if they are leaves.
fn count_parts<'t>(tree: &'t JsonTree<'t>) -> BTreeMap<(&'t str, Cow<'t, str>), usize> {
    let mut counts = BTreeMap::new();
    tree.visit(&mut |value| {
        let fields = value.fields().map(|(name, part)| (name.as_str(), part));
        for (name, part) in fields.chain(value.elements().iter().map(|part| ("", part))) {
            let text = part.is_leaf().then(|| part.to_normal_text());
            *counts.entry((name, text.unwrap_or_default())).or_default() += 1;
        }
    });
    counts
}

/// Whether `old` is the number `stored` as a float.
fn is_rounded(stored: &str, old: &str) -> bool {
    let numbers = (stored.parse::<f32>(), old.parse::<f32>());
    old.contains(['.', 'e']) && matches!(numbers, (Ok(stored), Ok(old)) if stored == old)
}
