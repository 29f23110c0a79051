//! A write that was computed from one znode never silently replaces a later znode with the same
//! path and version. Each request of a call is delayed in turn, while another client deletes the
//! znode and creates it again.

use std::pin::pin;

use zk_client::{Acl, Id, Outcome, Perms};
use zk_recipes::*;

use crate::common::{ProxiedClient, or_timeout, start_direct_and_proxied, use_test_runtime};

#[derive(Debug, Clone, Copy)]
enum ConfigCall {
    PublishIf,
    Promote,
    Withdraw,
}

#[tokio::test]
async fn a_late_publisher_keeps_a_configuration_that_was_created_again() -> Result<()> {
    use ConfigCall::{Promote, PublishIf, Withdraw};
    use_test_runtime();
    let (server, zk, ours) = start_direct_and_proxied().await;
    let plain = ProxiedClient::connect_without_extensions(&server).await;
    for (index, client) in [ours, plain].iter().enumerate() {
        for call in [PublishIf, Promote, Withdraw] {
            for steps in 0.. {
                let path = format!("/{index}-{call:?}-{steps}");
                let other = ConfigStore::<u32>::new(&zk, &*path);
                let create = async |value| {
                    other.publish(&value).await.unwrap();
                    other.stage(&(value + 1), 0.5).await.unwrap();
                };
                create(10).await;
                let own = ConfigStore::<u32>::new(&client.zk, &*path);
                let (_, revision) = own.get_with_revision().await?;
                let mut write = pin!(async {
                    match call {
                        PublishIf => own.publish_if(&12, revision).await,
                        Promote => own.promote().await,
                        Withdraw => own.withdraw().await,
                    }
                });
                let recreate = async {
                    zk.delete_all(&*path).await.unwrap();
                    create(20).await;
                };
                let delayed = client.delay_nth_request(steps, write.as_mut(), recreate);
                if delayed.await.is_none() {
                    break;
                }
                match or_timeout(write).await {
                    Ok(()) | Err(Error::Conflict { .. }) => {}
                    Err(error) => panic!("{path}: {error}"),
                }
                assert!(matches!(other.get().await?, Some(20 | 21)), "{path}");
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_late_update_keeps_an_instance_that_was_removed_and_published() -> Result<()> {
    use_test_runtime();
    let (server, zk, ours) = start_direct_and_proxied().await;
    let plain = ProxiedClient::connect_without_extensions(&server).await;
    let other: Registry = Registry::new(&zk, "/s");
    for (service, client) in [("ours", ours), ("plain", plain)] {
        let own: Registry = Registry::new(&client.zk, "/s");
        for steps in 0.. {
            let id = steps.to_string();
            let publish = |port| other.publish(ServiceInstance::new(service, &*id).port(port));
            publish(1).await?;
            let mut update = pin!(own.update(service, &id, |db| db.enabled = false));
            let recreate = async {
                other.remove(service, &id).await.unwrap();
                publish(2).await.unwrap();
            };
            let delayed = client.delay_nth_request(steps, update.as_mut(), recreate);
            if delayed.await.is_none() {
                break;
            }
            or_timeout(update).await?;
            let node = zk.get(format!("/s/{service}/{id}")).await?;
            let instance: ServiceInstance = serde_json::from_slice(&node.data).unwrap();
            assert_eq!(instance.port, Some(2), "{service} {steps}");
        }
    }
    Ok(())
}

/// Apache's server cannot prevent the write, but its reply shows what has happened.
#[tokio::test]
async fn a_late_compare_and_set_keeps_a_new_value_or_reports_its_loss() -> Result<()> {
    use_test_runtime();
    let (server, zk, ours) = start_direct_and_proxied().await;
    let plain = ProxiedClient::connect_without_extensions(&server).await;
    for (can_check_czxid, client) in [(true, ours), (false, plain)] {
        let mut reported_losses = 0;
        for steps in 0.. {
            let path = format!("/{can_check_czxid}-{steps}");
            zk.create(&*path, "1").await?;
            let value = AtomicValue::<u32>::new(&client.zk, &*path);
            let mut write = pin!(value.compare_and_set(Some(&1), &2));
            let recreate = async {
                zk.delete(&*path).await.unwrap();
                zk.create(&*path, "7").await.unwrap();
            };
            let delayed = client.delay_nth_request(steps, write.as_mut(), recreate);
            if delayed.await.is_none() {
                break;
            }
            match or_timeout(write).await {
                Ok(_) => assert_eq!(value.get().await?, Some(7), "{path}"),
                Err(error) => {
                    assert_eq!(error.outcome(), Outcome::Unknown);
                    reported_losses += 1;
                }
            }
        }
        assert_eq!(reported_losses == 0, can_check_czxid);
    }
    Ok(())
}

#[tokio::test]
async fn a_conditional_write_needs_no_pin_and_leaves_none() -> Result<()> {
    let (server, zk, _) = start_direct_and_proxied().await;
    let plain = ProxiedClient::connect_without_extensions(&server).await;
    let registry: Registry = Registry::new(&plain.zk, "/s");
    let further = [Perms::empty(), Perms::CREATE, Perms::DELETE, Perms::ALL];
    for (index, further) in further.into_iter().enumerate() {
        let (id, path) = (index.to_string(), format!("/s/web/{index}"));
        registry.publish(ServiceInstance::new("web", &*id)).await?;
        let perms = Perms::READ | Perms::WRITE | further;
        zk.set_acl(&*path, [Acl::new(perms, Id::anyone())]).await?;
        assert!(
            registry
                .update("web", &id, |web| web.enabled = false)
                .await?
        );
        zk.delete(path).await?;
    }
    Ok(())
}
