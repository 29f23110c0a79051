//! JSON as a tree whose parts keep their text. A `Value` would round long numbers.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::iter::zip;
use std::mem;
use std::ops::Range;

use serde_json::Value;
use serde_json::value::RawValue;

use super::shape::{Kind, Shape};
use crate::codec::json_encoder::DEPTH_MAX;

/// A JSON value and its text.
pub(super) struct JsonTree<'a> {
    pub(super) text: &'a str,
    pub(super) content: Content<'a>,
    /// How the type has written the value. The shapes of the parts are in the parts.
    pub(super) shape: Shape,
}

pub(super) type Fields<'a> = BTreeMap<String, JsonTree<'a>>;

pub(super) enum Content<'a> {
    Object(Fields<'a>),
    Array(Vec<JsonTree<'a>>),
    /// A scalar, or a value that is nested too deeply for any type to read.
    Leaf,
}

/// Identifies a value among those of all trees: the address of its text.
pub(super) type ValueId = usize;

/// A change of a value. Only [`Edit::Replace`] applies to a value that is no field.
#[derive(Clone, Copy)]
pub(super) enum Edit<'e> {
    Remove,
    Rename(&'e str),
    /// Writes the field a second time, with this JSON.
    Repeat(&'e str),
    Replace(&'e str),
}

pub(super) type Edits<'e> = BTreeMap<ValueId, Edit<'e>>;

impl<'a> JsonTree<'a> {
    /// Parses valid JSON.
    pub(super) fn parse(json: &'a str) -> Self {
        Self::parse_levels(json.trim(), DEPTH_MAX)
    }

    fn parse_levels(text: &'a str, levels: usize) -> Self {
        let parse_part = |part: &'a RawValue| Self::parse_levels(part.get(), levels - 1);
        let content = match text.as_bytes() {
            _ if levels == 0 => None,
            [b'{', ..] => serde_json::from_str::<BTreeMap<String, _>>(text)
                .ok()
                .map(|fields| {
                    let fields = fields.into_iter();
                    Content::Object(Fields::from_iter(
                        fields.map(|(name, part)| (name, parse_part(part))),
                    ))
                }),
            [b'[', ..] => serde_json::from_str::<Vec<_>>(text)
                .ok()
                .map(|parts| Content::Array(parts.into_iter().map(parse_part).collect())),
            _ => None,
        };
        Self {
            text,
            content: content.unwrap_or(Content::Leaf),
            shape: Shape::default(),
        }
    }

    /// Adds the shape of the value from which the text was encoded.
    pub(super) fn with_shape(mut self, shape: Shape) -> Self {
        self.set_shape(shape);
        self
    }

    fn set_shape(&mut self, mut shape: Shape) {
        let part_shapes = mem::take(&mut shape.parts);
        self.shape = shape;
        let mut parts = match &mut self.content {
            Content::Object(fields) => Vec::from_iter(fields.values_mut()),
            Content::Array(elements) => Vec::from_iter(elements),
            Content::Leaf => return,
        };
        // The counts differ for a `RawValue`, which hides its parts from a serializer.
        if parts.len() == part_shapes.len() {
            parts.sort_by_key(|part| part.id());
            zip(parts, part_shapes).for_each(|(part, shape)| part.set_shape(shape));
        }
    }

    pub(super) fn id(&self) -> ValueId {
        self.text.as_ptr().addr()
    }

    /// The ids of this value and of all values in it.
    pub(super) fn id_range(&self) -> Range<ValueId> {
        self.id()..self.id() + self.text.len()
    }

    pub(super) const fn is_leaf(&self) -> bool {
        matches!(self.content, Content::Leaf)
    }

    pub(super) fn is_string(&self) -> bool {
        self.text.starts_with('"')
    }

    /// The fields of an object, in the order of their names. Other values have none.
    pub(super) fn fields(&self) -> impl Iterator<Item = (&String, &Self)> {
        let fields = match &self.content {
            Content::Object(fields) => Some(fields),
            Content::Array(_) | Content::Leaf => None,
        };
        fields.into_iter().flatten()
    }

    pub(super) fn fields_in_text_order(&self) -> Vec<(&String, &Self)> {
        let mut fields = Vec::from_iter(self.fields());
        fields.sort_by_key(|(_, value)| value.id());
        fields
    }

    pub(super) fn field(&self, name: &str) -> Option<&Self> {
        match &self.content {
            Content::Object(fields) => fields.get(name),
            Content::Array(_) | Content::Leaf => None,
        }
    }

    /// The elements of an array. Other values have none.
    pub(super) fn elements(&self) -> &[Self] {
        match &self.content {
            Content::Array(elements) => elements,
            Content::Object(_) | Content::Leaf => &[],
        }
    }

    /// The values of the fields, or the elements.
    pub(super) fn parts(&self) -> impl Iterator<Item = &Self> {
        self.fields().map(|(_, value)| value).chain(self.elements())
    }

    /// Visits this value and all values in it.
    pub(super) fn visit<'t>(&'t self, visitor: &mut impl FnMut(&'t Self)) {
        visitor(self);
        self.parts().for_each(|part| part.visit(visitor));
    }

    /// Whether this value is an object with a field, or contains one.
    pub(super) fn has_any_field(&self) -> bool {
        self.fields().next().is_some() || self.elements().iter().any(Self::has_any_field)
    }

    /// The text, and for a string with the escapes that `serde_json` writes.
    pub(super) fn to_normal_text(&self) -> Cow<'a, str> {
        if self.is_string()
            && self.text.contains('\\')
            && let Ok(string) = serde_json::from_str::<Value>(self.text)
        {
            return string.to_string().into();
        }
        self.text.into()
    }

    /// A text that equal values share. It ignores the order in a set.
    pub(super) fn to_canonical_text(&self) -> String {
        self.to_sorted_text(|array| array.shape.kind == Kind::Set)
    }

    /// Like [`to_canonical_text`](Self::to_canonical_text), for a tree without shapes. Any of its
    /// arrays can be a `HashSet`, which has another order each time.
    pub(super) fn to_unordered_text(&self) -> String {
        self.to_sorted_text(|_| true)
    }

    fn to_sorted_text(&self, is_set: fn(&Self) -> bool) -> String {
        let to_text = |part: &Self| part.to_sorted_text(is_set);
        match &self.content {
            Content::Object(fields) => {
                let fields = fields.iter();
                let texts = fields.map(|(name, value)| format_field(name, &to_text(value)));
                format!("{{{}}}", Vec::from_iter(texts).join(","))
            }
            Content::Array(elements) => {
                let mut texts = Vec::from_iter(elements.iter().map(to_text));
                if is_set(self) {
                    texts.sort_unstable();
                }
                format!("[{}]", texts.join(","))
            }
            Content::Leaf => self.text.to_owned(),
        }
    }

    pub(super) fn to_edited_text(&self, edits: &Edits<'_>) -> String {
        if let Some(Edit::Replace(text)) = edits.get(&self.id()) {
            return (*text).to_owned();
        }
        let mut inner_edits = edits.range(self.id_range());
        if !inner_edits.any(|(id, _)| *id != self.id()) {
            return self.text.to_owned();
        }
        if let Content::Array(elements) = &self.content {
            let texts = elements.iter().map(|element| element.to_edited_text(edits));
            return format!("[{}]", Vec::from_iter(texts).join(","));
        }
        let mut texts = Vec::new();
        for (name, value) in self.fields_in_text_order() {
            let text = value.to_edited_text(edits);
            match edits.get(&value.id()) {
                Some(Edit::Remove) => {}
                Some(Edit::Rename(name)) => texts.push(format_field(name, &text)),
                Some(Edit::Repeat(second)) => {
                    texts.extend([format_field(name, &text), format_field(name, second)]);
                }
                Some(Edit::Replace(_)) | None => texts.push(format_field(name, &text)),
            }
        }
        format!("{{{}}}", texts.join(","))
    }
}

pub(super) fn format_field(name: &str, json: &str) -> String {
    format!("{}:{json}", Value::from(name))
}
