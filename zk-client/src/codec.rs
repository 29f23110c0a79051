//! Conversion between values and the data of znodes.

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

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

/// Why a value cannot be encoded, or data cannot be decoded.
#[derive(Debug, Clone, thiserror::Error)]
#[error("not a valid value: {0}")]
pub struct CodecError(#[source] Arc<dyn Error + Send + Sync>);

/// Two errors are equal if their texts are.
impl PartialEq for CodecError {
    fn eq(&self, other: &Self) -> bool {
        self.to_string() == other.to_string()
    }
}

impl Eq for CodecError {}

impl CodecError {
    /// Wraps the reason. A long reason keeps only the start and the end of its text, because a
    /// parser may quote the whole data.
    pub fn new(reason: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        const KEPT_CHARS_PER_END: usize = 250;
        let mut reason = reason.into();
        let text = reason.to_string();
        let char_count = text.chars().count();
        if char_count > 2 * KEPT_CHARS_PER_END {
            let start = String::from_iter(text.chars().take(KEPT_CHARS_PER_END));
            let end = String::from_iter(text.chars().skip(char_count - KEPT_CHARS_PER_END));
            reason = format!("{start} ... {end}").into();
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
}

/// JSON, through `serde`.
///
/// Encoding fails if the result cannot be decoded, for example because it is nested too deeply.
/// NaN and infinity become `null`. So they are an error, but in an `Option` they read as `None`.
///
/// ```
/// # use zk_client::*;
/// let hosts: Vec<String> = Json.decode(br#"["a", "b"]"#)?;
/// assert_eq!(Json.encode(&hosts)?, r#"["a","b"]"#);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Json;

impl<T: Serialize + DeserializeOwned> Codec<T> for Json {
    fn encode(&self, value: &T) -> Result<Bytes, CodecError> {
        let json = serde_json::to_vec(value).map_err(CodecError::new)?;
        Decoder::<T>::decode(self, &json)?;
        Ok(json.into())
    }
}

impl<T: DeserializeOwned> Decoder<T> for Json {
    fn decode(&self, data: &[u8]) -> Result<T, CodecError> {
        serde_json::from_slice(data).map_err(CodecError::new)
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
    fn an_error_does_not_quote_large_data() {
        let data = format!("\"{}\"", "é".repeat(100_000));
        let error = Decoder::<u32>::decode(&Json, data.as_bytes()).unwrap_err();
        let text = error.to_string();
        assert!(text.len() < 1100 && text.contains("expected u32"), "{text}");
    }

    fn assert_round_trip<T: PartialEq + std::fmt::Debug>(
        codec: &impl Codec<T>,
        value: &T,
        data: &[u8],
    ) {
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
