//! Tracing spans for waits and terms. The subscriber is global in the process, so this file
//! contains only one test.
#![expect(clippy::unwrap_used, reason = "a test")]

mod common;

use std::io;
use std::sync::{Arc, Mutex};

use common::{DIR, Faulty, server};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::FmtSpan;

/// The captured log.
#[derive(Debug, Clone, Default)]
struct Text(Arc<Mutex<Vec<u8>>>);

impl io::Write for Text {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Text {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

#[tokio::test]
async fn a_wait_and_a_term_are_spans() {
    let text = Text::default();
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_span_events(FmtSpan::CLOSE)
        .with_ansi(false)
        .with_writer(text.clone())
        .init();
    let server = server().await;
    let client = Faulty::lasting(&server).await;
    let guard = client.lock().await;
    server.expire(client.zk.session().id()).await.unwrap();
    guard.lost().await;
    // No code joins the task that ends the span, so wait for its output.
    let term = format!(
        "term{{zk.path=\"{}\" zk.token={}}}",
        guard.path(),
        guard.token()
    );
    let closed = format!("{term}: zk_recipes: close");
    let read = || String::from_utf8(text.0.lock().unwrap().clone()).unwrap();
    while !read().contains(&closed) {
        tokio::task::yield_now().await;
    }
    let text = read();
    let wait = format!("wait{{zk.path=\"{DIR}\"}}");
    assert!(
        text.contains(&format!("{wait}: zk_recipes: close")),
        "{text}"
    );
    assert!(
        text.contains(&format!("{term}: zk_recipes::core::term: lost")),
        "{text}"
    );
    wait_past_the_sequence_limit(&server).await;
    let warnings = read().matches("have reached their limit").count();
    assert_eq!(warnings, 1, "a wait warns only once");
}

/// Waits for a lock behind a contender whose sequence number has overflowed, and looks at the queue
/// twice.
async fn wait_past_the_sequence_limit(server: &zk_testkit::TestServer) {
    let client = Faulty::lasting(server).await;
    let holders = [i32::MIN, i32::MIN + 1].map(|seq| format!("{DIR}/lock-{seq}"));
    for holder in &holders {
        let create = client.zk.create(holder, "");
        create
            .parents(zk_client::Parents::Persistent)
            .await
            .unwrap();
    }
    let _lock = client.begin_to_wait().await;
    let watches = client.proxy.wait_for(zk_testkit::OpCode::GET_DATA);
    client.zk.delete(&holders[1]).await.unwrap();
    common::within(watches).await;
}
