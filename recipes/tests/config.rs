//! Configuration: following, rejecting invalid values, rollbacks, staged rollouts, and starting
//! without a server.

use std::pin::pin;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use zk_client::{Acl, Client, CodecError, Decoder, ErrorKind, Id, Perms};
use zk_recipes::config::{ConfigOptions, ConfigStoreOptions};
use zk_recipes::{Config, ConfigStore, Error, Mutex};
use zk_testkit::OpCode;

use crate::cache::{forbid_reading, wait_for_condition};
use crate::common::{
    client_builder, connect_to, next_session, or_timeout, start_direct_and_proxied, start_server,
    start_with_client, start_with_proxied_clients, use_test_runtime,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ServiceLimits {
    connections: u32,
}

const fn service_limits(connections: u32) -> ServiceLimits {
    ServiceLimits { connections }
}

async fn wait_for_limit(config: &mut Config<ServiceLimits>, connections: u32) {
    while config
        .current()
        .is_none_or(|value| *value != service_limits(connections))
    {
        or_timeout(config.changed()).await.unwrap();
    }
}

#[tokio::test]
async fn a_config_receives_published_values() {
    let (server, zk, client) = start_direct_and_proxied().await;
    let store = ConfigStore::new(&zk, "/config/limits");
    assert_eq!(store.get().await.unwrap(), None);
    let mut config = Config::<ServiceLimits>::new(&client.zk, "/config/limits");
    let mut values = config.values();
    store.publish(&service_limits(1)).await.unwrap();
    assert_eq!(
        *or_timeout(config.ready()).await.unwrap(),
        service_limits(1)
    );
    assert_eq!(
        zk.get("/config/limits").await.unwrap().data,
        r#"{"connections":1}"#
    );

    client.reconnect().await;
    store.publish(&service_limits(2)).await.unwrap();
    wait_for_limit(&mut config, 2).await;
    let session = client.expire_session(&server).await;
    store.publish(&service_limits(3)).await.unwrap();
    next_session(&client.zk, &session).await;
    wait_for_limit(&mut config, 3).await;
    assert_eq!(store.get().await.unwrap(), Some(service_limits(3)));
    assert_eq!(
        *or_timeout(values.next()).await.unwrap().unwrap(),
        service_limits(3)
    );
}

#[zk_testkit::test(check_leaks)]
async fn a_new_config_that_rejects_the_staged_value_uses_the_published_one(zk: Client) {
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&1_u32).await.unwrap();
    store.stage(&0, 1.0).await.unwrap();
    let check = |value: &u32| match value {
        0 => Err("zero is not allowed".to_owned()),
        _ => Ok(()),
    };
    let config = Config::with_options(&zk, "/c", ConfigOptions::default().check(check));
    assert_eq!(*or_timeout(config.ready()).await.unwrap(), 1);
    assert!(config.is_stale());
    store.withdraw().await.unwrap();
    wait_for_condition(|| !config.is_stale()).await;
    zk.delete_all("/c").await.unwrap();
}

#[zk_testkit::test(check_leaks)]
async fn an_invalid_value_does_not_replace_a_valid_one(zk: Client) {
    let check = |value: &ServiceLimits| match value.connections {
        0 => Err("there must be connections".to_owned()),
        _ => Ok(()),
    };
    let mut config = Config::with_options(&zk, "/c", ConfigOptions::default().check(check));
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&service_limits(1)).await.unwrap();
    or_timeout(config.changed()).await.unwrap();
    assert_eq!(*config.current().unwrap(), service_limits(1));
    for bad in [r#"{"connections":0}"#, "not JSON", "{}"] {
        zk.set("/c", bad).await.unwrap();
    }
    store.publish(&service_limits(2)).await.unwrap();
    or_timeout(config.changed()).await.unwrap();
    assert_eq!(*config.current().unwrap(), service_limits(2));
    zk.delete_all("/c").await.unwrap();
}

#[tokio::test]
async fn an_earlier_value_can_be_published_again() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let store = ConfigStore::new(&client.zk, "/c");
    for connections in 1..=3 {
        let lost = client.proxy.drop_reply(OpCode::MULTI);
        or_timeout(store.publish(&service_limits(connections)))
            .await
            .unwrap();
        or_timeout(lost.wait_until_triggered()).await;
    }
    let history = store.history().await.unwrap();
    let values = history.iter().map(|revision| {
        (
            revision.number,
            revision.value.as_ref().unwrap().connections,
        )
    });
    assert_eq!(values.collect::<Vec<_>>(), [(0, 1), (1, 2), (2, 3)]);
    store.rollback(1).await.unwrap();
    assert_eq!(store.get().await.unwrap(), Some(service_limits(2)));
    assert_eq!(store.history().await.unwrap().len(), 4);
    let Err(Error::Client(error)) = store.rollback(17).await else {
        panic!("there is no such revision");
    };
    assert_eq!(error.kind(), ErrorKind::NoNode);
}

