//! The runtime and the result of a test that the attribute has generated.

use std::fmt::Display;
use std::pin::Pin;
use std::process::{ExitCode, Termination};

use tokio::runtime::Runtime;

/// Panics with the error. It takes any future, so the runtime is not compiled again for each test.
pub(crate) fn block_on<E: Display>(test: Pin<&mut dyn Future<Output = Result<(), E>>>) {
    let runtime = Runtime::new().expect("the test needs threads");
    if let Err(error) = runtime.block_on(test) {
        panic!("{error}");
    }
}

/// Prints the error that the test has returned, if any, and then panics.
pub(crate) fn assert_success(result: impl Termination) {
    let code = result.report();
    assert!(code == ExitCode::SUCCESS, "the test has returned an error");
}
