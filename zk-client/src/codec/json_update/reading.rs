//! How a type has read the stored JSON: which parts it has ignored, and where it writes the others.
//!
//! A stored field that the old value lacks is one of these:
//!
//! | The type | Example | The unknown fields in it |
//! |---|---|---|
//! | ignores it | a field of a newer version | stay with it |
//! | skips it for its value | `skip_serializing_if` | stay under its name |
//! | writes it under another name | `alias`, the key of a map | go to that name |
//! | never writes it | `skip_serializing` | are removed with it |
//!
//! If the place of a stored value in the old one stays uncertain, the value is *untraced*.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem;
use std::rc::Rc;
use std::sync::LazyLock;

use super::Refusal;
use super::pairing::{contains, is_written_whole, pair_elements};
use super::probe::{Class, Prober, Question, REPEAT_FIELD, REPLACE_STRING};
use super::shape::Kind;
use super::tree::{Content, Edit, JsonTree, ValueId};

/// The old value of a struct that `skip_serializing_if` has left out.
pub(super) static SKIPPED_STRUCT: LazyLock<JsonTree<'_>> = LazyLock::new(|| JsonTree::parse("{}"));

/// The search for the new name of a field compares it with at most this many fields.
const NEW_NAMES_MAX: usize = 16;

type TreeRef<'t> = &'t JsonTree<'t>;

#[derive(Default)]
pub(super) struct Reading<'t> {
    /// The stored value of each old value whose text can differ.
    sources: BTreeMap<ValueId, TreeRef<'t>>,
    /// The stored values of the fields that the type ignores.
    unknown_fields: BTreeSet<ValueId>,
    /// The stored strings that the type takes as it takes any string that it does not know.
    unknown_strings: BTreeSet<ValueId>,
    untraced: BTreeSet<ValueId>,
}

impl<'t> Reading<'t> {
    pub(super) fn find(
        prober: Prober<'t>,
        stored: TreeRef<'t>,
        old: TreeRef<'t>,
    ) -> Result<Self, Refusal> {
        let mut search = Search::new(prober, old);
        search.trace(stored, old);
        while !search.fields.is_empty() {
            search.examine_fields()?;
        }
        let unknown_strings = search.prober.find_ignored(search.strings)?;
        search.reading.unknown_strings = unknown_strings.into_keys().collect();
        Ok(search.reading)
    }

    /// The stored value of an old value. Without one, the old value is its own source.
    pub(super) fn source(&self, old: TreeRef<'t>) -> TreeRef<'t> {
        self.sources.get(&old.id()).copied().unwrap_or(old)
    }

    pub(super) fn is_unknown_field(&self, stored: &JsonTree<'_>) -> bool {
        self.unknown_fields.contains(&stored.id())
    }

    pub(super) fn is_untraced(&self, stored: &JsonTree<'_>) -> bool {
        self.untraced.contains(&stored.id())
    }

    /// Whether a stored value is unknown, or has an unknown part at any depth.
    pub(super) fn has_unknown_part(&self, stored: &JsonTree<'_>) -> bool {
        let has_any = |ids: &BTreeSet<ValueId>| ids.range(stored.id_range()).next().is_some();
        has_any(&self.unknown_fields) || has_any(&self.unknown_strings)
    }
}

struct Search<'t> {
    prober: Prober<'t>,
    reading: Reading<'t>,
    /// The names of the fields and of the tags, and the strings, of the whole old value.
    old_names: BTreeSet<&'t str>,
    tag_names: BTreeSet<&'t str>,
    old_strings: BTreeSet<&'t str>,
    /// The fields and strings that the type may have ignored.
    fields: Vec<StoredField<'t>>,
    strings: Vec<Question<'t>>,
}

/// A stored field that no old field is known to come from.
struct StoredField<'t> {
    class: Class,
    value: TreeRef<'t>,
    /// `None` in an untraced value.
    parent: Option<Rc<OldParent<'t>>>,
    /// Otherwise no string in the field has an effect, so a probe would call each one unknown.
    may_be_written: bool,
}

