//! The argument with which a recipe gets its client.

use std::ops::Deref;

use super::Handle;

/// A [`Handle`], or anything that dereferences to one: a [`Client`](crate::Client), a
/// [`SessionRef`](crate::SessionRef), or an `Arc` of them.
///
/// The constructors of the recipes take `&impl AsHandle`. A plain `&Handle` would accept the same
/// variables, but Rust does not coerce an expression such as `&Client::connect(servers).await?`.
pub trait AsHandle {
    /// Returns the handle.
    fn as_handle(&self) -> &Handle;
}

impl AsHandle for Handle {
    fn as_handle(&self) -> &Handle {
        self
    }
}

impl<T: Deref<Target: AsHandle>> AsHandle for T {
    fn as_handle(&self) -> &Handle {
        self.deref().as_handle()
    }
}
