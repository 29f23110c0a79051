//! Writes the new value with the unknown parts of the stored one.
//!
//! A name identifies a field or an entry of a map, so a value that keeps its name keeps its unknown
//! parts. A value that has lost its place is removed with them, unless it may have a new place.

use std::collections::{BTreeMap, BTreeSet};

use super::Refusal;
use super::reading::{Reading, SKIPPED_STRUCT, declared_names, tags_of};
use super::shape::Kind;
use super::successors::find_successors;
use super::tree::{Content, Edit, Edits, JsonTree, ValueId, format_field};

type TreeRef<'t> = &'t JsonTree<'t>;

/// The unchanged numbers and strings that keep their stored text, which the type may have rounded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LeafTexts {
    All,
    OnlyUnknown,
}

pub(super) fn merge<'t>(
    reading: &'t Reading<'t>,
    stored: TreeRef<'t>,
    old: TreeRef<'t>,
    new: TreeRef<'t>,
    leaf_texts: LeafTexts,
) -> Result<String, Refusal> {
    let mut merge = Merge {
        reading,
        leaf_texts,
        root: old.id(),
        kept_count: 0,
        removed: Vec::new(),
        added_kinds: BTreeSet::new(),
        changed: Vec::new(),
    };
    let merged = merge.merge_values(stored, old, new)?;
    match merge.may_have_moved_unknown_parts() {
        true => Err(Refusal::Move),
        false => Ok(merged),
    }
}

struct Merge<'t> {
    reading: &'t Reading<'t>,
    leaf_texts: LeafTexts,
    root: ValueId,
    /// How often the result has got an unknown part.
    kept_count: usize,
    /// The old structs that have unknown parts, and have lost their place.
    removed: Vec<TreeRef<'t>>,
    /// The kinds of the new values in places that the old value lacks.
    added_kinds: BTreeSet<Kind>,
    /// The old and the new object in each place where their texts differ.
    changed: Vec<(TreeRef<'t>, TreeRef<'t>)>,
}

impl<'t> Merge<'t> {
    fn merge_values(
        &mut self,
        stored: TreeRef<'t>,
        old: TreeRef<'t>,
        new: TreeRef<'t>,
    ) -> Result<String, Refusal> {
        if stored.text != old.text {
            return self.merge_by_content(stored, old, new);
        }
        // There is nothing to keep, but a change can be the new place of a removed value. The new
        // text stays as it is, also the white space of a `RawValue`.
        if old.text != new.text {
            self.merge_by_content(stored, old, new)?;
        }
        Ok(new.text.to_owned())
    }

    fn merge_by_content(
        &mut self,
        stored: TreeRef<'t>,
        old: TreeRef<'t>,
        new: TreeRef<'t>,
    ) -> Result<String, Refusal> {
        let has_unknown_part = self.reading.has_unknown_part(stored);
        let is_unchanged = old.text == new.text;
        match (&old.content, &new.content) {
            _ if has_unknown_part && !stored.is_leaf() && self.reading.is_untraced(stored) => {
                self.merge_untraced(stored, old, new)
            }
            (Content::Object(_), Content::Object(_)) => self.merge_objects(stored, old, new),
            (Content::Array(old), Content::Array(new)) => self.merge_arrays(old, new),
            _ if is_unchanged && (has_unknown_part || self.leaf_texts == LeafTexts::All) => {
                self.kept_count += usize::from(has_unknown_part);
                Ok(stored.text.to_owned())
            }
            _ => {
                self.on_removed(old);
                self.on_added(new);
                Ok(new.text.to_owned())
            }
        }
    }

    /// The unknown parts have no known place in the new value, so only the stored text keeps them.
    fn merge_untraced(
        &mut self,
        stored: TreeRef<'t>,
        old: TreeRef<'t>,
        new: TreeRef<'t>,
    ) -> Result<String, Refusal> {
        if old.to_canonical_text() != new.to_canonical_text() {
            if !["null", "[]", "{}"].contains(&new.text) {
                return Err(Refusal::Form);
            }
            self.on_removed(old);
            return Ok(new.text.to_owned());
        }
        self.kept_count += 1;
        let mut written_names = BTreeSet::new();
        old.visit(&mut |value| written_names.extend(value.fields().map(|(name, _)| name)));
        let mut removals = Edits::new();
        stored.visit(&mut |object| {
            for (name, value) in object.fields() {
                // The type has read the fields that are untraced, and no others.
                let is_unwritten = self.reading.is_untraced(value) && !written_names.contains(name);
                if is_unwritten && !self.reading.has_unknown_part(value) {
                    removals.insert(value.id(), Edit::Remove);
                }
            }
        });
        match old.has_any_field() {
            true => Ok(stored.to_edited_text(&removals)),
            false => Ok(stored.text.to_owned()),
        }
    }

