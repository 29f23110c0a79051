//! Encodes only JSON that a reader can turn into the same value again.
//!
//! `serde_json` writes NaN and infinity as `null`, and writes any depth of nesting although it
//! reads only a limited one.

use serde::ser::{self, Error, Serialize, Serializer};

use super::CodecError;

/// The deepest nesting of arrays and objects that `serde_json` reads.
pub(super) const DEPTH_MAX: usize = 127;

/// Encodes a value as JSON.
///
/// # Errors
/// [`CodecError`] for NaN, infinity, too deep nesting, and the errors of `Serialize`.
pub fn encode_json<T: Serialize + ?Sized>(value: &T) -> Result<String, CodecError> {
    // These errors are about the caller's own value, so they keep their text.
    let to_codec_error = |error: serde_json::Error| CodecError::new(error.to_string());
    let json = serde_json::to_string(value).map_err(to_codec_error)?;
    if json.contains("null") {
        value.serialize(FiniteCheck).map_err(to_codec_error)?;
    }
    let depth = measure_depth(&json);
    if depth > DEPTH_MAX {
        let reason = format!("{depth} levels of nesting, expected at most {DEPTH_MAX}");
        return Err(CodecError::new(reason));
    }
    Ok(json)
}

/// Measures the text, because a `RawValue` hides its nesting from a serializer.
fn measure_depth(json: &str) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut is_in_string = false;
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b'[' | b'{' if !is_in_string => depth += 1,
            b']' | b'}' if !is_in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// A serializer that writes nothing, and fails for NaN and infinity.
#[derive(Clone, Copy)]
struct FiniteCheck;

type CheckResult<T = ()> = Result<T, serde_json::Error>;

/// Implements methods that accept their arguments, and return `$result`.
macro_rules! accept {
    ($result:expr => $type:ty: $($method:ident($($argument:ty),*)),*) => {$(
        fn $method(self, $(_: $argument),*) -> CheckResult<$type> {
            Ok($result)
        }
    )*};
}

impl Serializer for FiniteCheck {
    type Ok = ();
    type Error = serde_json::Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_f64(self, number: f64) -> CheckResult {
        if number.is_finite() {
            return Ok(());
        }
        Err(Error::custom(format!("JSON cannot express {number}")))
    }

    fn serialize_f32(self, number: f32) -> CheckResult {
        self.serialize_f64(number.into())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> CheckResult {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> CheckResult {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        _: &str,
        value: &T,
    ) -> CheckResult {
        value.serialize(self)
    }

    accept! { () => ():
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64),
        serialize_i128(i128), serialize_u128(u128), serialize_bool(bool), serialize_char(char),
        serialize_str(&str), serialize_bytes(&[u8]), serialize_none(), serialize_unit(),
        serialize_unit_struct(&str), serialize_unit_variant(&str, u32, &str)
    }

    accept! { Self => Self:
        serialize_seq(Option<usize>), serialize_map(Option<usize>), serialize_tuple(usize),
        serialize_tuple_struct(&str, usize), serialize_tuple_variant(&str, u32, &str, usize),
        serialize_struct(&str, usize), serialize_struct_variant(&str, u32, &str, usize)
    }
}

/// Implements a trait for a compound value. Its methods check one part each.
macro_rules! check_parts {
    ($compound:ident: $($method:ident($($name:ty)?)),*) => {
        impl ser::$compound for FiniteCheck {
            type Ok = ();
            type Error = serde_json::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? part: &T) -> CheckResult {
                part.serialize(Self)
            })*

            fn end(self) -> CheckResult {
                Ok(())
            }
        }
    };
}

check_parts!(SerializeSeq: serialize_element());
check_parts!(SerializeTuple: serialize_element());
check_parts!(SerializeTupleStruct: serialize_field());
check_parts!(SerializeTupleVariant: serialize_field());
check_parts!(SerializeMap: serialize_key(), serialize_value());
check_parts!(SerializeStruct: serialize_field(&str));
check_parts!(SerializeStructVariant: serialize_field(&str));

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::value::RawValue;
    use serde_json::{Value, json};

    use super::*;

    #[derive(serde::Serialize)]
    enum Shape {
        Newtype(Option<f64>),
        Tuple((), f32),
        Struct { sizes: BTreeMap<u128, Vec<f64>> },
    }

    #[test]
    fn nan_and_infinity_are_refused_in_any_position_but_null_is_not() {
        for number in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY, f32::MAX] {
            let sizes = BTreeMap::from([(u128::MAX, vec![0.0, number.into()])]);
            for shape in [
                Shape::Newtype(Some(number.into())),
                Shape::Tuple((), number),
                Shape::Struct { sizes },
            ] {
                let encoded = encode_json(&(Shape::Newtype(None), shape));
                assert_eq!(encoded.is_ok(), number.is_finite(), "{encoded:?}");
            }
        }
    }

    #[test]
    fn exactly_the_nesting_that_cannot_be_read_is_refused() {
        for depth in [DEPTH_MAX, DEPTH_MAX + 1] {
            let nested = (0..depth).fold(json!(r#"\"[{"#), |inner, _| json!([inner]));
            let raw = RawValue::from_string(nested.to_string()).unwrap();
            let is_readable = serde_json::from_str::<Value>(raw.get()).is_ok();
            assert_eq!(is_readable, depth == DEPTH_MAX);
            assert_eq!(encode_json(&nested).is_ok(), is_readable);
            assert_eq!(encode_json(&raw).is_ok(), is_readable);
        }
    }
}
