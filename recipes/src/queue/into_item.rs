//! The values that producers can pass as items.

use bytes::Bytes;
use zk_client::{Codec, CodecError, IntoData};

/// An item for a queue of `T`. This is a `&T`. A queue of [`Bytes`] also takes text and bytes.
/// Only this crate implements the trait.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// Queue::new(&zk, "/texts").put(&17.to_string()).await?;
/// let options = queue::QueueOptions::default().codec(zk_client::Json);
/// Queue::with_options(&zk, "/numbers", options).put(&17_u32).await?;
/// # Ok(()) });
/// ```
#[diagnostic::on_unimplemented(note = "pass the item as `&{T}`")]
pub trait IntoItem<T> {
    /// Encodes the item.
    ///
    /// # Errors
    /// As [`Codec::encode`].
    #[doc(hidden)]
    fn encode_with(self, codec: &dyn Codec<T>) -> Result<Bytes, CodecError>;
}

impl<T> IntoItem<T> for &T {
    fn encode_with(self, codec: &dyn Codec<T>) -> Result<Bytes, CodecError> {
        codec.encode(self)
    }
}

// One implementation for all of `IntoData` would overlap with the one above.
macro_rules! impl_into_item {
    ($($data:ty $(where $length:ident)?),*) => {$(
        impl $(<const $length: usize>)? IntoItem<Bytes> for $data {
            fn encode_with(self, codec: &dyn Codec<Bytes>) -> Result<Bytes, CodecError> {
                codec.encode(&self.into_data())
            }
        }
    )*};
}

impl_into_item!(Bytes, String, &String, &str, &&str, Vec<u8>, &Vec<u8>);
impl_into_item!(&[u8], Box<[u8]>, [u8; N] where N, &[u8; N] where N);