#[tokio::test]
async fn a_staged_value_reaches_a_growing_share_of_the_clients() {
    let (_server, zk) = start_with_client().await;
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&service_limits(1)).await.unwrap();
    let start = |client: usize| {
        let options = ConfigOptions::default().id(client.to_string());
        Config::<ServiceLimits>::with_options(&zk, "/c", options)
    };
    let mut configs = (0..40).map(start).collect::<Vec<_>>();
    for config in &mut configs {
        wait_for_limit(config, 1).await;
    }
    let mut early = 0;
    for share in [0.3, 0.7] {
        store.stage(&service_limits(2), share).await.unwrap();
        // A client that starts now reads the same value that the older client with this name will
        // read.
        let mut now = 0;
        for (client, config) in configs.iter_mut().enumerate() {
            let fresh = *or_timeout(start(client).ready()).await.unwrap();
            wait_for_limit(config, fresh.connections).await;
            now += usize::from(fresh == service_limits(2));
        }
        assert!(
            early < now && now < configs.len(),
            "{early} and {now} clients"
        );
        early = now;
    }
    store.promote().await.unwrap();
    for config in &mut configs {
        wait_for_limit(config, 2).await;
    }
    store.stage(&service_limits(3), 1.0).await.unwrap();
    for config in &mut configs {
        wait_for_limit(config, 3).await;
    }
    store.withdraw().await.unwrap();
    for config in &mut configs {
        wait_for_limit(config, 2).await;
    }
}

#[tokio::test]
async fn a_program_starts_with_the_last_valid_value_without_a_server() {
    let directory = tempfile::tempdir().unwrap();
    let options = ConfigOptions::default().file(directory.path().join("limits.json"));
    let mut server = start_server().await;
    let zk = connect_to(&server).await;
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&service_limits(1)).await.unwrap();
    let config = Config::<ServiceLimits>::with_options(&zk, "/c", options.clone());
    assert_eq!(
        *or_timeout(config.ready()).await.unwrap(),
        service_limits(1)
    );
    drop(config);

    server.stop().await.unwrap();
    let connect = client_builder()
        .servers(server.connect_string())
        .connect_timeout(Duration::from_millis(100));
    let offline = connect.connect_in_background().unwrap();
    let mut config = Config::<ServiceLimits>::with_options(
        &offline,
        "/c",
        options.file_fallback_timeout(Duration::ZERO),
    );
    assert_eq!(
        *or_timeout(config.ready()).await.unwrap(),
        service_limits(1)
    );
    assert!(config.is_stale());
    server.resume().await.unwrap();
    or_timeout(store.publish(&service_limits(2))).await.unwrap();
    wait_for_limit(&mut config, 2).await;
    let file = std::fs::read(directory.path().join("limits.json")).unwrap();
    assert!(file.ends_with(b"\n{\"connections\":2}"));
}

#[tokio::test]
async fn a_value_whose_reply_is_lost_does_not_replace_a_later_one() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let own = ConfigStore::new(&client.zk, "/c");
    let other = ConfigStore::new(&zk, "/c");
    other.publish(&1).await.unwrap();
    let later = async { other.publish(&3).await.unwrap() };
    client.lose_reply_to(own.publish(&2), later).await;
    assert_eq!(other.get().await.unwrap(), Some(3));
}

/// Each request of `promote` is delayed in turn, while another client stages the value 3. After a
/// withdrawal, the staged znode has the same version again.
#[tokio::test]
async fn a_value_that_is_staged_during_a_promotion_is_not_lost() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    for is_withdrawn in [false, true] {
        for steps in 0.. {
            let path = format!("/{is_withdrawn}-{steps}");
            let own = ConfigStore::<u32>::new(&client.zk, &*path);
            let other = ConfigStore::<u32>::new(&zk, &*path);
            other.stage(&2, 0.5).await.unwrap();
            let stage = async {
                if is_withdrawn {
                    other.withdraw().await.unwrap();
                }
                other.stage(&3, 0.5).await.unwrap();
            };
            let mut promote = pin!(own.promote());
            let delayed = client.delay_nth_request(steps, promote.as_mut(), stage);
            let Some(()) = delayed.await else {
                break;
            };
            or_timeout(promote).await.unwrap();
            let is_staged = zk.exists(format!("{path}/staged")).await.unwrap().is_some();
            let expected = if is_staged { 2 } else { 3 };
            assert_eq!(other.get().await.unwrap(), Some(expected), "{path}");
        }
    }
}

