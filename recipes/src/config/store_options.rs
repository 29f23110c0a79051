//! The options of a store. The check is separate from the codec, so that a store can still read a
//! value that the check rejects.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use zk_client::{CodecError, Json};

use crate::error::BoxError;
use crate::layout::config::ChangeNote;

/// Options of a [`ConfigStore`](crate::ConfigStore) for values of type `T`.
#[derive(Debug)]
#[must_use = "options do nothing until a recipe gets them"]
pub struct ConfigStoreOptions<T, C = Json> {
    pub(super) codec: C,
    pub(super) check: Option<ValueCheck<T>>,
    pub(super) note: ChangeNote,
}

impl<T> Default for ConfigStoreOptions<T> {
    fn default() -> Self {
        Self {
            codec: Json,
            check: None,
            note: ChangeNote::default(),
        }
    }
}

impl<T, C: Clone> Clone for ConfigStoreOptions<T, C> {
    fn clone(&self) -> Self {
        Self {
            codec: self.codec.clone(),
            check: self.check.clone(),
            note: self.note.clone(),
        }
    }
}

impl<T> ConfigStoreOptions<T> {
    /// Sets the format of the values. Empty data means that no value is published, so the codec
    /// must return at least one byte. Default: [`Json`].
    pub fn codec<C>(self, codec: C) -> ConfigStoreOptions<T, C> {
        let Self { check, note, .. } = self;
        ConfigStoreOptions { codec, check, note }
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

    /// Sets why the store publishes or stages its values, in at most 1,000 bytes. The
    /// [history](crate::ConfigStore::history) keeps the message. Default: none, and a promotion
    /// keeps the message of the staged value.
    pub fn message(mut self, message: impl Into<String>) -> Self {
        self.note.message = Some(message.into());
        self
    }

    /// Sets the publisher that the history shows, in at most 1,000 bytes. Nobody verifies it.
    /// Default: none.
    pub fn author(mut self, author: impl Into<String>) -> Self {
        self.note.author = Some(author.into());
        self
    }

    /// Sets how long an instance must survive a value of this store before it
    /// [confirms](crate::Config#reports) the value. Default: 2 seconds.
    pub fn min_ready(mut self, min_ready: Duration) -> Self {
        let ms = min_ready.as_nanos().div_ceil(1_000_000);
        self.note.min_ready_ms = Some(ms.try_into().unwrap_or(u64::MAX));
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
