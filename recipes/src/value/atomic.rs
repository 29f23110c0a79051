//! Values that clients read and change by requests.
//!
//! A change reads the znode, computes the new value, and writes it with the version that it has
//! read. If another client was faster, the write fails and the change begins again. This needs no
//! lock, so a client that stops delays no other client. `zk-server` adds to a counter itself, which
//! avoids the conflicts. [`ValueNode`] sends the writes.

use std::marker::PhantomData;
use std::ops::Range;

use bytes::Bytes;
use zk_client::__private::ValueNode;
use zk_client::{AsHandle, BigEndian, Codec, CodecError, ErrorKind, Handle, Json, Node};
use zk_proto::inheritance::AclRole;

use crate::error::Result;
use crate::support::arguments::invalid_argument;
use crate::support::attempts::RetryExt;
use crate::support::options::options;
use crate::support::stale_reads::read_after_sync;

/// A value that many clients change. Each change applies to the newest value, so no change is lost.
/// Each change is applied exactly once, even if its reply is lost.
/// [The guide](crate::guide::values#change-a-value-without-a-lock) shows how to use it.
///
/// [`update`](Self::update) and [`compare_and_set`](Self::compare_and_set)
/// [keep the fields](Json#updates) that only another version of the program knows.
/// [`set`](Self::set) replaces the whole value.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let hosts = AtomicValue::<Vec<String>>::new(&zk, "/hosts");
/// let hosts = hosts.update(|hosts| {
///     let mut hosts = hosts.unwrap_or_default();
///     hosts.push("host-1".to_owned());
///     hosts
/// });
/// println!("{:?}", hosts.await?);
/// # Ok(()) });
/// ```
///
/// Values are JSON, unless you pass [`Utf8`](zk_client::Utf8), [`Raw`](zk_client::Raw) or another
/// [`Codec`] to [`ValueOptions::codec`].
///
/// # Failures
/// If the connection is lost, a change waits for the next one. If the session ends before the
/// servers have answered a change, the error has an [unknown outcome](crate::Error::outcome).
///
/// If another client deletes the znode and creates it again during a change, the change begins
/// again with the new value. Apache's server compares only versions, so it accepts the write if the
/// new znode has reached the same version. The change then fails with an unknown outcome, if its
/// reply arrives.
///
/// If the servers are restored from a backup, the value goes back to that of the backup. A counter
/// then returns numbers that it has returned before.
///
/// # Contention
/// With `zk-server`, `add` never conflicts, because the server does the addition. Any other change
/// that depends on the old value is rejected if another client has written first, and so is `add`
/// with Apache's server. The client then retries after a backoff. The backoff grows with each
/// conflict, up to 64 times as long as the rejected write took, but to no more than 1 s. This lets
/// more changes succeed per second, although a single change can need several retries.
///
/// The tasks of one client take turns, so that they do not conflict with each other. A call waits
/// for its turn for at most the timeout of its handle.
///
/// A change that can conflict may have to retry for a long time while other clients call `add`
/// continuously.
///
/// # Znodes
/// `<path>` contains only the encoded value. If that znode may be a container, the first write adds
/// the child `.zk-keep`, so that the servers never delete the value.
///
/// # Compatibility
/// With [`Raw`](zk_client::Raw), the value is compatible with Curator's `DistributedAtomicValue`.
/// With [`BigEndian`], it is compatible with Curator's `DistributedAtomicInteger` and
/// `DistributedAtomicLong`. Curator's counters wrap around, whereas `add` fails here.
#[derive(Debug)]
pub struct AtomicValue<T, C = Json> {
    zk: Handle,
    pub(super) path: String,
    value_node: ValueNode,
    codec: C,
    value: PhantomData<fn() -> T>,
}

/// A 64-bit counter, compatible with Curator's `DistributedAtomicLong`. If the znode does not
/// exist, the counter is zero.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let visits = AtomicLong::new(&zk, "/visits");
/// println!("visit {}", visits.add(1).await?);
/// # Ok(()) });
/// ```
pub type AtomicLong = AtomicValue<i64, BigEndian>;

/// A 32-bit counter, compatible with Curator's `DistributedAtomicInteger`. See [`AtomicLong`].
pub type AtomicInteger = AtomicValue<i32, BigEndian>;

options! {
    /// Options of an [`AtomicValue`] or a [`SharedValue`](crate::SharedValue).
    ValueOptions<C = Json> {}
}

impl<T, C: Clone> Clone for AtomicValue<T, C> {
    fn clone(&self) -> Self {
        Self {
            zk: self.zk.clone(),
            path: self.path.clone(),
            value_node: self.value_node.clone(),
            codec: self.codec.clone(),
            value: PhantomData,
        }
    }
}

impl<T, C: Codec<T> + Default> AtomicValue<T, C> {
    /// Returns the value at `path`. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, ValueOptions::default().codec(C::default()))
    }
}

