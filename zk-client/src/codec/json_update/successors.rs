//! What an update has done to the elements of an array.
//!
//! An element has no name, so only its whole value identifies it. A changed element cannot be told
//! from a removed one and an added one, however similar the two are.

use std::collections::BTreeMap;
use std::iter::zip;

use super::Refusal;
use super::reading::Reading;
use super::tree::JsonTree;

/// The positions of the elements that have one value.
#[derive(Default)]
struct EqualElements {
    old: Vec<usize>,
    new: Vec<usize>,
}

/// Returns the new position of each unchanged element, by its old position. Fails unless each
/// element with unknown parts is clearly unchanged or clearly removed.
pub(super) fn find_successors<'t>(
    reading: &Reading<'t>,
    old: &'t [JsonTree<'t>],
    new: &[JsonTree<'_>],
) -> Result<BTreeMap<usize, usize>, Refusal> {
    let mut groups = BTreeMap::<String, EqualElements>::new();
    for (position, element) in old.iter().enumerate() {
        let group = groups.entry(element.to_canonical_text()).or_default();
        group.old.push(position);
    }
    for (position, element) in new.iter().enumerate() {
        let group = groups.entry(element.to_canonical_text()).or_default();
        group.new.push(position);
    }
    let mut successors = BTreeMap::new();
    for group in groups.values() {
        successors.extend(zip(group.old.clone(), group.new.clone()));
    }
    let has_added = successors.len() < new.len();
    let has_removed = successors.len() < old.len();
    let is_reordered = !successors.values().is_sorted();

    for group in groups.values() {
        let elements = group.old.iter().filter_map(|position| old.get(*position));
        let sources = Vec::from_iter(elements.map(|element| reading.source(element)));
        if !sources
            .iter()
            .any(|source| reading.has_unknown_part(source))
        {
            continue;
        }
        let are_interchangeable = sources
            .array_windows()
            .all(|[one, next]| one.text == next.text);
        let is_clear = if has_added && has_removed && group.old != group.new {
            // The added elements can be changed ones, and a change can produce any value.
            false
        } else if group.new.len() == group.old.len() {
            are_interchangeable || !is_reordered
        } else {
            group.new.is_empty() || (are_interchangeable && group.new.len() < group.old.len())
        };
        if !is_clear {
            return Err(Refusal::Element);
        }
    }
    Ok(successors)
}
