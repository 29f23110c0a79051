//! The traces and logs of the client. The subscriber belongs to the whole process, so this file has
//! only one test.
#![expect(clippy::unwrap_used, reason = "a test")]

mod captured_log;
mod fake;

use std::sync::Mutex;

use captured_log::CapturedLog;
use fake::{FIRST_SESSION_ID, FakeServer, empty_data_response};
use tracing_subscriber::fmt::format::FmtSpan;
use zk_client::{ErrorCode, OpCode};

#[tokio::test(start_paused = true)]
async fn requests_create_spans_and_failures_log_warnings() {
    let text = CapturedLog::default();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_span_events(FmtSpan::CLOSE)
        .with_ansi(false)
        .with_writer(Mutex::new(text.clone()));
    subscriber.init();
    let fake = FakeServer::start();
    let accept_late = async {
        for _ in 0..4 {
            drop(fake.read_handshake().await);
        }
        fake.accept(FIRST_SESSION_ID).await
    };
    let (zk, mut connection) = tokio::join!(fake.client_builder().connect(), accept_late);
    let zk = zk.unwrap();
    let unreachable = "WARN zk_client: cannot connect to any server; trying again reason=";
    let log = text.read();
    assert_eq!(log.matches(unreachable).count(), 1, "{log}");
    let session = zk.session();
    let get = zk.get("/a").submit();
    connection
        .answer_request(OpCode::GET_DATA, empty_data_response())
        .await;
    get.await.unwrap();
    let delete = zk.delete("/b").submit();
    connection
        .reject_request(OpCode::DELETE, ErrorCode::NOT_EMPTY)
        .await;
    delete.await.unwrap_err();
    drop(connection);
    let _next = fake.accept(FIRST_SESSION_ID + 1).await;
    session.ended().await;
    let text = text.read();
    let server = fake.address();
    let done = format!(
        "request{{zk.op=\"getData\" zk.path=\"/a\" zk.server={server} zk.xid=1 zk.zxid=101}}: \
         zk_client::request: close"
    );
    assert!(text.contains(&done), "{text}");
    let failed = "zk.op=\"delete\" zk.path=\"/b\"";
    let failed = text.lines().find(|line| line.contains(failed));
    let error = "error=delete \"/b\": the znode has children";
    assert!(failed.unwrap().contains(error));
    let warning = "WARN zk_client: session ended session=0x7 end=expired";
    assert!(text.contains(warning), "{text}");
}
