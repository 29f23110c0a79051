//! Merges the layers of a configuration, as RFC 7396 merges a patch.
//!
//! Each scalar and each array keeps its text. A `serde_json::Value` would round long numbers, and
//! would hide a repeated key from the application's type.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use zk_client::__private::{describe_json_error, skip_byte_order_mark};
use zk_client::CodecError;

/// `serde_json` decodes no type that is nested more deeply.
const DEPTH_MAX: usize = 128;

/// JSON in which each part knows its layer.
#[derive(Debug)]
pub struct MergedValue<'a> {
    /// The path of the last layer that has this part.
    layer: &'a str,
    position: FieldPosition,
    content: MergedContent<'a>,
}

/// The place where a field has first appeared. The fields of an object keep this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FieldPosition {
    layer_index: usize,
    field_index: usize,
}

#[derive(Debug)]
enum MergedContent<'a> {
    Object(MergedFields<'a>),
    Leaf(&'a RawValue),
}

/// The order of the table never shows, because [`sort_fields`] precedes each output.
type MergedFields<'a> = HashMap<Cow<'a, str>, MergedValue<'a>>;

/// Borrows the text of a key, unless it has an escape.
#[derive(Deserialize)]
#[serde(transparent)]
struct FieldKey<'a>(#[serde(borrow)] Cow<'a, str>);

/// Merges layers, each of which is a path and its data. An empty layer adds nothing. Returns `None`
/// if the first layer is empty.
///
/// # Errors
/// If a layer is no JSON, or has a key twice in an object.
pub fn merge_layers<'a>(
    layers: impl IntoIterator<Item = (&'a str, &'a [u8])>,
) -> Result<Option<MergedValue<'a>>, CodecError> {
    let mut merged: Option<MergedValue<'a>> = None;
    for (layer_index, (path, data)) in layers.into_iter().enumerate() {
        match (&merged, data) {
            (None, []) => return Ok(None),
            (Some(_), []) => continue,
            _ => {}
        }
        let layer = parse_layer(path, data, layer_index)
            .map_err(|reason| CodecError::new(format!("in the layer {path}: {reason}")))?;
        match &mut merged {
            Some(earlier) => earlier.apply(layer),
            None => merged = Some(layer),
        }
    }
    Ok(merged)
}

/// Returns a key that some object in this JSON has twice.
#[must_use]
pub fn find_repeated_key(json: &RawValue) -> Option<String> {
    let mut level = vec![json];
    for _ in 0..DEPTH_MAX {
        let mut parts = Vec::new();
        for json in level {
            if let Ok(fields) = parse_fields(json) {
                if let Some(key) = find_repeated_field(&fields) {
                    return Some(key.to_owned());
                }
                parts.extend(fields.into_iter().map(|(_, part)| part));
            } else if let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(json.get()) {
                parts.extend(elements);
            }
        }
        level = parts;
    }
    None
}

/// Returns the fields of an object in their order, with all repetitions.
///
/// # Errors
/// If the JSON is no object.
pub fn parse_fields(json: &RawValue) -> serde_json::Result<Vec<(Cow<'_, str>, &RawValue)>> {
    serde_json::Deserializer::from_str(json.get()).deserialize_map(FieldsVisitor)
}

impl<'a> MergedValue<'a> {
    /// Returns the JSON pointer (RFC 6901) of each field that has no fields, with its layer's path.
    #[must_use]
    pub fn sources(&self) -> Vec<(String, &'a str)> {
        let mut sources = Vec::new();
        self.add_sources(String::new(), &mut sources);
        sources
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the parts are valid JSON")
    }

