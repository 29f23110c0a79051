//! With the two calls of the guide, each attempt of a job is a child of the span that has added it.
#![expect(clippy::disallowed_types, reason = "a propagator takes a HashMap")]

use std::collections::HashMap;
use std::time::Duration;

use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{Status, TraceContextExt, TracerProvider};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use tokio::sync::mpsc;
use tracing::level_filters::LevelFilter;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use zk_client::CancellationToken;
use zk_recipes::{JobError, JobQueue};
use zk_testkit::TestServer;

#[derive(Debug)]
struct JobSpanExporter(mpsc::UnboundedSender<SpanData>);

impl SpanExporter for JobSpanExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        for span in batch.into_iter().filter(|span| span.name == "job") {
            self.0.send(span).expect("the test keeps the receiver");
        }
        Ok(())
    }
}

#[tokio::test]
async fn each_attempt_continues_the_trace_and_has_the_warnings_of_the_queue() {
    let (sender, mut spans) = mpsc::unbounded_channel();
    let provider = SdkTracerProvider::builder().with_simple_exporter(JobSpanExporter(sender));
    let layer = tracing_opentelemetry::layer().with_tracer(provider.build().tracer("test"));
    let targets = ["zk_recipes", module_path!()].map(|target| (target, LevelFilter::INFO));
    let layer = layer.with_filter(Targets::from_iter(targets));
    // The thread of the session records the results, so the subscriber must be the global one.
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(layer)).unwrap();

    let server = TestServer::start().await.unwrap();
    let jobs = JobQueue::<u64>::new(&server.client().await.unwrap(), "/jobs");
    let request = tracing::info_span!("request").context();
    let mut meta = HashMap::new();
    TraceContextPropagator::new().inject_context(&request, &mut meta);
    jobs.with_meta(meta).put(&17).await.unwrap();

    let worker = jobs.with_span_hook(|span, meta| {
        let meta: HashMap<_, _> = meta.clone().into_iter().collect();
        let parent = TraceContextPropagator::new().extract(&meta);
        span.set_parent(parent).unwrap();
    });
    let shutdown = CancellationToken::new();
    let run = worker.run(shutdown.cancelled(), |job| {
        let stop = shutdown.clone();
        async move {
            if job.attempt() == 1 {
                return Err(JobError::retry_after(Duration::from_millis(1), "not yet"));
            }
            stop.cancel();
            Ok(())
        }
    });
    run.await.unwrap();

    let request = request.span().span_context().clone();
    let attempts = [spans.recv().await.unwrap(), spans.recv().await.unwrap()];
    for attempt in &attempts {
        assert_eq!(attempt.span_context.trace_id(), request.trace_id());
        assert_eq!(attempt.parent_span_id, request.span_id());
    }
    let statuses = attempts.each_ref().map(|attempt| &attempt.status);
    assert!(statuses.contains(&&Status::error("")), "{statuses:?}");
    assert!(statuses.contains(&&Status::Unset), "{statuses:?}");
    let mut events = attempts.iter().flat_map(|attempt| attempt.events.iter());
    assert!(events.any(|event| event.name.contains("the job has failed")));
}
