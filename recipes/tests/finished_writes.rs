//! The first answer of a recipe includes each write that another client has finished before.

use std::time::Duration;

use zk_recipes::discovery::RecordType;
use zk_recipes::*;
use zk_testkit::OpCode;

use crate::common::{or_timeout, start_direct_and_proxied};
use crate::ensemble::start_ensemble;

#[tokio::test]
async fn a_reader_on_a_follower_that_lags_sees_a_finished_write() -> Result<()> {
    let (mut ensemble, writer, reader) = start_ensemble().await;
    let follower = ensemble.leader().await.unwrap() % 3 + 1;
    let delay = Duration::from_millis(30);
    ensemble.member(follower).delay_traffic(delay);
    let (store, own) = (
        ConfigStore::new(&writer, "/c"),
        ConfigStore::new(&reader, "/c"),
    );

    store.publish(&1).await?;
    let loaded = Config::<u32>::new(&reader, "/c").loaded().await?;
    assert_eq!(loaded, Some(1.into()));
    store.publish(&2).await?;
    assert_eq!(own.get().await?, Some(2));
    store.publish(&3).await?;
    assert_eq!(own.get_with_revision().await?.0, Some(3));
    store.publish(&4).await?;
    assert_eq!(own.history().await?.len(), 4);
    store.stage(&5, 0.5).await?;
    assert!(own.staged().await?.is_some());

    let _first = LeaderLatch::new(&writer, "/e", "a").campaign().await?;
    assert!(LeaderView::new(&reader, "/e").get().await?.is_some());
    let _second = LeaderLatch::new(&writer, "/f", "a").campaign().await?;
    let mut leaders = LeaderView::new(&reader, "/f").leaders();
    assert!(leaders.next().await.unwrap()?.is_some());

    AtomicLong::new(&writer, "/n").set(&1).await?;
    assert_eq!(AtomicLong::new(&reader, "/n").get().await?, Some(1));
    AtomicLong::new(&writer, "/n").set(&2).await?;
    assert_eq!(TreeCache::new(&reader, "/n").ready().await?.len(), 1);
    AtomicValue::<u32>::new(&writer, "/v").set(&1).await?;
    assert_eq!(
        SharedValue::<u32>::new(&reader, "/v").ready().await?,
        Some(1)
    );

    let publish = async |service| {
        let instance = ServiceInstance::new(service, "1").address("10.0.0.1");
        Registry::new(&writer, "/s").publish(instance).await
    };
    let registry: Registry = Registry::new(&reader, "/s");
    publish("a").await?;
    assert_eq!(registry.services().await?, ["a"]);
    publish("b").await?;
    assert_eq!(registry.instances("b").await?.len(), 1);
    publish("c").await?;
    let provider = registry.provider("c");
    provider.ready().await?;
    assert_eq!(provider.current().len(), 1);
    publish("d").await?;
    let names = Ddns::new(&reader, "/s");
    names.ready().await?;
    assert!(names.lookup("d", RecordType::A).is_some());
    publish("e").await?;
    assert_eq!(ChildrenCache::new(&reader, "/s").ready().await?.len(), 5);
    Ok(())
}

#[tokio::test]
async fn a_config_syncs_only_before_its_first_read() -> Result<()> {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let mut config = Config::<u32>::new(&client.zk, "/c");
    assert_eq!(config.loaded().await?, None);
    for value in 0..3 {
        ConfigStore::new(&zk, "/c").publish(&value).await?;
        or_timeout(config.changed()).await?;
        client.reconnect().await;
        assert_eq!(or_timeout(config.loaded()).await?, Some(value.into()));
    }
    assert_eq!(client.count_requests(OpCode::SYNC), 1);
    Ok(())
}
