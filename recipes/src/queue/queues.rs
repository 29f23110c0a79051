//! The three queues. They differ only in how a producer ranks an item.
//!
//! The rank is a part of the item's name: nothing, a priority or a time. So consumers sort the
//! items without reading them, and the same consumer serves all three queues.

use std::any::TypeId;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use zk_client::{AsHandle, Codec, Raw};

use super::item_node::ItemDecoder;
use super::items::RemovalSource;
use super::state::QueueState;
use super::{
    Deliveries, DeliveryBatches, IntoItem, ItemBatches, Items, QueueOptions, delivery, items,
};
use crate::error::Result;
use crate::layout::Rank;
use crate::support::arguments::check_delay;
use crate::support::clock::{to_unix_ms, wall_clock_now};

/// Declares a queue with its constructors and its functions for consumers.
macro_rules! queue {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        pub struct $name<T = Bytes> {
            state: Arc<QueueState>,
            codec: Arc<dyn Codec<T> + Send + Sync>,
            /// Whether the codec is [`Raw`], which can decode every item.
            is_raw: bool,
        }

        impl<T> Clone for $name<T> {
            fn clone(&self) -> Self {
                Self {
                    state: Arc::clone(&self.state),
                    codec: Arc::clone(&self.codec),
                    is_raw: self.is_raw,
                }
            }
        }

        impl<T> fmt::Debug for $name<T> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($name))
                    .field("state", &self.state)
                    .finish_non_exhaustive()
            }
        }

        impl $name {
            /// Returns the queue of bytes at `path`. This sends no request.
            #[must_use]
            pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
                Self::with_options(zk, path, QueueOptions::default())
            }
        }

        impl<T> $name<T> {
            /// Like [`new`](Self::new), with options. With a [codec](QueueOptions::codec), the
            /// items are values. A consumer leaves an item that it cannot decode to the others, and
            /// retries it after a [backoff](QueueOptions::backoff).
            #[must_use]
            pub fn with_options<C: Codec<T> + Send + Sync + 'static>(
                zk: &impl AsHandle,
                path: impl Into<String>,
                options: QueueOptions<C>,
            ) -> Self {
                let (options, codec) = options.split_codec();
                let state = Arc::new(QueueState::new(zk.as_handle(), path.into(), options));
                let is_raw = TypeId::of::<C>() == TypeId::of::<Raw>();
                Self { state, codec: Arc::new(codec), is_raw }
            }

            /// The number of items, including those that are claimed or not due. It shows each
            /// write that has finished before the call, unless the server is read-only. The call
            /// reads only names, and above 10,000 it counts all children of the queue's znode.
            ///
            /// # Errors
            /// [`Error::Client`](crate::Error::Client) if a server refuses a request.
            pub async fn len(&self) -> Result<usize> {
                self.state.len().await
            }

            /// Whether the queue contains no items.
            ///
            /// # Errors
            /// As [`len`](Self::len).
            pub async fn is_empty(&self) -> Result<bool> {
                Ok(self.len().await? == 0)
            }

            fn encode(&self, rank: Rank, item: impl IntoItem<T>) -> Result<(Rank, Bytes)> {
                let item = item.encode_with(&*self.codec)?;
                Ok((rank, self.state.options.format.encode(item)))
            }
        }

        impl<T: Send + 'static> $name<T> {
            /// Claims the items one after the other.
            pub fn deliveries(&self) -> Deliveries<T> {
                delivery::stream_deliveries(&self.state, self.decoder())
            }

            /// Removes the items one after the other.
            pub fn items(&self) -> Items<T> {
                items::stream_items(self.removal_source())
            }

            /// Like [`deliveries`](Self::deliveries), but claims up to `count` items at once.
            pub fn delivery_batches(&self, count: usize) -> DeliveryBatches<T> {
                delivery::stream_batches(&self.state, self.decoder(), count)
            }

            /// Like [`items`](Self::items), but removes up to `count` znodes at once.
            pub fn item_batches(&self, count: usize) -> ItemBatches<T> {
                items::stream_batches(self.removal_source(), count)
            }

            fn removal_source(&self) -> RemovalSource<T> {
                let queue = Arc::clone(&self.state);
                let (decode, is_raw) = (self.decoder(), self.is_raw);
                RemovalSource { queue, decode, is_raw, returns_single_items: false }
            }

            fn decoder(&self) -> ItemDecoder<T> {
                let codec = Arc::clone(&self.codec);
                Arc::new(move |data| codec.decode(data))
            }
        }
    };
}

