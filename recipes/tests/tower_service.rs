//! The service of a provider avoids failing instances as `choose` does, and retries nothing.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::{BoxFuture, join_all};
use tower::util::ServiceFn;
use tower::{BoxError, ServiceExt, service_fn};
use zk_client::Client;
use zk_recipes::discovery::{ProviderOptions, RoundRobin};
use zk_recipes::{Error, Provider, Registry, ServiceInstance};

use crate::common::{or_timeout, run_until_blocked, start_with_client};

/// What the instance should do with a request.
#[derive(Clone, Copy)]
enum Request {
    Answer,
    ReturnOwnError,
    Hang,
}

type Reply = BoxFuture<'static, Result<String, BoxError>>;

/// An instance answers with its id, unless that begins with `dead`.
fn connect(instance: &ServiceInstance) -> ServiceFn<impl Fn(Request) -> Reply + Clone + use<>> {
    let id = instance.id.clone();
    service_fn(move |request| -> Reply {
        let id = id.clone();
        Box::pin(async move {
            tokio::task::yield_now().await;
            match request {
                Request::Hang => pending().await,
                _ if id.starts_with("dead") => Err("connection refused".into()),
                Request::ReturnOwnError => Err("no such order".into()),
                Request::Answer => Ok(id),
            }
        })
    })
}

async fn publish_instances(zk: &Client, ids: &[&str], options: ProviderOptions) -> Provider {
    let registry = Registry::new(zk, "/s");
    for id in ids {
        let instance = ServiceInstance::new("web", *id);
        registry.publish(instance).await.unwrap();
    }
    registry.provider_with_options("web", RoundRobin::default(), options)
}

#[tokio::test]
async fn few_concurrent_calls_reach_a_dead_instance() {
    let (_server, zk) = start_with_client().await;
    let provider = publish_instances(&zk, &["a", "b", "dead"], ProviderOptions::default()).await;
    let web = provider.service(|instance| Ok(connect(instance)));
    let count_failures = |_| async {
        let mut failures = 0;
        for _ in 0..50 {
            failures += usize::from(web.clone().oneshot(Request::Answer).await.is_err());
        }
        failures
    };
    let failures = or_timeout(join_all((0..16).map(count_failures))).await;
    assert!((2..16).contains(&failures.iter().sum::<usize>()));
}

#[tokio::test]
async fn the_errors_of_the_application_take_no_instance_out() {
    let (_server, zk) = start_with_client().await;
    let provider = publish_instances(&zk, &["a", "b"], ProviderOptions::default()).await;
    let web = provider.service(|instance| Ok(connect(instance)));
    let web = web.failure_if(|error| error.to_string() == "connection refused");
    for _ in 0..10 {
        let call = web.clone().oneshot(Request::ReturnOwnError);
        assert_eq!(call.await.unwrap_err().to_string(), "no such order");
    }
    let first = web.clone().oneshot(Request::Answer).await.unwrap();
    assert_ne!(web.oneshot(Request::Answer).await.unwrap(), first);
}

#[tokio::test]
async fn a_dropped_call_does_not_count_as_a_success() {
    let (_server, zk) = start_with_client().await;
    let options = ProviderOptions::default().max_failed_share(1.0);
    let provider = publish_instances(&zk, &["dead"], options).await;
    let web = provider.service(|instance| Ok(connect(instance)));
    for request in [Request::Answer, Request::Hang, Request::Answer] {
        or_timeout(provider.ready()).await.unwrap();
        let reply = run_until_blocked(&zk, web.clone().oneshot(request)).await;
        assert!(reply.is_none_or(|reply| reply.is_err()));
    }
    assert!(provider.choose().is_none());

    // The service keeps trying although all instances have failed.
    let error = web.oneshot(Request::Answer).await.unwrap_err();
    assert_eq!(error.to_string(), "connection refused");
}

#[tokio::test]
async fn a_service_lasts_as_long_as_its_instance_is_unchanged() {
    let (_server, zk) = start_with_client().await;
    let mut provider = publish_instances(&zk, &["a"], ProviderOptions::default()).await;
    let connects = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&connects);
    let web = provider.service(move |instance| {
        counter.fetch_add(1, Ordering::Relaxed);
        let connection = Arc::clone(&counter);
        Ok(connect(instance).map_request(move |request| {
            let _in_use = &connection;
            request
        }))
    });
    let count_connections = || Arc::strong_count(&connects) - 2;
    for port in [1, 2] {
        let instance = ServiceInstance::new("web", "a").port(port);
        let registry: Registry = Registry::new(&zk, "/s");
        registry.publish(instance).await.unwrap();
        while provider.current().first().and_then(|web| web.port) != Some(port) {
            or_timeout(provider.changed()).await.unwrap();
        }
        for _ in 0..3 {
            web.clone().oneshot(Request::Answer).await.unwrap();
        }
        assert_eq!(connects.load(Ordering::Relaxed), usize::from(port));
        assert_eq!(count_connections(), 1);
    }

    zk.delete("/s/web/a").await.unwrap();
    while !provider.current().is_empty() {
        or_timeout(provider.changed()).await.unwrap();
    }
    let error = web.clone().oneshot(Request::Answer).await.unwrap_err();
    assert_eq!(error.downcast_ref(), Some(&Error::NoInstance));
    assert_eq!(count_connections(), 0);
}
