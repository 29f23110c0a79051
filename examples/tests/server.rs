//! Shows how to test an application with a server in the same process and with deliberate faults.

use std::error::Error;

use zk_client::Client;
use zk_recipes::{LossReason, Mutex};
use zk_testkit::TestServer;

#[zk_testkit::test(check_leaks)]
async fn work_stops_when_its_session_expires(
    zk: Client,
    server: &TestServer,
) -> Result<(), Box<dyn Error>> {
    let guard = Mutex::new(&zk, "/lock").lock().await?;

    let work = guard.run(std::future::pending::<()>());
    let (worked, expired) = tokio::join!(work, server.expire_session(zk.session().id()));

    expired?;
    let reason = worked.map_err(|lost| lost.reason);
    assert!(matches!(reason, Err(LossReason::SessionEnded(_))));
    Ok(())
}