queue! {
    /// A queue. Each item goes to one of many consumers, and the oldest item goes first.
    ///
    /// [The guide](crate::guide::queues) shows how to use it.
    ///
    /// A queue can be consumed in two ways. All consumers of a queue must use the same way:
    ///
    /// - [`deliveries`](Self::deliveries): a consumer claims an item, works on it, and then removes
    ///   it. If the consumer stops, another consumer gets the item. So an item is delivered at
    ///   least once, and the work must be idempotent. This is compatible with Curator's
    ///   `DistributedQueue` with a `lockPath`, and with kazoo's `LockingQueue`.
    /// - [`items`](Self::items): a consumer removes an item and then works on it. If the consumer
    ///   stops in between, the item is lost. This is compatible with Curator's `DistributedQueue`
    ///   without a `lockPath`, with its `SimpleDistributedQueue`, and with kazoo's `Queue`.
    ///
    /// Items are bytes, or values with a [codec](QueueOptions::codec). They all stay in memory.
    /// For background jobs with retries and dead letters, use [`JobQueue`](crate::JobQueue).
    ///
    /// ```
    /// # use zk_recipes::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// # async fn resize(_: &[u8]) {}
    /// let queue = Queue::new(&zk, "/jobs");
    /// queue.put("resize 17").await?;
    ///
    /// let delivery = queue.deliveries().next().await.unwrap()?;
    /// delivery.run(resize(delivery.item())).await?;
    /// delivery.ack().await?;
    /// # Ok(()) });
    /// ```
    ///
    /// # Guarantees
    /// These sections also apply to [`PriorityQueue`] and [`DelayQueue`].
    ///
    /// A [`Delivery`](super::Delivery) is a claim with a fencing token. Its
    /// [`run`](crate::Term::run) stops the work when the claim is lost, before another consumer can
    /// get the item, and its [`ack`](super::Delivery::ack) removes the item only if the claim still
    /// holds.
    ///
    /// `put`, `ack` and `items` find out what has happened even if a reply is lost. So they neither
    /// lose nor duplicate an item, as long as the session lives and no quota is full.
    ///
    /// A single consumer gets the items in order, except for those that have failed. With
    /// [`zk-server`](crate::guide::extensions), each of several consumers of a `Queue` gets the
    /// oldest item, because the server chooses it. The server cannot choose in kazoo's formats, in
    /// the other two queues, for `items` with a codec, or for a consumer that is skipping a failed
    /// item. In these cases, and with Apache's server, consumers that compete for the same item
    /// choose among the first 16 items or batches instead. They never choose an item with a less
    /// urgent priority.
    ///
    /// Items spread evenly over the idle consumers. An idle consumer that is killed or paused
    /// delays no item.
    ///
    /// # Failures
    /// While the connection is lost, producers and consumers wait for the next one. A consumer
    /// keeps its claims until [`valid_until`](crate::Term::valid_until), as the holder of a lock
    /// does.
    ///
    /// If the session expires or somebody deletes the claim, the claim is lost: `ack` fails with
    /// [`Error::Lost`](crate::Error::Lost), and the item is delivered again. If the session ends
    /// before a server has answered a `put`, the item may or may not have been added, and the error
    /// says so.
    ///
    /// # Batches
    /// Items that are added, claimed or removed in a batch have the same guarantees and znodes as
    /// single items, so other libraries can be on the other side. With long paths, batches are
    /// smaller, so that one request can remove a whole batch. The
    /// [`timeout`](QueueOptions::timeout) starts for all items of a batch at once.
    ///
    /// # Cost
    /// Each idle consumer watches the queue, and receives about 300 bytes for each new item. With
    /// 200 idle sessions, an item costs less than 100 KB in all, and an idle session costs less
    /// than 200 bytes a second. Each stream lists the queue once, so items that are not due cost
    /// nothing after that. While `zk-server` chooses the items, the consumers neither list nor
    /// watch a backlog.
    ///
    /// An idle consumer claims a new item after a random delay of up to 50 ms, so that few claims
    /// collide. A consumer that finds an item at once does not wait. A consumer that is alone waits
    /// only for every sixteenth item, so that it notices other consumers.
    ///
    /// # Limiting the size
    /// With [`max_items`](QueueOptions::max_items), producers wait while the queue is full. They
    /// wait in a line, in which only the first one watches the queue. After 2 s, a producer leaves
    /// the line and watches the queue itself.
    ///
    /// A `Queue` and its clones share their counts of the items, so they keep the limit. Separate
    /// producers that count the items at the same time can exceed it by one call each. So can the
    /// items that a dropped [`items`](Self::items) stream puts back. With `zk-server`, concurrent
    /// puts share their round trips. Apache's server cannot check the limit in a transaction, so
    /// there they take turns.
    ///
    /// # Purging a queue
    /// To purge a queue that is in use, delete its items and keep their directory. A new directory
    /// would use the same names again, and a transaction cannot tell two znodes with the same name
    /// apart.
    ///
    /// In case the directory is deleted anyway, each write of a consumer depends on the item's
    /// czxid. If a new item has taken the name, the work in `run` does not stop, but `ack` fails
    /// with `Error::Lost`, and the new item is delivered after that. Two gaps remain. Apache's
    /// server cannot check a czxid, so the consumer compares it directly before the write, which
    /// hits an item that is replaced while the write is on its way. And an item that is put back at
    /// that moment can take a name that the new directory has yet to assign. The `put` that needs
    /// this name then fails until the item is consumed.
    ///
    /// # Znodes and permissions
    /// An item is the znode `<path>/queue-<sequence>`, or has the name that the library of its
    /// [format](super::QueueFormat) uses. The claims are in `<path>-claims`, beside the queue,
    /// because some consumers of Curator and kazoo take every child of the queue for an item. If
    /// the ACLs forbid that directory, the claims are in `<path>/.zk-claims`. So to share a queue
    /// with kazoo's `Queue` or Curator's delay queue, a client needs the permission to create
    /// znodes in the queue's parent.
    ///
    /// A consumer logs a warning about a znode that has the name of an item, but is ephemeral, has
    /// children, or has data in another format. It neither delivers nor changes that znode. If the
    /// directory of the claims belongs to somebody else, such as a second queue, the stream reports
    /// [`Error::ForeignZnode`](crate::Error::ForeignZnode). [`QueueOptions::claims`] then chooses
    /// another directory.
    ///
    /// # Quotas
    /// `items` and `ack` need no space, so they work with a full quota. But if the quota also
    /// refuses the client's [marker](crate::guide::acl_rules#markers), a lost reply becomes an
    /// error with an [unknown outcome](zk_client::Outcome::Unknown).
    /// For `items`, that error means that an item may be
    /// lost.
    ///
    /// A claim is an empty znode beside the queue. So `deliveries` works with a full quota on
    /// bytes, and with a full quota on the queue's own path. A full quota on the *number* of znodes
    /// refuses new claims if it covers their directory, as a quota on the chroot does. The stream
    /// then reports `QuotaExceeded`, and continues when there is room. With such a quota, set
    /// `max_items` low enough to leave three znodes free for each item that is being worked on, and
    /// three more for directories.
    ///
    /// # Chroots
    /// A consumer whose chroot is the queue itself, so that its path is `/`, cannot reach
    /// `<path>-claims`. It keeps its claims in `/.zk-claims`, and later consumers with other
    /// chroots use that directory too. If `<path>-claims` already exists outside its chroot,
    /// `deliveries` fails with [`Error::InvalidArgument`](crate::Error::InvalidArgument).
    ///
    /// Each `Queue` value chooses the directory once. So restart the consumers after you delete the
    /// directory of the claims, or give all of them the same directory with
    /// [`QueueOptions::claims`].
    ///
    /// # Compatibility
    /// Curator's `putMulti` writes several items into one znode. They are delivered one by one, and
    /// each `ack` writes the remaining ones back.
    Queue
}