/// The old object that lacks a stored field.
struct OldParent<'t> {
    kind: Kind,
    /// Its fields that the stored object lacks, if they have fields themselves.
    new_fields: Vec<(&'t String, TreeRef<'t>)>,
}

impl<'t> StoredField<'t> {
    fn to_question(&self, edit: Edit<'t>) -> Question<'t> {
        let (class, value) = (self.class, self.value.id());
        Question { class, value, edit }
    }

    /// The only old field that can be this field under another name.
    fn find_new_name(&self) -> Option<(&'t String, TreeRef<'t>)> {
        match self.parent.as_ref()?.new_fields.as_slice() {
            [only] => Some(*only),
            fields if fields.len() > NEW_NAMES_MAX => None,
            fields => {
                let mut fields = fields.iter().filter(|(_, old)| contains(self.value, old));
                fields.next().copied().filter(|_| fields.next().is_none())
            }
        }
    }

    /// For a field that the type reads: whether its struct certainly writes it under no name.
    fn is_never_written(&self) -> bool {
        self.parent.as_ref().is_some_and(|parent| {
            matches!(parent.kind, Kind::Struct(_)) && parent.new_fields.is_empty()
        })
    }
}

impl<'t> Search<'t> {
    fn new(prober: Prober<'t>, old: TreeRef<'t>) -> Self {
        let mut old_names = BTreeSet::new();
        let mut tag_names = BTreeSet::new();
        let mut old_strings = BTreeSet::new();
        old.visit(&mut |value| {
            old_names.extend(value.fields().map(|(name, _)| name.as_str()));
            tag_names.extend(tags_of(value).into_iter().map(|(name, _)| name));
            old_strings.extend(value.is_string().then_some(value.text));
        });
        Self {
            prober,
            reading: Reading::default(),
            old_names,
            tag_names,
            old_strings,
            fields: Vec::new(),
            strings: Vec::new(),
        }
    }

    /// Records that the type has made `old` from `stored`, and does the same for their parts.
    fn trace(&mut self, stored: TreeRef<'t>, old: TreeRef<'t>) {
        if stored.text == old.text {
            return;
        }
        self.reading.sources.insert(old.id(), stored);
        let class = hash(old.shape.rust_type);
        match (&stored.content, &old.content) {
            (Content::Object(_), Content::Object(_)) => self.trace_fields(stored, old),
            (Content::Array(stored_elements), Content::Array(old_elements)) => {
                match pair_elements(stored_elements, old_elements) {
                    Some(pairs) => pairs
                        .into_iter()
                        .for_each(|(from, to)| self.trace(from, to)),
                    None if is_written_whole(stored, old) => {}
                    None => self.add_untraced(stored, class, true),
                }
            }
            (Content::Leaf, _) if stored.is_string() && stored.to_normal_text() != old.text => {
                self.add_string(stored, class);
            }
            (Content::Leaf, _) => {}
            _ => self.add_untraced(stored, class, true),
        }
    }

    fn trace_fields(&mut self, stored: TreeRef<'t>, old: TreeRef<'t>) {
        let kind = old.shape.kind;
        let object_class = match kind {
            Kind::Other => hash(Vec::from_iter(stored.fields().map(|(name, _)| name))),
            _ => hash((old.shape.rust_type, kind, tags_of(old), declared_names(old))),
        };
        let new_fields = old
            .fields()
            .filter(|(name, value)| stored.field(name).is_none() && value.has_any_field());
        let new_fields = new_fields.collect();
        let parent = Rc::new(OldParent { kind, new_fields });
        for (name, value) in stored.fields() {
            // All entries of a map have one class.
            let class = hash((object_class, (kind != Kind::Map).then_some(name)));
            if let Some(old_value) = old.field(name) {
                self.trace(value, old_value);
            } else if !old.shape.skipped_fields.contains(&name.as_str()) {
                let parent = Some(Rc::clone(&parent));
                self.fields.push(StoredField {
                    class,
                    value,
                    parent,
                    may_be_written: false,
                });
            } else if matches!(value.content, Content::Object(_)) {
                self.trace_fields(value, &SKIPPED_STRUCT);
            } else {
                self.add_untraced(value, class, true);
            }
        }
    }

