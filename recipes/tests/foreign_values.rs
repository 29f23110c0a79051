//! Registries, counters and ids never change or deliver the data of somebody else.

use zk_client::Parents;
use zk_recipes::*;

use crate::common::{ProxiedClient, or_timeout, start_with_client};

#[tokio::test]
async fn a_registry_leaves_a_znode_alone_that_is_no_instance() -> Result<()> {
    let (_server, zk) = start_with_client().await;
    let registry: Registry = Registry::new(&zk, "/s");
    let texts = [
        "",
        "80",
        r#"["web","1",5]"#,
        r#"{"name":"Bob","id":"7","address":"home"}"#,
    ];
    for (index, data) in texts.into_iter().chain(texts).enumerate() {
        let (id, path) = (index.to_string(), format!("/s/web/{index}"));
        let create = zk.create(&path, data).parents(Parents::Persistent);
        match index < texts.len() {
            true => create.await?,
            false => create.ephemeral().await?,
        };
        let before = zk.get(&path).await?;
        let instance = || ServiceInstance::new("web", &*id);
        let registration = registry.register(instance())?;
        let update = registry.update("web", &id, |web| web.enabled = false);
        for result in [
            or_timeout(registration.ready()).await.map(drop),
            registry.publish(instance()).await,
            update.await.map(drop),
            registry.remove("web", &id).await,
        ] {
            assert!(
                matches!(result, Err(Error::ForeignZnode { .. })),
                "{data}: {result:?}"
            );
        }
        registration.leave().await?;
        assert_eq!(zk.get(&path).await?, before);
    }
    assert_eq!(registry.instances("web").await?, []);
    let provider = registry.provider("web");
    provider.ready().await?;
    assert!(provider.current().is_empty());
    Ok(())
}

#[tokio::test]
async fn a_registry_replaces_and_removes_the_instances_of_other_programs() -> Result<()> {
    let (_server, zk) = start_with_client().await;
    let registry: Registry = Registry::new(&zk, "/s");
    zk.ensure("/s/web").await?;
    for data in [
        r#"{"name":"web","id":"1"}"#,
        r#"{"name":"web","id":"1","port":"eighty"}"#,
        r#"{"name":"alias","id":"x","registrationTimeUTC":1}"#,
    ] {
        zk.create("/s/web/1", data).await?;
        registry.remove("web", "1").await?;
        zk.create("/s/web/1", data).ephemeral().await?;
        let registration = registry.register(ServiceInstance::new("web", "1"))?;
        or_timeout(registration.ready()).await?;
        registration.leave().await?;
        zk.create("/s/web/1", data).await?;
        registry.publish(ServiceInstance::new("web", "1")).await?;
        registry.remove("web", "1").await?;
    }
    Ok(())
}

#[tokio::test]
async fn counters_and_ids_overwrite_no_other_data() -> Result<()> {
    let (server, zk) = start_with_client().await;
    let plain = ProxiedClient::connect_without_extensions(&server).await;
    zk.create("/value", r#"{"limit":100}"#).await?;
    zk.create("/value/7", "seven").await?;
    for zk in [&zk, &plain.zk] {
        let counter = AtomicLong::new(zk, "/value");
        counter.add(1).await.unwrap_err();
        counter.update(|_| 1).await.unwrap_err();
        counter.compare_and_set(None, &1).await.unwrap_err();
        AtomicInteger::new(zk, "/value").add(1).await.unwrap_err();
        IdAllocator::new(zk, "/value").next().await.unwrap_err();
        assert_ne!(WorkerIds::new(zk, "/value").acquire().await?.id(), 7);
    }
    assert_eq!(zk.get("/value").await?.data, r#"{"limit":100}"#);
    assert_eq!(zk.get("/value/7").await?.data, "seven");
    Ok(())
}