impl<T> Queue<T> {
    /// Adds an item exactly once, even if a reply is lost.
    ///
    /// # Errors
    /// [`Error::Codec`](crate::Error::Codec) if the item cannot be encoded.
    /// [`Error::Client`](crate::Error::Client) if a server refuses the item. The outcome is
    /// [unknown](zk_client::Outcome::Unknown) only if the session ends before a server has replied,
    /// or if the ACLs allow no marker.
    ///
    /// # Cancel safety
    /// If you drop the future, the item may have been added.
    pub async fn put(&self, item: impl IntoItem<T>) -> Result<()> {
        self.put_all([item]).await
    }

    /// Adds several items in one transaction: all of them exactly once and in order, or none. Each
    /// item gets its own znode, so all consumers can take it. With
    /// [`max_items`](QueueOptions::max_items), this waits until all items fit. More items than
    /// that are an invalid argument.
    ///
    /// # Errors
    /// As [`put`](Self::put). The kind is [`RequestTooLong`](zk_client::ErrorKind::RequestTooLong)
    /// if the items do not fit into one request, which has 1 MiB by default.
    ///
    /// # Cancel safety
    /// If you drop the future, all items may have been added.
    pub async fn put_all(&self, items: impl IntoIterator<Item: IntoItem<T>>) -> Result<()> {
        let encode = |item| self.encode(Rank::Arrival, item);
        let items = items.into_iter().map(encode).collect::<Result<_>>()?;
        self.state.put(items).await
    }
}

