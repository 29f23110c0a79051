//! Reads and changes JSON objects that other programs may have extended.
//!
//! Decoding and encoding an object would drop unknown fields, reorder the others and round long
//! numbers. So this module replaces only the bytes of the fields that change.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use zk_client::__private::decode_json;
use zk_client::CodecError;

use crate::error::Result;

/// Reads an enum whose variants have no fields. `null`, or a variant of a later release, counts as
/// the default.
pub(crate) fn read_variant_or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(
    json: D,
) -> Result<T, D::Error> {
    let variant = Value::deserialize(json)?;
    Ok(T::deserialize(variant).unwrap_or_default())
}

/// Returns `None` if the data is no JSON object.
pub(super) fn parse_object(data: &[u8]) -> Option<Map<String, Value>> {
    decode_json(data).ok()
}

/// Sets the fields of `changes` in a JSON object.
pub(crate) fn set_fields(object: &[u8], changes: &impl Serialize) -> Result<Vec<u8>> {
    let changes = serde_json::to_value(changes).map_err(CodecError::new)?;
    patch_object(object, b"{}", changes.to_string().as_bytes())
}

/// Applies the difference between the objects `old` and `new` to a JSON object. All other bytes
/// stay.
pub(crate) fn patch_object(object: &[u8], old: &[u8], new: &[u8]) -> Result<Vec<u8>> {
    let old = StoredObject::parse(old)?.fields;
    let new = StoredObject::parse(new)?.fields;
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();

    let mut object = object.to_vec();
    for name in names {
        let [old, new] = [&old, &new].map(|fields| fields.get(name).map(|value| value.get()));
        if old == new {
            continue;
        }
        let stored = StoredObject::parse(&object)?;
        if let Some(edit) = stored.edit_field(name, old, new)? {
            object.splice(edit.range, edit.text);
        }
    }
    Ok(object)
}

/// The replacement of a range of bytes.
struct TextEdit {
    range: Range<usize>,
    text: Vec<u8>,
}

/// The text of an object, and the values of its fields as slices of this text.
struct StoredObject<'a> {
    text: &'a [u8],
    fields: BTreeMap<String, &'a RawValue>,
}

impl<'a> StoredObject<'a> {
    fn parse(text: &'a [u8]) -> Result<Self> {
        let fields = decode_json(text)?;
        Ok(Self { text, fields })
    }

    /// Returns the edit that changes a field from `old` to `new`, unless the text can stay.
    fn edit_field(
        &self,
        name: &str,
        old: Option<&str>,
        new: Option<&str>,
    ) -> Result<Option<TextEdit>> {
        let edit = match (self.fields.get(name), new) {
            (None, None) => return Ok(None),
            (None, Some(new)) => self.append_field(name, new),
            (Some(stored), Some(new)) => self.replace_value(stored, old, new)?,
            (Some(stored), None) => self.remove_field(stored),
        };
        Ok(Some(edit))
    }

    fn append_field(&self, name: &str, value: &str) -> TextEdit {
        let closing_brace = self.text.trim_ascii_end().len() - 1;
        let comma = if self.fields.is_empty() { "" } else { "," };
        let quoted_name = Value::from(name);
        TextEdit {
            range: closing_brace..closing_brace,
            text: format!("{comma}{quoted_name}:{value}").into(),
        }
    }

    /// Patches a nested object, and replaces any other value as a whole.
    fn replace_value(&self, stored: &RawValue, old: Option<&str>, new: &str) -> Result<TextEdit> {
        let stays_object = new.starts_with('{') && stored.get().starts_with('{');
        let text = match old {
            Some(old) if stays_object && old.starts_with('{') => {
                patch_object(stored.get().as_bytes(), old.as_bytes(), new.as_bytes())?
            }
            _ => new.into(),
        };
        let range = self.range_of(stored);
        Ok(TextEdit { range, text })
    }

    /// Removes a field with the comma before it. The first field loses the comma after it.
    fn remove_field(&self, stored: &RawValue) -> TextEdit {
        let end = self.range_of(stored).end;
        let ends = self.fields.values().map(|value| self.range_of(value).end);
        if let Some(previous_end) = ends.filter(|other_end| *other_end < end).max() {
            return TextEdit {
                range: previous_end..end,
                text: Vec::new(),
            };
        }

        let comma = self.text.iter().skip(end).position(|byte| *byte == b',');
        let separator_length = comma.map_or(0, |offset| offset + 1);
        TextEdit {
            range: 0..end + separator_length,
            text: "{".into(),
        }
    }

    /// Where the value of a field is in the text.
    fn range_of(&self, value: &RawValue) -> Range<usize> {
        let start = value.get().as_ptr().addr() - self.text.as_ptr().addr();
        start..start + value.get().len()
    }
}
