//! Using the client in threads without `async`. This needs the feature `blocking`.

use crate::runtimes::BackgroundRuntimes;

/// Waits for a result on the current thread. This trait is implemented for every operation of the
/// client, and for every other future, such as those of the recipes.
///
/// ```
/// # use zk_client::*;
/// # let server = zk_testkit::TestServer::start().wait()?;
/// let zk = Client::connect(server.connect_string()).wait()?;
/// zk.create("/greeting", "hello").wait()?;
/// assert_eq!(zk.get("/greeting").wait()?.data, "hello");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait Wait: IntoFuture + Sized {
    /// Waits for the result. The client's own thread does the work.
    ///
    /// # Panics
    /// In asynchronous code, because it would stop other tasks. Use `.await` there.
    fn wait(self) -> Self::Output {
        let future = self.into_future();
        BackgroundRuntimes::shared().recipes.block_on(future)
    }
}

impl<F: IntoFuture> Wait for F {}
