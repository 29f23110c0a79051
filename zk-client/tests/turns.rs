//! The sessions of one thread take turns.

use bytes::Bytes;
use futures::FutureExt;
use zk_client::{OpCode, Stat};
use zk_proto::Response;

use crate::fake::{FakeConnector, connect, connect_with};

#[tokio::test(start_paused = true)]
async fn a_session_gets_its_reply_while_another_one_has_a_backlog() {
    const BACKLOG: usize = 60;
    let connector = FakeConnector {
        buffer_bytes: 8 << 20,
    };
    let (_server, busy, mut busy_connection) =
        connect_with(|builder| builder.connector(connector)).await;
    let (_server, quiet, mut quiet_connection) = connect().await;

    let mut reads = Vec::new();
    let mut xids = Vec::new();
    for _ in 0..BACKLOG {
        reads.push(busy.get("/large").submit());
        xids.push(busy_connection.expect_request(OpCode::GET_DATA).await.0);
    }
    let last_read = reads.pop().unwrap();
    let has_overtaken = tokio::spawn(async move {
        quiet.exists("/a").await.unwrap();
        last_read.now_or_never().is_none()
    });
    let (quiet_xid, _) = quiet_connection.expect_request(OpCode::EXISTS).await;

    // No client runs until all replies are in the pipes.
    let large = Response::Data(Some(Bytes::from(vec![0; 64 << 10])), Stat::default());
    for xid in xids {
        busy_connection.reply(xid, Ok(large.clone())).await;
    }
    let stat = Response::Stat(Stat::default());
    quiet_connection.reply(quiet_xid, Ok(stat)).await;
    assert!(has_overtaken.await.unwrap());
}