#[tokio::test]
async fn a_config_reports_a_wrong_acl_and_an_invalid_value_and_recovers() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    zk.create("/c", "not JSON").await.unwrap();
    let mut config = Config::new(&client.zk, "/c");
    assert!(matches!(
        or_timeout(config.ready()).await,
        Err(Error::Codec(_))
    ));
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&service_limits(1)).await.unwrap();
    wait_for_limit(&mut config, 1).await;
    forbid_reading(&zk, "/c").await;
    client.reconnect().await;
    wait_for_condition(|| config.is_stale()).await;
    let error = or_timeout(config.ready()).await.unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::NoAuth));
    zk.set_acl("/c", [Acl::open()]).await.unwrap();
    store.publish(&service_limits(2)).await.unwrap();
    wait_for_limit(&mut config, 2).await;
    assert!(!config.is_stale());
    zk.set("/c", "not JSON").await.unwrap();
    wait_for_condition(|| config.is_stale()).await;
    assert_eq!(*config.ready().await.unwrap(), service_limits(2));
}

#[cfg(unix)]
#[tokio::test]
async fn the_file_keeps_its_mode_and_unknown_fields_and_hides_no_newer_value() {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    let (_server, [client]) = start_with_proxied_clients().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("state/limits.json");
    for (connections, mode) in [(1, 0o600), (2, 0o640)] {
        let value = json!({ "connections": connections, "region": "eu" });
        ConfigStore::new(&client.zk, "/c")
            .publish(&value)
            .await
            .unwrap();
        let options = ConfigOptions::default().file(file.clone());
        let config = Config::<ServiceLimits>::with_options(&client.zk, "/c", options);
        assert_eq!(
            or_timeout(config.ready()).await.unwrap().connections,
            connections
        );
        let content = fs::read_to_string(&file).unwrap();
        assert_eq!(content.split_once('\n').unwrap().1, value.to_string());
        assert_eq!(
            fs::metadata(&file).unwrap().permissions().mode() & 0o777,
            mode
        );
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    }
}

#[tokio::test]
async fn a_value_of_more_than_half_a_request_is_published_with_its_revision() {
    let (_server, zk) = start_with_client().await;
    let [first, second] = ["x", "y"].map(|letter| letter.repeat(600_000));
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&first).await.unwrap();
    let revision = "/c/history/v-0000000000";
    assert_eq!(zk.get(revision).await.unwrap().data.len(), 600_002);
    // A publisher that crashes between its two writes leaves this state.
    zk.set(revision, "").await.unwrap();
    assert!(store.history().await.unwrap()[0].value.as_ref() == Ok(&first));
    store.stage(&second, 0.1).await.unwrap();
    store.promote().await.unwrap();
    assert!(store.get().await.unwrap() == Some(second));
    store.rollback(0).await.unwrap();
    assert!(store.get().await.unwrap() == Some(first));
}

#[zk_testkit::test(check_leaks)]
async fn an_invalid_share_or_path_is_refused(zk: Client) {
    for share in [10.0, -0.1, f64::NAN] {
        let staged = ConfigStore::new(&zk, "/c").stage(&1, share).await;
        assert!(matches!(
            staged,
            Err(Error::InvalidArgument { name: "share", .. })
        ));
    }
    let published = ConfigStore::new(&zk, "/c/").publish(&1).await;
    assert!(matches!(
        published,
        Err(Error::InvalidArgument { name: "path", .. })
    ));
    assert_eq!(
        Config::<u32>::new(&zk, "/c/").ready().await.map(drop),
        published
    );
}

