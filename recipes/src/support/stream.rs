//! Streams with a named type. Users can store them in a struct and read them without pinning.

/// Declares a stream of `$item`s that wraps a boxed stream and optionally another value.
macro_rules! named_stream {
    (
        $(#[$doc:meta])* $name:ident $(<$param:ident $(= $default:ty)?>)?
            => $item:ty $(, $other:ty)?
    ) => {
        $(#[$doc])*
        #[must_use = "a stream does nothing unless it is read"]
        pub struct $name $(<$param $(= $default)?>)? (
            sync_wrapper::SyncWrapper<futures::stream::BoxStream<'static, $item>>,
            $($other,)?
        );

        impl $(<$param>)? $name $(<$param>)? {
            pub(crate) fn new(
                items: impl futures::Stream<Item = $item> + Send + 'static,
                $(other: $other,)?
            ) -> Self {
                Self(sync_wrapper::SyncWrapper::new(Box::pin(items)) $(, other as $other)?)
            }

            /// Waits for the next item. Returns `None` after the end of the stream.
            ///
            /// # Cancel safety
            /// If you drop the future, the next call returns the item.
            pub async fn next(&mut self) -> Option<$item> {
                futures::StreamExt::next(self.0.get_mut()).await
            }
        }

        impl $(<$param>)? futures::Stream for $name $(<$param>)? {
            type Item = $item;

            fn poll_next(
                mut self: std::pin::Pin<&mut Self>,
                context: &mut std::task::Context<'_>,
            ) -> std::task::Poll<Option<$item>> {
                self.0.get_mut().as_mut().poll_next(context)
            }
        }

        impl $(<$param>)? std::fmt::Debug for $name $(<$param>)? {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(stringify!($name))
            }
        }
    };
}
pub(crate) use named_stream;
