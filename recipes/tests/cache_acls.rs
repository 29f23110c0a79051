//! A change behind a short protection reaches each local copy.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use zk_client::{Acl, Client, Id, Perms};
use zk_recipes::*;

use crate::cache::wait_for_condition;
use crate::common::{client_builder, connect_to, start_server};

/// Returns an operator, who may read protected znodes, and an application, which may not.
async fn start_clients() -> (zk_testkit::TestServer, Client, Client) {
    let server = start_server().await;
    let builder = client_builder().servers(server.connect_string());
    let operator = builder.auth("digest", "operator:secret").connect();
    let (operator, app) = (operator.await.unwrap(), connect_to(&server).await);
    (server, operator, app)
}

fn acl(is_open: bool) -> [Acl; 1] {
    match is_open {
        true => [Acl::open()],
        false => [Acl::new(Perms::ALL, Id::new("auth", ""))],
    }
}

/// An operator creates, writes, deletes, protects and opens znodes at random. The oracle is a map.
#[tokio::test]
async fn a_tree_cache_has_exactly_the_readable_znodes() -> Result<()> {
    let (_server, operator, app) = start_clients().await;
    operator.ensure("/t/a/b").await?;
    let cache = TreeCache::new(&app, "/t");
    cache.ready().await?;
    let mut random = StdRng::seed_from_u64(1);
    let mut nodes = BTreeMap::<String, (String, bool)>::new();
    for round in 0..60 {
        for step in 0..6 {
            let path = format!("/t/a/b/{}", random.random_range(0..3));
            let (data, is_open) = (format!("{round}.{step}"), random.random());
            match (nodes.get_mut(&path), random.random_range(0..4)) {
                (None, _) => {
                    operator
                        .create(&*path, data.clone())
                        .acl(acl(is_open))
                        .await?;
                    nodes.insert(path, (data, is_open));
                }
                (Some(_), 0) => {
                    operator.delete(&*path).await?;
                    nodes.remove(&path);
                }
                (Some(node), 1) => {
                    operator.set(&*path, data.clone()).await?;
                    node.0 = data;
                }
                (Some(node), _) => {
                    operator.set_acl(&*path, acl(is_open)).await?;
                    node.1 = is_open;
                }
            }
        }
        // The cache has handled all earlier events when it shows this write.
        let last_write = operator.set("/t", round.to_string()).await?;
        let snapshot = cache.reached(last_write.mzxid).await?;
        let copied = snapshot.children("/t/a/b");
        let copied = Vec::from_iter(copied.map(|node| (node.path(), &node.data()[..])));
        let readable = nodes.iter().filter(|(_, (_, is_open))| *is_open);
        let readable = readable.map(|(path, (data, _))| (&**path, data.as_bytes()));
        assert_eq!(copied, Vec::from_iter(readable), "round {round}");
    }
    Ok(())
}

#[tokio::test]
async fn configs_providers_and_values_get_a_change_behind_a_protection() -> Result<()> {
    let (_server, operator, app) = start_clients().await;
    let store = ConfigStore::new(&operator, "/c");
    store.stage(&1, 1.0).await?;
    let registry: Registry = Registry::new(&operator, "/s");
    registry
        .publish(ServiceInstance::new("web", "1").port(1))
        .await?;
    operator.create("/v", "1").await?;
    let config = Config::<u32>::new(&app, "/c");
    let provider = Registry::<()>::new(&app, "/s").provider("web");
    let value = SharedValue::<u32>::new(&app, "/v");
    config.ready().await?;
    provider.ready().await?;
    value.ready().await?;

    for (path, data) in [
        ("/c/staged", r#"{"share":1.0,"value":2}"#),
        ("/s/web/1", r#"{"name":"web","id":"1","port":2}"#),
        ("/v", "2"),
    ] {
        operator.set_acl(path, acl(false)).await?;
        operator.set(path, data).await?;
        operator.set_acl(path, acl(true)).await?;
    }
    wait_for_condition(|| config.current() == Some(2.into())).await;
    wait_for_condition(|| provider.current().iter().any(|web| web.port == Some(2))).await;
    wait_for_condition(|| value.current() == Ok(Some(2))).await;
    Ok(())
}
