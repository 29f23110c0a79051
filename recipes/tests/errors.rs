//! A handler sorts errors with two methods, however a call spells them.

use std::future::pending;
use std::time::Duration;

use zk_client::{Client, ErrorKind};
use zk_recipes::{AtomicLong, Error, LossPolicy, Mutex, Queue};
use zk_testkit::ReservedPort;

use crate::common::{
    HANG_TIMEOUT, LOCK_DIR, client_builder, or_timeout, start_with_proxied_clients,
};

const SHORT_TIMEOUT: Duration = Duration::from_millis(50);

fn assert_unavailable(errors: impl IntoIterator<Item = Error>) {
    for error in errors {
        assert!(error.is_unavailable() && !error.is_closed(), "{error:?}");
    }
}

#[tokio::test]
async fn each_call_without_a_server_is_unavailable() {
    let port = ReservedPort::new().unwrap();
    let builder = client_builder().servers(format!("127.0.0.1:{}", port.number()));
    let connecting = builder.clone().connect_timeout(SHORT_TIMEOUT).connect();
    let zk = builder
        .request_timeout(SHORT_TIMEOUT)
        .connect_in_background()
        .unwrap();
    let mutex = Mutex::new(&zk, LOCK_DIR);
    assert_unavailable([
        connecting.await.unwrap_err().into(),
        zk.get("/").await.unwrap_err().into(),
        zk.session().get("/").await.unwrap_err().into(),
        mutex.try_lock().await.unwrap_err(),
        mutex.lock_timeout(SHORT_TIMEOUT).await.unwrap_err(),
        AtomicLong::new(&zk, "/count").add(1).await.unwrap_err(),
        Queue::new(&zk, "/queue").put("item").await.unwrap_err(),
    ]);
}

#[tokio::test]
async fn a_lost_connection_and_an_expired_session_are_unavailable() {
    let (server, [client]) = start_with_proxied_clients().await;
    let guard = client.lock_with_policy(LossPolicy::OnSuspend).await;
    client.reconnect().await;
    assert_unavailable([or_timeout(guard.lost()).await.into()]);
    drop(guard);

    let guard = client.lock().await;
    let session = client.expire_session(&server).await;
    assert_unavailable([
        or_timeout(guard.run(pending::<()>()))
            .await
            .unwrap_err()
            .into(),
        guard.commit(client.zk.txn()).await.unwrap_err(),
        session.get("/").await.unwrap_err().into(),
    ]);
}

#[tokio::test]
async fn each_call_of_a_closed_or_detached_client_is_closed() {
    for detaches in [false, true] {
        let (_server, [client]) = start_with_proxied_clients().await;
        let zk = &client.zk;
        let (guard, session) = (client.lock().await, zk.session());
        let waiting = client.enqueue_for_lock().await;
        let (_, event) = zk.exists("/missing").watched().await.unwrap();
        if detaches {
            zk.clone().detach(HANG_TIMEOUT).await.unwrap();
        } else {
            assert!(zk.close(HANG_TIMEOUT).await.session_closed);
        }

        let errors: [Error; 7] = [
            zk.get("/").await.unwrap_err().into(),
            session.get("/").await.unwrap_err().into(),
            or_timeout(event).await.unwrap_err().into(),
            or_timeout(guard.lost()).await.into(),
            or_timeout(waiting).await.unwrap().unwrap_err(),
            client.mutex().try_lock().await.unwrap_err(),
            client
                .mutex()
                .lock_timeout(SHORT_TIMEOUT)
                .await
                .unwrap_err(),
        ];
        for error in errors {
            assert!(error.is_closed() && !error.is_unavailable(), "{error:?}");
        }
    }
}

#[zk_testkit::test]
async fn an_error_of_a_working_connection_is_neither(zk: Client) {
    let guard = Mutex::new(&zk, LOCK_DIR).lock().await.unwrap();
    zk.delete(guard.path()).await.unwrap();
    let missing = Error::from(zk.get("/missing").await.unwrap_err());
    assert_eq!(missing.kind(), Some(&ErrorKind::NoNode));
    let invalid = Mutex::new(&zk, "relative").lock().await.unwrap_err();
    for error in [missing, invalid, or_timeout(guard.lost()).await.into()] {
        assert!(!error.is_unavailable() && !error.is_closed(), "{error:?}");
    }
}
