//! Runs the examples in the documentation.

use std::error::Error;
use std::pin::Pin;

use zk_client::Client;

use crate::TestServer;

type ExampleResult = Result<(), Box<dyn Error>>;
type BoxedExample = Box<dyn FnOnce(Client, &TestServer) -> ExampleFuture<'_>>;
type ExampleFuture<'a> = Pin<Box<dyn Future<Output = ExampleResult> + 'a>>;

/// Runs a doctest with a server and a client of its own. The doctest may leave znodes behind.
///
/// # Panics
/// If the example returns an error.
#[doc(hidden)]
pub fn run_example(example: impl AsyncFnOnce(Client, &TestServer) -> ExampleResult + 'static) {
    run_boxed(Box::new(|zk, server| Box::pin(example(zk, server)))).expect("the example succeeds");
}

/// Is not generic, so that the runtime and the server are not compiled again for each example.
fn run_boxed(example: BoxedExample) -> ExampleResult {
    tokio::runtime::Runtime::new()?.block_on(async {
        let server = TestServer::start().await?;
        example(server.client().await?, &server).await
    })
}
