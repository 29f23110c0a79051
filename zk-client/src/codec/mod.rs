//! Conversion between values and the data of znodes.

pub(crate) mod json_encoder;
pub(crate) mod json_error;
mod json_update;

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::escape::Escaped;
use json_encoder::encode_json;
use json_error::describe_json_error;
use json_update::keep_unknown_parts;

/// Text or bytes that can be the data of a znode. Owned values are moved, and borrowed ones copied.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// let text = 7.to_string();
/// zk.create("/limit", &text).await?;
/// zk.set("/limit", text.into_bytes()).await?;
/// # Ok(()) });
/// ```
pub trait IntoData {
    /// Returns the bytes.
    fn into_data(self) -> Bytes;
}

impl<T: AsRef<[u8]> + ?Sized> IntoData for &T {
    fn into_data(self) -> Bytes {
        Bytes::copy_from_slice(self.as_ref())
    }
}

impl<const N: usize> IntoData for [u8; N] {
    fn into_data(self) -> Bytes {
        Bytes::copy_from_slice(&self)
    }
}

macro_rules! impl_into_data {
    ($($owned:ty),*) => {$(
        impl IntoData for $owned {
            fn into_data(self) -> Bytes {
                self.into()
            }
        }
    )*};
}

impl_into_data!(Bytes, String, Vec<u8>, Box<[u8]>);

/// Why a value cannot be encoded, or data cannot be decoded. Its text has one line, and no control
/// characters.
///
/// The codecs of this crate never quote the data, because recipes log these errors. An error in
/// JSON has its kind, its position, and what the type expects.
#[derive(Debug, Clone)]
pub struct CodecError(Arc<dyn Error + Send + Sync>);

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "not a valid value: {}", self.0)
    }
}

/// The text already contains the reason, so the chain of causes continues behind it.
impl Error for CodecError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source()
    }
}

/// Two errors are equal if their texts are.
impl PartialEq for CodecError {
    fn eq(&self, other: &Self) -> bool {
        self.to_string() == other.to_string()
    }
}

impl Eq for CodecError {}

impl CodecError {
    /// Wraps the reason. An error of `serde_json` loses the data that it quotes. Any other reason
    /// keeps its text, so leave out data that may be a secret. A long reason keeps only the start
    /// and the end of its text.
    pub fn new(reason: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        const KEPT_CHARS_PER_END: usize = 250;
        let mut reason = match reason.into().downcast::<Self>() {
            Ok(error) => return *error,
            Err(reason) => reason,
        };
        if let Some(error) = reason.downcast_ref() {
            reason = describe_json_error(error).into();
        }
        let text = Escaped(&reason).to_string();
        let char_count = text.chars().count();
        if char_count > 2 * KEPT_CHARS_PER_END {
            let start = String::from_iter(text.chars().take(KEPT_CHARS_PER_END));
            let end = String::from_iter(text.chars().skip(char_count - KEPT_CHARS_PER_END));
            reason = format!("{start} ... {end}").into();
        } else if text != reason.to_string() {
            reason = text.into();
        }
        Self(Arc::from(reason))
    }
}

/// Converts the data of znodes into values. A program that only reads a format needs no [`Codec`].
///
/// ```
/// # use zk_client::*;
/// struct Decimal;
///
/// impl Decoder<u16> for Decimal {
///     fn decode(&self, data: &[u8]) -> Result<u16, CodecError> {
///         Utf8.decode(data)?.parse().map_err(CodecError::new)
///     }
/// }
///
/// assert_eq!(Decimal.decode(b"2181"), Ok(2181));
/// ```
pub trait Decoder<T> {
    /// Returns the value of the data.
    ///
    /// # Errors
    /// [`CodecError`] if the data is not valid.
    fn decode(&self, data: &[u8]) -> Result<T, CodecError>;
}

