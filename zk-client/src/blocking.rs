//! Using the client in threads without `async`. This needs the feature `blocking`.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

/// The runtime for the tasks and timers of the clients.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    let builder = builder.worker_threads(1).thread_name("zk-client");
    let runtime = builder.enable_all().build();
    runtime.expect("the system can start a thread")
});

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
///
/// Some functions are not `async` but start a task, such as the constructors of the recipes'
/// caches. They panic outside of a runtime, so call them in an `async` block:
///
/// ```
/// use zk_client::Wait;
/// # let start_cache = || tokio::spawn(async {});
/// let cache = async { start_cache() }.wait();
/// # cache.wait().unwrap(); // The task runs after the block has ended.
/// ```
pub trait Wait: IntoFuture + Sized {
    /// Waits for the result. The client's own thread does the work.
    ///
    /// # Panics
    /// In asynchronous code, because it would stop other tasks. Use `.await` there.
    fn wait(self) -> Self::Output {
        let future = self.into_future();
        RUNTIME.block_on(future)
    }
}

impl<F: IntoFuture> Wait for F {}
