//! Encodes a changed value, and keeps the parts of the stored JSON that its type does not know.
//!
//! ```text
//!  stored  {"threads":1,"tls":true}   what the znode has
//!  old     {"threads":1}              stored, decoded and encoded again
//!  new     {"threads":2}              the changed value
//!  result  {"threads":2,"tls":true}
//! ```
//!
//! 1. [`reading`] compares `stored` with `old`. It finds the source of each part of `old`, and the
//!    unknown parts of `stored`. A part is unknown only if a [`probe`] shows that the type ignores
//!    it.
//! 2. [`merge`] compares `old` with `new`, and gives each unknown part to the value that had it. It
//!    fails where that value is uncertain.
//! 3. The result is decoded again, and must be the new value.

mod merge;
mod pairing;
mod probe;
mod reading;
mod shape;
mod successors;
#[cfg(test)]
mod tests;
mod tree;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::CodecError;
use merge::{LeafTexts, merge};
use probe::{Prober, decodes_to};
use reading::Reading;
use shape::Shape;
use tree::JsonTree;

/// Why the unknown fields cannot be kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Refusal {
    #[error("it is unclear what has become of the array element that has them")]
    Element,
    #[error("the enum that has them has changed its variant")]
    Variant,
    #[error("it is unclear whether the value that has them was removed or moved")]
    Move,
    #[error("the type writes the value that has them in another form or place")]
    Form,
    #[error("the type reads them as a part of the new value")]
    Meaning,
    #[error("there are too many different ones to find out which")]
    Effort,
}

impl From<Refusal> for CodecError {
    fn from(refusal: Refusal) -> Self {
        Self::new(format!(
            "the update could lose or misplace fields that the type does not know: {refusal}; \
             give the type a map for them with #[serde(flatten)], or replace the whole value"
        ))
    }
}

/// Returns `new_text`, which is the JSON of `value`, with the unknown parts of `stored`. Data that
/// is no `T` has none.
pub(super) fn keep_unknown_parts<T: Serialize + DeserializeOwned>(
    stored: &[u8],
    value: &T,
    new_text: String,
) -> Result<String, CodecError> {
    let stored_text = str::from_utf8(stored).unwrap_or_default();
    let Ok(old_value) = serde_json::from_str::<T>(stored_text) else {
        return Ok(new_text);
    };
    let Ok(old_text) = serde_json::to_string(&old_value) else {
        refuse_unknown_parts::<T>(stored_text)?;
        return Ok(new_text);
    };
    if old_text == stored_text {
        return Ok(new_text);
    }
    let stored = JsonTree::parse(stored_text);
    let old = JsonTree::parse(&old_text).with_shape(Shape::of(&old_value)?);
    let new = JsonTree::parse(&new_text).with_shape(Shape::of(value)?);

    let prober = Prober::new(encode_again::<T>, &stored, &old);
    let reading = Reading::find(prober, &stored, &old)?;
    let mut expected_text = None;
    // The stored text of a number or a string can have another meaning in the new value.
    for leaf_texts in [LeafTexts::All, LeafTexts::OnlyUnknown] {
        let merged = merge(&reading, &stored, &old, &new, leaf_texts)?;
        if merged == new_text {
            return Ok(merged);
        }
        let expected_text =
            expected_text.get_or_insert_with(|| encode_again::<T>(&new_text).unwrap_or_default());
        let expected = JsonTree::parse(expected_text);
        if decodes_to(encode_again::<T>, &merged, &new_text, &expected) {
            return Ok(merged);
        }
    }
    Err(Refusal::Meaning.into())
}

/// For a value that the type reads and cannot write, such as a variant with `skip_serializing`. Its
/// unknown parts have no known place in the new value.
fn refuse_unknown_parts<T: DeserializeOwned>(stored_text: &str) -> Result<(), Refusal> {
    let (stored, old) = (JsonTree::parse(stored_text), JsonTree::parse("null"));
    let decode = |json: &str| serde_json::from_str::<T>(json).ok().map(|_| "null".into());
    let reading = Reading::find(Prober::new(decode, &stored, &old), &stored, &old)?;
    match reading.has_unknown_part(&stored) {
        true => Err(Refusal::Form),
        false => Ok(()),
    }
}

fn encode_again<T: Serialize + DeserializeOwned>(json: &str) -> Option<String> {
    let value: T = serde_json::from_str(json).ok()?;
    serde_json::to_string(&value).ok()
}