/// A [`Decoder`] that also converts values into data. Implement both for your own format.
///
/// ```
/// # use zk_client::*;
/// # zk_testkit::run_example(async |zk, _| {
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Limits {
///     requests: u32,
/// }
///
/// zk.create("/limits", Json.encode(&Limits { requests: 100 })?).await?;
/// let limits: Limits = Json.decode(&zk.get("/limits").await?.data)?;
/// assert_eq!(limits.requests, 100);
/// # Ok(()) });
/// ```
pub trait Codec<T>: Decoder<T> {
    /// Returns the data for a value.
    ///
    /// # Errors
    /// [`CodecError`] if the format cannot express the value.
    fn encode(&self, value: &T) -> Result<Bytes, CodecError>;

    /// Returns the data for a value that was read from `stored`, and then changed. A format can
    /// keep the parts of `stored` that `T` does not know, as [`Json`] does. By default, this is
    /// [`encode`](Self::encode).
    ///
    /// # Errors
    /// As [`encode`](Self::encode), or if the change would lose a part of `stored`.
    fn encode_update(&self, stored: &[u8], value: &T) -> Result<Bytes, CodecError> {
        let _ = stored;
        self.encode(value)
    }
}

/// JSON, through `serde`. Decoding skips the byte order mark of UTF-8.
///
/// Encoding fails for NaN and infinity, for more than 127 levels of nesting, and if the type cannot
/// decode the result.
///
/// ```
/// # use zk_client::*;
/// let hosts: Vec<String> = Json.decode(br#"["a", "b"]"#)?;
/// assert_eq!(Json.encode(&hosts)?, r#"["a","b"]"#);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Updates
/// [`encode_update`](Codec::encode_update) keeps the fields that the type ignores, at any depth. So
/// an old version of a program deletes nothing that a newer version has added. An unchanged number
/// keeps its digits, even if the type rounds it. A field that the type reads and does not write is
/// deleted.
///
/// An unknown field stays with the value that had it, or the update fails. The name of a field and
/// the key of a map identify a value, so you can change the value under a name. An element of an
/// array has no name, and only its whole value identifies it. For a value with unknown fields:
///
/// | The update | Its unknown fields |
/// |---|---|
/// | changes its fields, or assigns a value to its name | stay |
/// | moves it within its array, unchanged | follow it |
/// | removes it | are removed |
/// | changes it, and it is in an array | error |
/// | removes it, and adds an element to its array or a value of its type anywhere | error |
/// | removes, adds or reorders elements that the type cannot tell from it | error |
/// | gives it another variant of an enum that is not externally tagged | error |
///
/// An untagged enum that is flattened, or that is the whole value, counts as one struct. An update
/// also fails if the type rewrites a value so that the place of its unknown fields is unclear.
///
/// None of this applies to a type that carries the unknown fields itself. So give such a field to
/// the elements of arrays, to the variants of enums, and to values that you move or swap:
///
/// ```
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct User {
///     name: String,
///     #[serde(flatten)]
///     unknown_fields: serde_json::Map<String, serde_json::Value>,
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Json;

impl<T: Serialize + DeserializeOwned> Codec<T> for Json {
    fn encode(&self, value: &T) -> Result<Bytes, CodecError> {
        Ok(encode_decodable_json(value)?.into())
    }

    fn encode_update(&self, stored: &[u8], value: &T) -> Result<Bytes, CodecError> {
        let json = encode_decodable_json(value)?;
        Ok(keep_unknown_parts(skip_byte_order_mark(stored)?, value, json)?.into())
    }
}

fn encode_decodable_json<T: Serialize + DeserializeOwned>(value: &T) -> Result<String, CodecError> {
    let json = encode_json(value)?;
    Decoder::<T>::decode(&Json, json.as_bytes())?;
    Ok(json)
}

impl<T: DeserializeOwned> Decoder<T> for Json {
    fn decode(&self, data: &[u8]) -> Result<T, CodecError> {
        decode_json(data)
    }
}

/// Decodes JSON that an editor may have saved.
///
/// # Errors
/// If the data is not JSON of this type.
pub fn decode_json<'a, T: Deserialize<'a>>(data: &'a [u8]) -> Result<T, CodecError> {
    serde_json::from_slice(skip_byte_order_mark(data)?).map_err(CodecError::new)
}

/// Skips the mark of UTF-8 before JSON.
///
/// # Errors
/// For a mark of UTF-16.
pub fn skip_byte_order_mark(json: &[u8]) -> Result<&[u8], CodecError> {
    match json {
        [0xef, 0xbb, 0xbf, rest @ ..] => Ok(rest),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(CodecError::new("it is UTF-16, expected UTF-8")),
        _ => Ok(json),
    }
}

/// UTF-8 text.
///
/// ```
/// # use zk_client::*;
/// assert_eq!(Utf8.decode(b"ready")?, "ready");
/// assert!(Utf8.decode(b"\xff").is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Utf8;

impl Codec<String> for Utf8 {
    fn encode(&self, value: &String) -> Result<Bytes, CodecError> {
        Ok(Bytes::copy_from_slice(value.as_bytes()))
    }
}

impl Decoder<String> for Utf8 {
    fn decode(&self, data: &[u8]) -> Result<String, CodecError> {
        let text = std::str::from_utf8(data).map_err(CodecError::new)?;
        Ok(text.to_owned())
    }
}

/// The data itself, without conversion.
///
/// ```
/// # use zk_client::*;
/// assert_eq!(Raw.decode(b"\xff")?, &[255][..]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Raw;

impl Codec<Bytes> for Raw {
    fn encode(&self, value: &Bytes) -> Result<Bytes, CodecError> {
        Ok(value.clone())
    }
}

impl Decoder<Bytes> for Raw {
    fn decode(&self, data: &[u8]) -> Result<Bytes, CodecError> {
        Ok(Bytes::copy_from_slice(data))
    }
}

/// Big-endian integers of four or eight bytes, as in Curator's counters.
///
/// ```
/// # use zk_client::*;
/// assert_eq!(BigEndian.encode(&258_i32)?, &[0, 0, 1, 2][..]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BigEndian;

macro_rules! impl_big_endian_codec {
    ($($integer:ty),*) => {$(
        impl Codec<$integer> for BigEndian {
            fn encode(&self, value: &$integer) -> Result<Bytes, CodecError> {
                Ok(Bytes::copy_from_slice(&value.to_be_bytes()))
            }
        }

        impl Decoder<$integer> for BigEndian {
            fn decode(&self, data: &[u8]) -> Result<$integer, CodecError> {
                let expected = size_of::<$integer>();
                let wrong = || format!("{} bytes, expected {expected}", data.len());
                let bytes = data.try_into().map_err(|_| CodecError::new(wrong()))?;
                Ok(<$integer>::from_be_bytes(bytes))
            }
        }
    )*};
}

impl_big_endian_codec!(i32, i64);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_one_short_line() {
        let text = CodecError::new(format!("{}, expected u32", "é".repeat(100_000))).to_string();
        assert!(text.len() < 1100 && text.contains("expected u32"), "{text}");

        let error = CodecError::new("a\nb\x1b");
        assert_eq!(error.to_string(), r"not a valid value: a\nb\u{1b}");
    }

    #[test]
    fn a_chain_of_causes_has_the_reason_once() {
        let error = CodecError::new(CodecError::new("0 threads"));
        assert_eq!(error.to_string(), "not a valid value: 0 threads");
        assert!(error.source().is_none());
    }

    fn assert_round_trip<T: PartialEq + fmt::Debug>(codec: &impl Codec<T>, value: &T, data: &[u8]) {
        assert_eq!(codec.encode(value).unwrap(), data);
        assert_eq!(codec.decode(data).unwrap(), *value);
    }

    #[test]
    fn values_are_encoded_in_their_formats() {
        assert_round_trip(&Json, &vec![1, 2], b"[1,2]");
        assert_round_trip(&Utf8, &"é".to_owned(), &[0xc3, 0xa9]);
        assert_round_trip(&Raw, &Bytes::from_static(b"\xff"), &[0xff]);
        // Curator's SharedCount and DistributedAtomicLong write these bytes.
        assert_round_trip(&BigEndian, &258_i32, &[0, 0, 1, 2]);
        assert_round_trip(
            &BigEndian,
            &-2_i64,
            &[255, 255, 255, 255, 255, 255, 255, 254],
        );
    }

    #[test]
    fn json_may_have_the_mark_of_utf_8_and_that_of_utf_16_is_named() {
        assert_eq!(Json.decode("\u{feff}7\r\n".as_bytes()), Ok(7));
        assert_eq!(Json.encode_update("\u{feff}7".as_bytes(), &8).unwrap(), "8");
        let error = Decoder::<u32>::decode(&Json, b"\xff\xfe7\0").unwrap_err();
        assert!(error.to_string().contains("UTF-16"), "{error}");
    }

    #[test]
    fn data_in_another_format_is_rejected() {
        let error = Decoder::<i32>::decode(&BigEndian, b"12345").unwrap_err();
        assert_eq!(error.to_string(), "not a valid value: 5 bytes, expected 4");
        assert!(Decoder::<String>::decode(&Utf8, b"\xff").is_err());
        assert!(Decoder::<u32>::decode(&Json, b"x").is_err());
        assert!(Json.encode(&f64::NAN).is_err());
        let nested = (0..200).fold(serde_json::json!(1), |inner, _| vec![inner].into());
        assert!(Json.encode(&nested).is_err());
    }
}
