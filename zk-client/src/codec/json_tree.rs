//! JSON as a tree whose parts keep their text. A `Value` would round long numbers.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::json_encoder::DEPTH_MAX;

/// A JSON value and its text.
pub(super) struct JsonTree<'a> {
    pub(super) text: &'a str,
    pub(super) content: Content<'a>,
}

pub(super) type Fields<'a> = BTreeMap<String, JsonTree<'a>>;

pub(super) enum Content<'a> {
    Object(Fields<'a>),
    Array(Vec<JsonTree<'a>>),
    /// A scalar, or a value that is nested too deeply for any type to read.
    Leaf,
}

/// How many leaves that two trees have at the same positions are equal, and how many differ.
#[derive(Clone, Copy, Default)]
pub(super) struct Likeness {
    pub(super) equal: usize,
    pub(super) different: usize,
}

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
        let content = content.unwrap_or(Content::Leaf);
        Self { text, content }
    }

    /// A text that equal values share. It ignores the order in arrays, because a `HashSet` has
    /// another order each time.
    pub(super) fn to_canonical_text(&self) -> String {
        match &self.content {
            Content::Object(fields) => {
                let to_text =
                    |(name, value): (_, &Self)| format!("{name:?}:{}", value.to_canonical_text());
                let texts = Vec::from_iter(fields.iter().map(to_text));
                format!("{{{}}}", texts.join(","))
            }
            Content::Array(elements) => {
                let mut texts = Vec::from_iter(elements.iter().map(Self::to_canonical_text));
                texts.sort_unstable();
                format!("[{}]", texts.join(","))
            }
            Content::Leaf => self.text.to_owned(),
        }
    }

    pub(super) fn compare(&self, other: &Self) -> Likeness {
        let pairs: Vec<_> = match (&self.content, &other.content) {
            (Content::Object(own), Content::Object(other)) => own
                .iter()
                .filter_map(|(name, value)| Some((value, other.get(name)?)))
                .collect(),
            (Content::Array(own), Content::Array(other)) => own.iter().zip(other).collect(),
            _ => {
                let is_equal = self.text == other.text;
                return Likeness {
                    equal: is_equal.into(),
                    different: (!is_equal).into(),
                };
            }
        };
        let mut sum = Likeness::default();
        for (own, other) in pairs {
            let likeness = own.compare(other);
            sum.equal += likeness.equal;
            sum.different += likeness.different;
        }
        sum
    }
}

/// Returns the fields in the order of their text.
pub(super) fn in_text_order<'f, 'a>(fields: &'f Fields<'a>) -> Vec<(&'f String, &'f JsonTree<'a>)> {
    let mut fields = Vec::from_iter(fields);
    fields.sort_by_key(|(_, value)| value.text.as_ptr());
    fields
}
