//! The options of a store. The check is separate from the codec, so that a store can still read a
//! value that the check rejects.

use std::fmt;
use std::sync::Arc;

use zk_client::{CodecError, Json};

use crate::error::BoxError;

/// Options of a [`ConfigStore`](crate::ConfigStore) for values of type `T`.
#[derive(Debug)]
#[must_use = "options do nothing until a recipe gets them"]
pub struct ConfigStoreOptions<T, C = Json> {
    pub(super) codec: C,
    pub(super) check: Option<ValueCheck<T>>,
}

impl<T> Default for ConfigStoreOptions<T> {
    fn default() -> Self {
        Self {
            codec: Json,
            check: None,
        }
    }
}

impl<T, C: Clone> Clone for ConfigStoreOptions<T, C> {
    fn clone(&self) -> Self {
        Self {
            codec: self.codec.clone(),
            check: self.check.clone(),
        }
    }
}

impl<T> ConfigStoreOptions<T> {
    /// Sets the format of the values. Empty data means that no value is published, so the codec
    /// must return at least one byte. Default: [`Json`].
    pub fn codec<C>(self, codec: C) -> ConfigStoreOptions<T, C> {
        let check = self.check;
        ConfigStoreOptions { codec, check }
    }
}

impl<T, C> ConfigStoreOptions<T, C> {
    /// Sets a check for each value that the store publishes, stages, promotes or rolls back to. Use
    /// the [check of the clients](super::ConfigOptions::check). If the store cannot decode a value,
    /// or the check rejects it, the call fails with [`Error::Codec`](crate::Error::Codec) and
    /// changes nothing. Default: none.
    pub fn check<E: Into<BoxError>>(
        mut self,
        check: impl Fn(&T) -> Result<(), E> + Send + Sync + 'static,
    ) -> Self {
        let check = move |value: &T| check(value).map_err(CodecError::new);
        self.check = Some(ValueCheck(Arc::new(check)));
        self
    }
}

type CheckFn<T> = dyn Fn(&T) -> Result<(), CodecError> + Send + Sync;

pub(super) struct ValueCheck<T>(Arc<CheckFn<T>>);

impl<T> ValueCheck<T> {
    pub(super) fn run(&self, value: &T) -> Result<(), CodecError> {
        (self.0)(value)
    }
}

impl<T> Clone for ValueCheck<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for ValueCheck<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ValueCheck")
    }
}