queue! {
    /// A [`Queue`] that delivers items with a lower priority number first. See [the
    /// guide](crate::guide::queues). It is compatible with Curator's `DistributedPriorityQueue`. In
    /// kazoo's formats, priorities range from 0 to 999.
    ///
    /// ```
    /// # use zk_recipes::*;
    /// # zk_testkit::run_example(async |zk, _| {
    /// let queue = PriorityQueue::new(&zk, "/jobs");
    /// queue.put(10, "later").await?;
    /// queue.put(1, "first").await?;
    /// assert_eq!(queue.items().next().await.unwrap()?, "first");
    /// # Ok(()) });
    /// ```
    PriorityQueue
}

impl<T> PriorityQueue<T> {
    /// Adds an item.
    ///
    /// # Errors
    /// As [`Queue::put`], or [`Error::InvalidArgument`](crate::Error::InvalidArgument) if the
    /// format does not support the priority.
    pub async fn put(&self, priority: i32, item: impl IntoItem<T>) -> Result<()> {
        self.put_all([(priority, item)]).await
    }

    /// Adds several items with their priorities in one transaction.
    ///
    /// # Errors
    /// As [`put`](Self::put) and [`Queue::put_all`].
    pub async fn put_all(
        &self,
        items: impl IntoIterator<Item = (i32, impl IntoItem<T>)>,
    ) -> Result<()> {
        let encode = |(priority, item)| self.encode(Rank::Priority(priority), item);
        let items = items.into_iter().map(encode).collect::<Result<_>>()?;
        self.state.put(items).await
    }
}

queue! {
    /// A [`Queue`] that delivers each item at its own time. See [the guide](crate::guide::queues).
    /// It is compatible with Curator's `DistributedDelayQueue`. Only Curator's format has delays.
    ///
    /// An item is due when both the consumer's clock and the ensemble's have reached its time.
    /// While items are due, a consumer reads the ensemble's clock every 30 s, which is a write to a
    /// [marker](crate::guide::acl_rules#markers). If the ACLs or a full quota refuse that,
    /// its own clock decides.
    ///
    /// ```
    /// # use {std::time::Duration, zk_recipes::*};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let queue = DelayQueue::new(&zk, "/reminders");
    /// queue.put_after(Duration::from_secs(60), "call back").await?;
    /// # Ok(()) });
    /// ```
    DelayQueue
}

impl<T> DelayQueue<T> {
    /// Adds an item that is delivered at `time`, or at once if `time` is in the past.
    ///
    /// # Errors
    /// As [`Queue::put`], or [`Error::InvalidArgument`](crate::Error::InvalidArgument) if the
    /// format does not support delays or the delay exceeds 100 years.
    pub async fn put_at(&self, time: SystemTime, item: impl IntoItem<T>) -> Result<()> {
        self.put_all([(time, item)]).await
    }

    /// Adds an item that is delivered after `delay`. The delay begins at the time of this host's
    /// clock or of the ensemble's, whichever is later. Reading the latter costs one more write.
    ///
    /// # Errors
    /// As [`put_at`](Self::put_at).
    pub async fn put_after(&self, delay: Duration, item: impl IntoItem<T>) -> Result<()> {
        check_delay(delay)?;
        let data = self
            .state
            .options
            .format
            .encode(item.encode_with(&*self.codec)?);
        let due = self.state.read_start_of_delay().await? + delay;
        self.state
            .put(vec![(Rank::At(to_unix_ms(due)), data)])
            .await
    }

    /// Adds several items with their times in one transaction.
    ///
    /// # Errors
    /// As [`put_at`](Self::put_at) and [`Queue::put_all`].
    pub async fn put_all(
        &self,
        items: impl IntoIterator<Item = (SystemTime, impl IntoItem<T>)>,
    ) -> Result<()> {
        let encode = |(time, item): (SystemTime, _)| {
            check_delay(time.duration_since(wall_clock_now()).unwrap_or_default())?;
            self.encode(Rank::At(to_unix_ms(time)), item)
        };
        let items = items.into_iter().map(encode).collect::<Result<_>>()?;
        self.state.put(items).await
    }
}