    fn add_sources(&self, pointer: String, sources: &mut Vec<(String, &'a str)>) {
        match &self.content {
            MergedContent::Object(fields) if !fields.is_empty() => {
                for (key, part) in sort_fields(fields) {
                    let key = key.replace('~', "~0").replace('/', "~1");
                    part.add_sources(format!("{pointer}/{key}"), sources);
                }
            }
            _ => sources.push((pointer, self.layer)),
        }
    }

    fn parse(
        layer: &'a str,
        json: &'a RawValue,
        position: FieldPosition,
        depth: usize,
    ) -> Result<Self, String> {
        let mut value = Self {
            layer,
            position,
            content: MergedContent::Leaf(json),
        };
        if !json.get().starts_with('{') {
            return Ok(value);
        }
        if depth == DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} nested objects"));
        }
        let fields = parse_fields(json).map_err(|error| describe_json_error(&error))?;
        let mut parts = MergedFields::with_capacity(fields.len());
        for (field_index, (key, part)) in fields.into_iter().enumerate() {
            let position = FieldPosition {
                field_index,
                ..position
            };
            match parts.entry(key) {
                Entry::Occupied(entry) => return Err(format!("duplicate field `{}`", entry.key())),
                Entry::Vacant(entry) => {
                    entry.insert(Self::parse(layer, part, position, depth + 1)?)
                }
            };
        }
        value.content = MergedContent::Object(parts);
        Ok(value)
    }

    /// Applies a patch. The time depends only on the size of the patch.
    fn apply(&mut self, patch: Self) {
        self.layer = patch.layer;
        match (&mut self.content, patch.content) {
            (MergedContent::Object(fields), MergedContent::Object(patches)) => {
                for (key, patch) in patches {
                    match (fields.entry(key), patch.is_null()) {
                        (Entry::Occupied(entry), true) => drop(entry.remove()),
                        (Entry::Occupied(entry), false) => entry.into_mut().apply(patch),
                        (Entry::Vacant(_), true) => {}
                        (Entry::Vacant(entry), false) => entry.insert(patch).content.remove_nulls(),
                    }
                }
            }
            (content, replacement) => {
                *content = replacement;
                content.remove_nulls();
            }
        }
    }

    fn is_null(&self) -> bool {
        matches!(self.content, MergedContent::Leaf(json) if json.get() == "null")
    }
}

impl MergedContent<'_> {
    /// Turns a patch into the result of applying it to nothing.
    fn remove_nulls(&mut self) {
        if let Self::Object(fields) = self {
            fields.retain(|_, part| {
                part.content.remove_nulls();
                !part.is_null()
            });
        }
    }
}

impl Serialize for MergedValue<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match &self.content {
            MergedContent::Object(fields) => out.collect_map(sort_fields(fields)),
            MergedContent::Leaf(json) => json.serialize(out),
        }
    }
}

fn sort_fields<'f, 'a>(fields: &'f MergedFields<'a>) -> Vec<(&'f str, &'f MergedValue<'a>)> {
    let mut sorted = Vec::from_iter(fields.iter().map(|(key, part)| (&**key, part)));
    sorted.sort_by_cached_key(|(_, part)| part.position);
    sorted
}

fn parse_layer<'a>(
    path: &'a str,
    data: &'a [u8],
    layer_index: usize,
) -> Result<MergedValue<'a>, String> {
    let data = skip_byte_order_mark(data).map_err(|_| "it is UTF-16, expected UTF-8")?;
    let json = serde_json::from_slice(data).map_err(|error| describe_json_error(&error))?;
    let position = FieldPosition {
        layer_index,
        field_index: 0,
    };
    MergedValue::parse(path, json, position, 0)
}

