//! Ends a connection from another thread, when its peer is no longer trusted.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;

/// Different tasks can read and write one stream.
#[derive(Debug, Clone, Copy)]
pub(crate) enum IoDirection {
    Read,
    Write,
}

/// Whether the peer of one connection is still trusted.
#[derive(Debug, Default)]
pub(crate) struct TrustFlag {
    is_withdrawn: AtomicBool,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl TrustFlag {
    /// Lets each waiting and each later operation fail.
    #[cfg(feature = "java")]
    pub(crate) fn withdraw(&self) {
        self.is_withdrawn.store(true, Ordering::SeqCst);
        self.reader.wake();
        self.writer.wake();
    }

    /// Polls an operation of the stream, unless the trust is withdrawn.
    pub(crate) fn poll_if_trusted<T>(
        &self,
        direction: IoDirection,
        context: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.check()?;
        let result = poll(context);
        if result.is_pending() {
            match direction {
                IoDirection::Read => self.reader.register(context.waker()),
                IoDirection::Write => self.writer.register(context.waker()),
            }
            // A withdrawal before the registration has woken nobody.
            self.check()?;
        }
        result
    }

    fn check(&self) -> io::Result<()> {
        if self.is_withdrawn.load(Ordering::SeqCst) {
            let text = "the certificate of the peer is no longer trusted";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, text));
        }
        Ok(())
    }
}