#[tokio::test]
async fn a_program_keeps_the_fields_and_revisions_of_another_version() {
    let (_server, zk) = start_with_client().await;
    ConfigStore::new(&zk, "/c").publish(&true).await.unwrap();
    let json = r#"{"region": 1.10, "connections":3}"#;
    zk.create("/c/staged", format!(r#"{{"share":0.1,"value":{json}}}"#))
        .await
        .unwrap();
    let store = ConfigStore::<ServiceLimits>::new(&zk, "/c");
    store.promote().await.unwrap();
    assert_eq!(zk.get("/c").await.unwrap().data, json);
    let history = store.history().await.unwrap().into_iter();
    assert!(
        history
            .map(|revision| revision.value.ok())
            .eq([None, Some(service_limits(3))])
    );
}

#[tokio::test]
async fn the_history_is_bounded_and_keeps_a_container_alive() {
    let (_server, zk) = start_with_client().await;
    let guard = Mutex::new(&zk, "/c/lock").lock().await.unwrap();
    let store = ConfigStore::new(&zk, "/c");
    for value in 0..51 {
        tokio::try_join!(store.publish(&value), store.publish(&value)).unwrap();
    }
    drop(guard);
    zk.delete_all("/c/lock").await.unwrap();
    assert_eq!(
        zk.delete("/c").await.unwrap_err().kind(),
        ErrorKind::NotEmpty
    );
    let history = store.history().await.unwrap();
    assert!(history.iter().map(|revision| revision.number).eq(2..102));
}

#[tokio::test]
async fn a_withdrawn_value_does_not_stay_without_a_valid_published_one() {
    let (_server, zk) = start_with_client().await;
    let (store, directory) = (ConfigStore::new(&zk, "/c"), tempfile::tempdir().unwrap());
    let options = ConfigOptions::default().file(directory.path().join("c.json"));
    let config = Config::<u32>::with_options(&zk, "/c", options);
    let wait_for =
        async |value| wait_for_condition(|| config.current().map(|limit| *limit) == value).await;
    for last_valid in [None, Some(1)] {
        store.stage(&9, 1.0).await.unwrap();
        wait_for(Some(9)).await;
        store.withdraw().await.unwrap();
        wait_for(last_valid).await;
        store.publish(&1).await.unwrap();
        wait_for(Some(1)).await;
        store.publish(&-1).await.unwrap();
    }
}

#[tokio::test]
async fn a_panic_of_the_check_refuses_only_that_value() {
    let (_server, zk) = start_with_client().await;
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&service_limits(0)).await.unwrap();
    let check = |limits: &ServiceLimits| -> Result<(), String> {
        assert_ne!(limits.connections, 0);
        Ok(())
    };
    let mut config = Config::with_options(&zk, "/c", ConfigOptions::default().check(check));
    assert!(matches!(
        or_timeout(config.ready()).await,
        Err(Error::Codec(_))
    ));
    store.publish(&service_limits(1)).await.unwrap();
    wait_for_limit(&mut config, 1).await;
}

#[tokio::test]
async fn revisions_and_staged_values_are_as_protected_as_the_value() {
    let (server, unauthenticated) = start_with_client().await;
    let zk = client_builder()
        .servers(server.address().to_string())
        .auth("digest", "app:secret")
        .connect()
        .await
        .unwrap();
    let only_app = |perms| [Acl::new(perms, Id::new("auth", ""))];
    zk.create("/c", "").acl(only_app(Perms::ALL)).await.unwrap();
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&1).await.unwrap();
    store.stage(&2, 0.5).await.unwrap();
    for path in ["/c/history", "/c/history/v-0000000000", "/c/staged"] {
        let read = unauthenticated.get(path).await.unwrap_err();
        let write = unauthenticated.set(path, "3").await.unwrap_err();
        assert_eq!(read.kind(), ErrorKind::NoAuth, "{path}");
        assert_eq!(write.kind(), ErrorKind::NoAuth, "{path}");
    }

    // Without ADMIN, the publisher cannot read the hash in the ACL, but knows its own login.
    let perms = Perms::READ | Perms::WRITE | Perms::CREATE | Perms::DELETE;
    zk.set_acl("/c", only_app(perms)).await.unwrap();
    store.publish(&4).await.unwrap();
    store.stage(&5, 0.5).await.unwrap();
    for path in ["/c/history/v-0000000001", "/c/staged"] {
        zk.get(path).await.unwrap();
        unauthenticated.get(path).await.unwrap_err();
    }
    store.withdraw().await.unwrap();
}

#[tokio::test]
async fn a_codec_applies_to_values_rollouts_and_the_history() {
    let (_server, zk) = start_with_client().await;
    let store = ConfigStore::with_options(
        &zk,
        "/text",
        ConfigStoreOptions::default().codec(zk_client::Utf8),
    );
    let mut values = Config::with_options(
        &zk,
        "/text",
        ConfigOptions::default().codec(zk_client::Utf8),
    )
    .values();
    for text in ["limit = 1\n", "null", " 7 "].map(str::to_owned) {
        store.stage(&text, 1.0).await.unwrap();
        assert_eq!(*or_timeout(values.next()).await.unwrap().unwrap(), text);
        store.promote().await.unwrap();
        assert_eq!(store.get().await.unwrap(), Some(text));
    }
    store.rollback(0).await.unwrap();
    assert_eq!(zk.get("/text").await.unwrap().data, "limit = 1\n");
    store.publish(&String::new()).await.unwrap_err();
}