    fn merge_objects(
        &mut self,
        stored: TreeRef<'t>,
        old: TreeRef<'t>,
        new: TreeRef<'t>,
    ) -> Result<String, Refusal> {
        if old.text != new.text {
            self.changed.push((old, new));
        }
        let kept_before = self.kept_count;
        let mut texts = Vec::new();
        for (name, new_value) in new.fields_in_text_order() {
            let text = if let Some(old_value) = old.field(name) {
                self.merge_values(self.reading.source(old_value), old_value, new_value)?
            } else if let Some(skipped) = self.find_skipped_struct(stored, old, name)
                && matches!(new_value.content, Content::Object(_))
            {
                self.merge_objects(skipped, &SKIPPED_STRUCT, new_value)?
            } else {
                self.on_added(new_value);
                new_value.text.to_owned()
            };
            texts.push(format_field(name, &text));
        }
        for (name, old_value) in old.fields() {
            if new.field(name).is_none() {
                self.on_removed(old_value);
            }
        }
        texts.extend(self.keep_stored_fields(stored, old, new)?);
        if self.kept_count > kept_before && self.is_other_variant(old, new) {
            return Err(Refusal::Variant);
        }
        Ok(format!("{{{}}}", texts.join(",")))
    }

    /// Returns the fields that only the stored object has, and that must stay.
    fn keep_stored_fields(
        &mut self,
        stored: TreeRef<'t>,
        old: TreeRef<'t>,
        new: TreeRef<'t>,
    ) -> Result<Vec<String>, Refusal> {
        let mut texts = Vec::new();
        for (name, value) in stored.fields_in_text_order() {
            if old.field(name).is_some() || !self.reading.has_unknown_part(value) {
                continue;
            }
            let is_written = new.field(name).is_some();
            let is_unknown = self.reading.is_unknown_field(value) || value.is_leaf();
            if is_unknown && !is_written {
                self.kept_count += 1;
                texts.push(format_field(name, value.text));
            } else if !is_unknown && self.reading.is_untraced(value) {
                return Err(Refusal::Form);
            } else if !is_written && let Some(skipped) = self.find_skipped_struct(stored, old, name)
            {
                let text = self.merge_objects(skipped, &SKIPPED_STRUCT, &SKIPPED_STRUCT)?;
                texts.push(format_field(name, &text));
            }
        }
        Ok(texts)
    }

    /// Returns the stored value of a field that has unknown parts, and that the type has skipped.
    fn find_skipped_struct(
        &self,
        stored: TreeRef<'t>,
        old: TreeRef<'t>,
        name: &str,
    ) -> Option<TreeRef<'t>> {
        let is_skipped = old.shape.skipped_fields.contains(&name);
        let value = stored.field(name).filter(|_| is_skipped)?;
        self.reading.has_unknown_part(value).then_some(value)
    }

    /// An untagged enum at the root stands for the forms of one document, so it keeps its fields.
    fn is_other_variant(&self, old: TreeRef<'t>, new: TreeRef<'t>) -> bool {
        if old.id() == SKIPPED_STRUCT.id() {
            return false;
        }
        let has_other_fields =
            old.shape.kind != new.shape.kind || declared_names(old) != declared_names(new);
        tags_of(old) != tags_of(new) || (has_other_fields && old.id() != self.root)
    }

    fn merge_arrays(
        &mut self,
        old: &'t [JsonTree<'t>],
        new: &'t [JsonTree<'t>],
    ) -> Result<String, Refusal> {
        let successors = find_successors(self.reading, old, new)?;
        let predecessors = BTreeMap::from_iter(successors.iter().map(|(old, new)| (*new, *old)));
        for (position, element) in old.iter().enumerate() {
            if !successors.contains_key(&position) {
                self.on_removed(element);
            }
        }
        let mut texts = Vec::new();
        for (position, element) in new.iter().enumerate() {
            let predecessor = predecessors.get(&position).copied();
            if predecessor.is_none() {
                self.on_added(element);
            }
            // An element that has left this position has no unknown parts. It still has the digits
            // of the numbers that the new element shares with it.
            let in_place = (!successors.contains_key(&position)).then_some(position);
            texts.push(match predecessor.or(in_place).and_then(|at| old.get(at)) {
                Some(old) => self.merge_values(self.reading.source(old), old, element)?,
                None => element.text.to_owned(),
            });
        }
        Ok(format!("[{}]", texts.join(",")))
    }

    fn on_removed(&mut self, old: TreeRef<'t>) {
        let stored = self.reading.source(old);
        if !self.reading.has_unknown_part(stored) {
            return;
        }
        if self.reading.is_untraced(stored) {
            old.visit(&mut |value| self.removed.extend(is_struct(value).then_some(value)));
            return;
        }
        self.removed.extend(is_struct(old).then_some(old));
        old.parts().for_each(|part| self.on_removed(part));
    }

    fn on_added(&mut self, new: TreeRef<'t>) {
        new.visit(&mut |value| _ = self.added_kinds.insert(value.shape.kind));
    }

    /// Whether a removed struct may have a new place: the new value has a further struct of its
    /// kind, or another struct has become equal to it.
    fn may_have_moved_unknown_parts(&self) -> bool {
        let kinds = BTreeSet::from_iter(self.removed.iter().map(|old| old.shape.kind));
        let texts = BTreeSet::from_iter(self.removed.iter().map(|old| old.to_canonical_text()));
        let has_become_equal = |(old, new): &(TreeRef<'t>, TreeRef<'t>)| {
            kinds.contains(&new.shape.kind)
                && texts.contains(&new.to_canonical_text())
                && old.to_canonical_text() != new.to_canonical_text()
        };
        !kinds.is_disjoint(&self.added_kinds) || self.changed.iter().any(has_become_equal)
    }
}

const fn is_struct(value: &JsonTree<'_>) -> bool {
    matches!(value.shape.kind, Kind::Struct(_) | Kind::FlatStruct)
}
