//! Guards. A user who gets a lock or something similar holds it by a guard.

/// Declares a guard that contains a [`Holding`](crate::core::holding::Holding) and optionally
/// another value.
macro_rules! guard {
    ($(#[$doc:meta])* $name:ident($($other:ty)?)) => {
        $(#[$doc])*
        ///
        /// Dropping the guard releases it in the background. This works even if the connection is
        /// lost. A guard is not `Clone`, but you can share it in an `Arc`.
        #[derive(Debug)]
        #[must_use = "dropping the guard releases it"]
        pub struct $name(pub(super) crate::core::holding::Holding $(, $other)?);

        impl std::ops::Deref for $name {
            type Target = crate::Term;

            fn deref(&self) -> &crate::Term {
                self.0.term()
            }
        }

        impl $name {
            /// Releases the guard and waits until its znodes are deleted. If the client lost the
            /// lock earlier, this is not an error.
            ///
            /// ```no_run
            #[doc = concat!("# async fn doc(guard: zk_recipes::", stringify!($name), ")")]
            /// # -> zk_recipes::Result<()> {
            /// guard.run(async { /* work */ }).await?;
            /// guard.release().await
            /// # }
            /// ```
            ///
            /// # Errors
            /// A server refuses to delete a znode.
            ///
            /// # Cancel safety
            /// If you drop the future, the client still releases the guard.
            pub async fn release(self) -> crate::Result<()> {
                self.0.release().await
            }
        }
    };
}
pub(crate) use guard;
