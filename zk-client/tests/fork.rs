//! The child of a `fork` lacks the threads of the library, and its clients name that cause.
#![cfg(unix)]
#![expect(unsafe_code, reason = "the standard library cannot fork")]

use futures::FutureExt;
use zk_client::Client;

#[test]
fn old_and_new_clients_fail_at_once_in_the_child_and_work_in_the_parent() {
    let connect = || {
        let builder = Client::builder().servers("127.0.0.1:1");
        builder.connect_in_background()
    };
    let inherited = connect().unwrap();

    // SAFETY: the child uses only the allocator, which `fork` keeps usable, and ends with `_exit`.
    let child = unsafe { libc::fork() };
    if child == 0 {
        let request = inherited.get("/").submit().now_or_never();
        let errors = [connect().err(), request.and_then(Result::err)];
        let names_fork = |error: Option<zk_client::Error>| {
            error.is_some_and(|error| error.is_closed() && error.to_string().contains("fork"))
        };
        let code = i32::from(!errors.into_iter().all(names_fork));
        // SAFETY: this has no preconditions.
        unsafe { libc::_exit(code) }
    }

    let mut status = 0;
    // SAFETY: the pointer is valid during the call.
    assert_eq!(unsafe { libc::waitpid(child, &raw mut status, 0) }, child);
    assert_eq!(status, 0);
    connect().unwrap();
}