impl<T, C: Codec<T>> AtomicValue<T, C> {
    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        options: ValueOptions<C>,
    ) -> Self {
        let zk = zk.as_handle();
        let (_, codec) = options.split_codec();
        let zk = zk.retrying();
        let path = path.into();
        Self {
            value_node: ValueNode::new(&zk.with_acl_source(&path, AclRole::Revision), &path),
            zk,
            path,
            codec,
            value: PhantomData,
        }
    }

    /// Reads the newest value. Returns `None` if there is no value. On a read-only server, the
    /// value may be [outdated](zk_client::State::ConnectedReadOnly).
    ///
    /// # Errors
    /// [`Error::Codec`](crate::Error::Codec) if the data cannot be decoded as `T`.
    /// [`Error::Client`](crate::Error::Client) if a server refuses the request.
    pub async fn get(&self) -> Result<Option<T>> {
        let read = || self.zk.get(&self.path).optional();
        let node = read_after_sync(&self.zk, &self.path, read).await?;
        self.decode(node_data(node.as_ref()))
    }

    /// Replaces the whole value, with the fields that `T` does not know, whatever it was.
    ///
    /// # Errors
    /// [`Error::Codec`](crate::Error::Codec) if the value cannot be encoded.
    /// [`Error::Client`](crate::Error::Client) as for [`update`](Self::update).
    pub async fn set(&self, value: &T) -> Result<()> {
        Ok(self.value_node.set(self.codec.encode(value)?).await?)
    }

    /// Replaces the value if it equals `expected`. Returns whether it did.
    ///
    /// # Errors
    /// As [`get`](Self::get), and as [`update`](Self::update).
    pub async fn compare_and_set(&self, expected: Option<&T>, value: &T) -> Result<bool>
    where
        T: PartialEq,
    {
        let change = |node: Option<&Node>| {
            let current = self.decode(node_data(node))?;
            if current.as_ref() != expected {
                return Ok((None, false));
            }
            let data = self.encode_update(node, value)?;
            Ok((Some(data), true))
        };
        self.value_node.update(change).await
    }

    /// Replaces the value with the result of `change`, and returns the new value. If another client
    /// writes first, this calls `change` again with the other client's value.
    ///
    /// # Errors
    /// As [`get`](Self::get), or [`Error::Codec`](crate::Error::Codec) if the codec
    /// [refuses the new value](Codec::encode_update). The outcome is
    /// [unknown](zk_client::Outcome::Unknown) only if the session ends before a server has replied,
    /// or if a reply is lost and the ACLs forbid the [marker](crate::guide::acls#markers) by which
    /// the client would find out.
    ///
    /// # Cancel safety
    /// If you drop the future, the value may have changed.
    pub async fn update(&self, mut change: impl FnMut(Option<T>) -> T) -> Result<T> {
        let change = |node: Option<&Node>| {
            let value = change(self.decode(node_data(node))?);
            Ok((Some(self.encode_update(node, &value)?), value))
        };
        self.value_node.update(change).await
    }

    fn encode_update(&self, old: Option<&Node>, value: &T) -> Result<Bytes, CodecError> {
        match old {
            Some(old) => self.codec.encode_update(&old.data, value),
            None => self.codec.encode(value),
        }
    }

    /// Adds to a counter of the size of `T`. An error calls the number `name`.
    async fn add_up_to(&self, name: &'static str, number: i64, sum_max: i64) -> Result<i64> {
        let is_32_bit = size_of::<T>() == 4;
        let error = match self.value_node.add(number, is_32_bit, sum_max).await {
            Ok(sum) => return Ok(sum),
            Err(error) => error,
        };

        if matches!(error.kind(), ErrorKind::BadArguments(_)) {
            // Either the data is no counter, which this read reports, or the sum is out of range.
            self.get().await?;
            let expected = "a number with which the counter does not overflow";
            return Err(invalid_argument(name, number, expected));
        }
        Err(error.into())
    }

    /// Decodes the value. If the data is empty and the codec refuses it, that counts as no value,
    /// because other libraries create the znode without data before they write the first value.
    pub(super) fn decode(&self, data: Option<&Bytes>) -> Result<Option<T>> {
        match data.map(|data| self.codec.decode(data)).transpose() {
            Err(_) if data.is_some_and(Bytes::is_empty) => Ok(None),
            value => Ok(value?),
        }
    }
}

impl AtomicInteger {
    /// Adds a number and returns the sum.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) if the counter would overflow.
    /// Otherwise as [`update`](Self::update).
    pub async fn add(&self, number: i32) -> Result<i32> {
        let sum = self.add_up_to("number", number.into(), i64::MAX).await?;
        Ok(i32::try_from(sum).expect("the counter has 32 bits"))
    }
}

impl AtomicLong {
    /// Adds a number and returns the sum.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) if the counter would overflow.
    /// Otherwise as [`update`](Self::update).
    pub async fn add(&self, number: i64) -> Result<i64> {
        self.add_up_to("number", number, i64::MAX).await
    }

    /// Reserves the numbers that the next `count` calls of `add(1)` would return.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`](crate::Error::InvalidArgument) if the counter would overflow.
    /// Otherwise as [`update`](Self::update).
    pub async fn reserve(&self, count: u32) -> Result<Range<i64>> {
        let last = self.add_up_to("count", count.into(), i64::MAX - 1).await?;
        Ok(last + 1 - i64::from(count)..last + 1)
    }
}

fn node_data(node: Option<&Node>) -> Option<&Bytes> {
    node.map(|node| &node.data)
}