#[tokio::test]
async fn options_from_a_file_take_a_decoder_and_a_check() {
    struct LengthDecoder;

    impl Decoder<usize> for LengthDecoder {
        fn decode(&self, data: &[u8]) -> Result<usize, CodecError> {
            Ok(data.len())
        }
    }

    let (_server, zk) = start_with_client().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("c");
    let options: ConfigOptions = serde_json::from_value(json!({ "file": file })).unwrap();
    let options = options.codec(LengthDecoder).check(|length| match length {
        ..4 => Ok(()),
        _ => Err("too long".to_owned()),
    });
    zk.create("/c", "four").await.unwrap();
    let config = Config::with_options(&zk, "/c", options);
    let error = or_timeout(config.ready()).await.unwrap_err();
    assert_eq!(error.to_string(), "not a valid value: too long");

    zk.set("/c", "two").await.unwrap();
    wait_for_condition(|| config.current().as_deref() == Some(&3)).await;
    assert!(std::fs::read(file).unwrap().ends_with(b"\ntwo"));
}

/// The ways in which another editor can write the value 3.
#[derive(Debug, Clone, Copy)]
enum OtherEdit {
    Publish,
    Stage,
    PublishAndStage,
    DirectWrite,
}

/// Each request of a read and its conditional publication is delayed in turn, while another editor
/// writes. The publication adds 10, so its result shows which value it has read.
#[tokio::test]
async fn a_conditional_publication_overwrites_no_edit_that_it_has_not_read() {
    use OtherEdit::{DirectWrite, Publish, PublishAndStage, Stage};
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    for edit in [Publish, Stage, PublishAndStage, DirectWrite] {
        let mut conflicts = 0;
        for steps in 0.. {
            let path = format!("/{edit:?}-{steps}");
            let own = ConfigStore::<u32>::new(&client.zk, &*path);
            let other = ConfigStore::<u32>::new(&zk, &*path);
            other.publish(&1).await.unwrap();
            other.stage(&2, 0.5).await.unwrap();
            let write = async {
                match edit {
                    Publish | PublishAndStage => other.publish(&3).await.unwrap(),
                    DirectWrite => zk.set(&*path, "3").await.map(drop).unwrap(),
                    Stage => {}
                }
                if matches!(edit, Stage | PublishAndStage) {
                    other.stage(&3, 0.5).await.unwrap();
                }
            };
            let mut add = pin!(async {
                let (value, revision) = own.get_with_revision().await?;
                own.publish_if(&(value.unwrap() + 10), revision).await
            });
            let delayed = client.delay_nth_request(steps, add.as_mut(), write);
            let Some(()) = delayed.await else {
                break;
            };

            let mut expected = if matches!(edit, Stage) { 1 } else { 3 };
            match or_timeout(add).await {
                Ok(()) if conflicts == 0 => expected += 10,
                Err(Error::Conflict { .. }) => conflicts += 1,
                result => panic!("{path}: {result:?} after {conflicts} conflicts"),
            }
            assert_eq!(other.get().await.unwrap(), Some(expected), "{path}");
        }
        assert!(conflicts > 0, "{edit:?}");
    }
}

#[tokio::test]
async fn a_lost_reply_is_no_conflict() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let own = ConfigStore::new(&client.zk, "/c");
    let other = ConfigStore::new(&zk, "/c");
    other.publish(&1).await.unwrap();
    let (_, revision) = own.get_with_revision().await.unwrap();
    let later = async { other.publish(&3).await.unwrap() };
    client
        .lose_reply_to(own.publish_if(&2, revision), later)
        .await;
    assert_eq!(other.get().await.unwrap(), Some(3));
}

#[tokio::test]
async fn a_revision_of_a_deleted_configuration_is_outdated() {
    let (_server, zk) = start_with_client().await;
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&1).await.unwrap();
    let (_, revision) = store.get_with_revision().await.unwrap();
    let is_refused = async || {
        matches!(
            store.publish_if(&2, revision).await,
            Err(Error::Conflict { .. })
        )
    };
    zk.delete_all("/c").await.unwrap();
    assert!(is_refused().await);
    assert_eq!(zk.exists("/c").await.unwrap(), None);
    store.publish(&1).await.unwrap();
    assert!(is_refused().await);
}