fn find_repeated_field<'f>(fields: &'f [(Cow<'_, str>, &RawValue)]) -> Option<&'f str> {
    let mut seen = BTreeSet::new();
    let mut keys = fields.iter().map(|(key, _)| &**key);
    keys.find(|key| !seen.insert(*key))
}

struct FieldsVisitor;

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = Vec<(Cow<'de, str>, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::new();
        while let Some((FieldKey(key), part)) = map.next_entry()? {
            fields.push((key, part));
        }
        Ok(fields)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Map, Value};

    use super::*;

    fn merge(layers: &[&str]) -> Result<Option<String>, String> {
        let merged = merge_layers(layers.iter().map(|json| ("/p", json.as_bytes())));
        let merged = merged.map_err(|error| error.to_string())?;
        Ok(merged.map(|merged| String::from_utf8(merged.to_json()).unwrap()))
    }

    /// The algorithm of RFC 7396, section 2.
    fn merge_patch(target: &Value, patch: &Value) -> Value {
        let Value::Object(patch) = patch else {
            return patch.clone();
        };
        let mut target = target.as_object().cloned().unwrap_or_default();
        for (key, part) in patch {
            let old = target.remove(key).unwrap_or_default();
            if !part.is_null() {
                target.insert(key.clone(), merge_patch(&old, part));
            }
        }
        target.into()
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![Just(Value::Null), (0..3).prop_map(Value::from)];
        leaf.prop_recursive(3, 20, 3, |part| {
            let fields = prop::collection::btree_map("[ab/~]", part.clone(), 0..4);
            prop_oneof![
                1 => prop::collection::vec(part, 0..2).prop_map(Value::from),
                4 => fields.prop_map(|fields| Map::from_iter(fields).into()),
            ]
        })
    }

    proptest! {
        #[test]
        fn layers_merge_as_in_the_rfc_and_each_field_names_its_last_layer(
            layers in prop::collection::vec(any_json(), 1..5),
        ) {
            let texts = Vec::from_iter(layers.iter().map(Value::to_string));
            let paths = ["0", "1", "2", "3"];
            let named = paths.into_iter().zip(texts.iter().map(String::as_bytes));
            let merged = merge_layers(named).unwrap().unwrap();
            let patches = layers[1..].iter();
            let expected = patches.fold(layers[0].clone(), |old, patch| merge_patch(&old, patch));
            prop_assert_eq!(&serde_json::from_slice::<Value>(&merged.to_json())?, &expected);
            for (pointer, path) in merged.sources() {
                let last = layers.iter().rposition(|layer| layer.pointer(&pointer).is_some());
                prop_assert_eq!(Some(path), last.map(|index| paths[index]));
            }
        }
    }

    #[test]
    fn numbers_keep_their_digits_and_fields_their_order() {
        let first = r#"{"z": 123456789012345678901234567890, "a": 1}"#;
        let merged = merge(&[first, "", "\u{feff}{\"m\": 1.10, \"a\": 2}\r\n"]);
        let expected = r#"{"z":123456789012345678901234567890,"a":2,"m":1.10}"#;
        assert_eq!(merged, Ok(Some(expected.to_owned())));
        assert_eq!(merge(&["", "{}"]), Ok(None));
    }

    #[test]
    fn a_field_that_returns_after_its_removal_comes_last() {
        let first = r#"{"c": 1, "b": {"y": 1, "x": 2}, "a": 3}"#;
        let second = r#"{"e": 4, "c": null, "b": {"w": 5, "y": 6}, "d": 7}"#;
        let merged = merge(&[first, second, r#"{"c": 8, "\u0065": 9}"#]);
        let expected = r#"{"b":{"y":6,"x":2,"w":5},"a":3,"e":9,"d":7,"c":8}"#;
        assert_eq!(merged, Ok(Some(expected.to_owned())));
    }

    #[test]
    fn a_layer_with_a_repeated_key_or_without_json_is_refused() {
        let deep = format!("{}1{}", r#"{"a":"#.repeat(9_999), "}".repeat(9_999));
        for (layer, reason) in [
            (r#"{"a": {"b": 1, "\u0062": 2}}"#, "duplicate field `b`"),
            ("a = 1", "expected value at line 1"),
            (&deep, "more than 128 nested objects"),
        ] {
            let error = merge(&["{}", layer]).unwrap_err();
            assert!(error.contains(&format!("layer /p: {reason}")), "{error}");
        }
    }

    #[test]
    fn a_repeated_key_is_found_in_an_array_and_not_across_objects() {
        let find = |json| find_repeated_key(serde_json::from_str(json).unwrap());
        assert_eq!(find(r#"[1, {"a": [{"b": 1, "b": 1}]}]"#).unwrap(), "b");
        assert_eq!(
            find(r#"[{"a": {"a": 1}}, {"a": "{\"a\":1,\"a\":1}"}]"#),
            None
        );
    }
}
