//! A configuration never changes or delivers a znode that only has one of its names.

use std::time::Duration;

use zk_client::{Client, Parents};
use zk_recipes::config::ConfigOptions;
use zk_recipes::{Config, ConfigStore, Error, Result};

use crate::cache::wait_for_condition;
use crate::common::{or_timeout, start_with_client};

const STAGED_RECORD: &str = r#"{"share":1.0,"value":9}"#;
const REPORT: &str = "instances/web-0123456789abcdef";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeKind {
    Persistent,
    Ephemeral,
    Parent,
}

async fn create_node(zk: &Client, path: &str, kind: NodeKind, data: &str) {
    let create = zk
        .create(path, data.to_owned())
        .parents(Parents::Persistent);
    match kind {
        NodeKind::Ephemeral => create.ephemeral().await.unwrap(),
        NodeKind::Persistent | NodeKind::Parent => create.await.unwrap(),
    };
    if kind == NodeKind::Parent {
        zk.create(format!("{path}/child"), "").await.unwrap();
    }
}

/// Each name with each kind and data that does not fit the layout.
fn foreign_nodes() -> Vec<(&'static str, NodeKind, &'static str)> {
    use NodeKind::{Ephemeral, Parent, Persistent};
    let mut nodes = vec![
        ("staged", Persistent, ""),
        ("staged", Ephemeral, STAGED_RECORD),
        ("history", Ephemeral, ""),
        ("history", Parent, ""),
        (REPORT, Persistent, r#"{"seen":"0x1"}"#),
    ];
    for data in ["true", "[1,9]", r#"{"own":1}"#, r#"{"share":50,"value":9}"#] {
        for kind in [Persistent, Ephemeral, Parent] {
            nodes.extend(["staged", "history", REPORT].map(|name| (name, kind, data)));
        }
    }
    for name in ["history/v-0000000000", "history/v-0000000002"] {
        nodes.extend([
            (name, Ephemeral, "9"),
            (name, Parent, "9"),
            (name, Parent, ""),
        ]);
    }
    nodes.extend([
        ("history/v-7", Persistent, "9"),
        ("history/v-+000000007", Persistent, "9"),
    ]);
    nodes
}

#[tokio::test]
async fn each_call_leaves_a_foreign_znode_alone() -> Result<()> {
    let (_server, zk) = start_with_client().await;
    for (index, (name, kind, data)) in foreign_nodes().into_iter().enumerate() {
        println!("{name}: {kind:?} with {data:?}");
        let path = format!("/{index}");
        let foreign = format!("{path}/{name}");
        create_node(&zk, &foreign, kind, data).await;
        let before = zk.get(&foreign).await?;
        let store = ConfigStore::<u32>::new(&zk, &*path);
        let config = Config::<u32>::new(&zk, &*path);
        assert_eq!(config.loaded().await?, None);

        or_timeout(store.publish(&1)).await?;
        // A write without a revision makes the next publisher record a gap.
        zk.set(&*path, "2").await?;
        let (_, revision) = store.get_with_revision().await?;
        or_timeout(store.publish_if(&3, revision)).await?;
        assert!(store.staged().await?.is_none());
        store.withdraw().await?;
        for result in [store.stage(&4, 1.0).await, store.promote().await] {
            match result {
                Err(Error::ForeignZnode { path, .. }) => {
                    assert_eq!((name, &path), ("staged", &foreign))
                }
                result => assert_eq!((name != "staged", result), (true, Ok(()))),
            }
        }
        for number in 0..3 {
            let _may_be_missing = or_timeout(store.rollback(number)).await;
            assert_ne!(store.get().await?, Some(9));
        }
        or_timeout(store.publish(&5)).await?;

        wait_for_condition(|| config.current() == Some(5.into()) && !config.is_stale()).await;
        for revision in store.history().await? {
            assert!(matches!(revision.value, Ok(1..=5)), "{revision:?}");
        }
        assert_eq!(store.instances().await?, []);
        assert_eq!(zk.get(&foreign).await?, before);
    }
    Ok(())
}

#[tokio::test]
async fn pruning_passes_over_foreign_znodes() -> Result<()> {
    let (_server, zk) = start_with_client().await;
    let store = ConfigStore::new(&zk, "/c");
    for value in 0..3 {
        store.publish(&value).await?;
    }
    let foreign = ["/c/history/v-0000000000", "/c/history/v-0000000001"];
    for (path, kind) in foreign
        .into_iter()
        .zip([NodeKind::Ephemeral, NodeKind::Parent])
    {
        zk.delete(path).await?;
        create_node(&zk, path, kind, "9").await;
    }
    for value in 3..110 {
        store.publish(&value).await?;
    }
    let history = store.history().await?.into_iter();
    assert!(history.map(|revision| revision.value.unwrap()).eq(10..110));
    for path in foreign {
        assert_eq!(zk.get(path).await?.data, "9");
    }
    Ok(())
}

#[tokio::test]
async fn a_configuration_can_be_at_each_name_below_another_one() -> Result<()> {
    let (_server, zk) = start_with_client().await;
    for name in ["staged", "history", "instances"] {
        for is_child_first in [true, false] {
            let path = format!("/{name}-{is_child_first}");
            let parent = ConfigStore::new(&zk, &*path);
            let child = ConfigStore::new(&zk, format!("{path}/{name}"));
            if !is_child_first {
                parent.publish(&0).await?;
            }
            child.publish(&7).await?;
            parent.publish(&1).await?;
            zk.set(&*path, "2").await?;
            let options = ConfigOptions::default().report_as("a");
            let config = Config::<u32>::with_options(&zk, &*path, options);
            parent.publish(&3).await?;
            parent.wait_for_instances(Duration::from_secs(100)).await?;
            assert_eq!(config.current(), Some(3.into()));
            assert_eq!(child.get().await?, Some(7));
            assert_eq!(child.history().await?.len(), 1);
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_store_does_not_publish_over_the_data_of_the_configuration_above_it() -> Result<()> {
    let (_server, zk) = start_with_client().await;
    zk.create("/c", "0").await?;
    zk.set("/c", "1").await?;
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&2).await?;
    store.stage(&3, 0.5).await?;
    create_node(&zk, "/member", NodeKind::Ephemeral, "1").await;
    for path in [
        "/c/staged",
        "/c/history",
        "/c/history/v-0000000000",
        "/member",
    ] {
        let before = zk.get(path).await?;
        let published = ConfigStore::new(&zk, path).publish(&9).await;
        assert!(
            matches!(published, Err(Error::ForeignZnode { .. })),
            "{path}"
        );
        assert_eq!(zk.get(path).await?, before);
    }
    Ok(())
}

/// The rollout would come back with the deletion of the child, and would hide a later value.
#[tokio::test]
async fn nothing_is_published_while_the_staged_value_has_a_child() -> Result<()> {
    let (_server, zk) = start_with_client().await;
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&1).await?;
    store.stage(&2, 1.0).await?;
    let config = Config::<u32>::new(&zk, "/c");
    assert_eq!(*config.ready().await?, 2);

    zk.create("/c/staged/child", "").await?;
    wait_for_condition(|| config.current() == Some(1.into())).await;
    for result in [store.publish(&3).await, store.withdraw().await] {
        assert!(matches!(result, Err(Error::ForeignZnode { .. })));
    }
    zk.delete("/c/staged/child").await?;
    store.promote().await?;
    wait_for_condition(|| config.current() == Some(2.into())).await;
    Ok(())
}