    fn add_untraced(&mut self, stored: TreeRef<'t>, class: Class, may_be_written: bool) {
        self.reading.untraced.insert(stored.id());
        if may_be_written
            && stored.is_string()
            && !self.old_strings.contains(&*stored.to_normal_text())
        {
            self.add_string(stored, class);
        }
        for element in stored.elements() {
            self.add_untraced(element, hash(class), may_be_written);
        }
        let signature = stored.fields().map(|(name, value)| {
            let is_tag = self.tag_names.contains(name.as_str());
            (name, is_tag.then_some(value.text))
        });
        let object_class = hash((class, Vec::from_iter(signature)));
        for (name, value) in stored.fields() {
            self.fields.push(StoredField {
                class: hash((object_class, name)),
                value,
                parent: None,
                may_be_written: may_be_written && self.old_names.contains(name.as_str()),
            });
        }
    }

    fn add_string(&mut self, stored: TreeRef<'t>, class: Class) {
        self.strings.push(Question {
            class,
            value: stored.id(),
            edit: REPLACE_STRING,
        });
    }

    /// Decides about the fields that are found so far. Their parts can add further fields.
    fn examine_fields(&mut self) -> Result<(), Refusal> {
        let mut fields = mem::take(&mut self.fields);
        let repeat = |field: &StoredField<'t>| field.to_question(REPEAT_FIELD);
        let unknown = self.prober.find_ignored(fields.iter().map(repeat))?;
        self.reading.unknown_fields.extend(unknown.keys());
        fields.retain(|field| !unknown.contains_key(&field.value.id()));
        fields.retain(|field| !field.is_never_written());
        // A leaf that the type has moved or dropped has no place for anything unknown.
        fields.retain(|field| field.parent.is_none() || field.value.has_any_field());

        let renamed = self.find_renamed(&fields)?;
        for field in fields {
            match renamed.get(&field.value.id()) {
                Some(old) if !self.reading.sources.contains_key(&old.id()) => {
                    self.trace(field.value, old);
                }
                _ => self.add_untraced(field.value, field.class, field.may_be_written),
            }
        }
        Ok(())
    }

    /// Returns the old values of the fields that the type writes under another name. The value
    /// changes without such a field, and does not change if the field has that name.
    fn find_renamed(
        &mut self,
        fields: &[StoredField<'t>],
    ) -> Result<BTreeMap<ValueId, TreeRef<'t>>, Refusal> {
        let mut removals = Vec::new();
        let mut renames = Vec::new();
        let mut old_values = BTreeMap::new();
        for field in fields {
            if let Some((name, old)) = field.find_new_name() {
                removals.push(field.to_question(Edit::Remove));
                renames.push(field.to_question(Edit::Rename(name)));
                old_values.insert(field.value.id(), old);
            }
        }
        let unwritten = self.prober.find_ignored(removals)?;
        let renamed = self.prober.find_ignored(renames)?;
        old_values.retain(|id, _| renamed.contains_key(id) && !unwritten.contains_key(id));
        Ok(old_values)
    }
}

/// The fields of an object that name the variants of its enums, with their texts.
pub(super) fn tags_of<'t>(object: TreeRef<'t>) -> Vec<(&'t str, &'t str)> {
    let tags = object.fields().filter(|(_, value)| value.shape.is_tag());
    Vec::from_iter(tags.map(|(name, value)| (name.as_str(), value.text)))
}

/// The names of the fields that a [`Kind::Struct`] can write. They differ between variants.
pub(super) fn declared_names<'t>(object: TreeRef<'t>) -> BTreeSet<&'t str> {
    if !matches!(object.shape.kind, Kind::Struct(_)) {
        return BTreeSet::new();
    }
    let written = object.fields().map(|(name, _)| name.as_str());
    let skipped = object.shape.skipped_fields.iter().copied();
    written.chain(skipped).collect()
}

fn hash(value: impl Hash) -> Class {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
