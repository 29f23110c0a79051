//! Service discovery: registrations, the choice of an instance, and failed instances.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zk_client::{Acl, Client, Id, Parents, Perms};
use zk_recipes::discovery::{
    DdnsOptions, ProviderOptions, Record, RecordType, RoundRobin, UriSpec,
};
use zk_recipes::{Ddns, Error, Provider, Registry, ServiceInstance};
use zk_testkit::{Direction, OpCode};

use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{
    ProxiedClient, next_session, or_timeout, run_until_blocked, start_direct_and_proxied,
    start_with_client, use_test_runtime,
};

fn instance(id: &str) -> ServiceInstance {
    ServiceInstance::new("web", id)
        .address("127.0.0.1")
        .port(80)
}

async fn wait_for_instances(provider: &mut Provider, ids: &[&str]) {
    while !provider
        .current()
        .iter()
        .map(|instance| &instance.id)
        .eq(ids)
    {
        or_timeout(provider.changed()).await.unwrap();
    }
}

#[tokio::test]
async fn instances_come_and_go_with_their_sessions() {
    let (server, zk, client) = start_direct_and_proxied().await;
    let registry = Registry::<Value>::new(&zk, "/services");
    assert!(registry.services().await.unwrap().is_empty());
    let mut provider = registry.provider("web");
    assert!(provider.choose().is_none());
    let first = Registry::new(&client.zk, "/services")
        .register(instance("1"))
        .unwrap();
    registry.publish(instance("2")).await.unwrap();
    wait_for_instances(&mut provider, &["1", "2"]).await;
    assert_eq!(registry.services().await.unwrap(), ["web"]);

    let session = client.zk.session();
    let before = or_timeout(first.ready()).await.unwrap();
    server.expire_session(session.id()).await.unwrap();
    next_session(&client.zk, &session).await;
    while or_timeout(first.ready()).await.unwrap().czxid == before.czxid {
        or_timeout(provider.changed()).await.unwrap();
    }
    wait_for_instances(&mut provider, &["1", "2"]).await;
    drop(first);
    wait_for_instances(&mut provider, &["2"]).await;
    registry.remove("web", "2").await.unwrap();
    registry.remove("web", "2").await.unwrap();
    wait_for_instances(&mut provider, &[]).await;
}

#[zk_testkit::test(check_leaks)]
async fn failed_instances_are_left_out_unless_too_many_fail(zk: Client) {
    let registry = Registry::<Value>::new(&zk, "/services");
    for id in ["1", "2", "3", "4"] {
        registry.publish(instance(id)).await.unwrap();
    }
    let options = ProviderOptions::default()
        .max_failures(1)
        .max_failed_share(0.5);
    let mut provider = registry.provider_with_options("web", RoundRobin::default(), options);
    wait_for_instances(&mut provider, &["1", "2", "3", "4"]).await;
    let used = || {
        let mut ids = (0..8)
            .map(|_| provider.choose().unwrap().id.clone())
            .collect::<Vec<_>>();
        ids.sort();
        ids.dedup();
        ids
    };
    assert_eq!(used(), ["1", "2", "3", "4"]);
    for left in [&["2", "3", "4"][..], &["3", "4"]] {
        let first = std::iter::repeat_with(|| provider.choose().unwrap());
        let first = first.take(8).min_by(|a, b| a.id.cmp(&b.id)).unwrap();
        first.failed();
        assert_eq!(used(), left);
    }
    // After the third failure, the instance that failed first is used again.
    let third = std::iter::repeat_with(|| provider.choose().unwrap()).find(|used| used.id == "3");
    third.unwrap().failed();
    assert_eq!(used(), ["1", "4"]);
    zk.delete_all("/services").await.unwrap();
}

#[zk_testkit::test(check_leaks)]
async fn disabled_and_unreadable_instances_are_not_used(zk: Client) {
    let registry = Registry::<Value>::new(&zk, "/services");
    let mut disabled = instance("1").payload(json!({ "zone": "a" }));
    disabled.enabled = false;
    registry.publish(disabled).await.unwrap();
    zk.create("/services/web/2", "not JSON").await.unwrap();
    let mut provider = registry.provider("web");
    wait_for_instances(&mut provider, &["1"]).await;
    assert!(provider.choose().is_none());
    registry.publish(instance("1")).await.unwrap();
    while provider.choose().is_none() {
        or_timeout(provider.changed()).await.unwrap();
    }
    zk.delete_all("/services").await.unwrap();
}

/// Registers a host of the service `web.test` until it is removed.
async fn publish_host(registry: &Registry, id: &str, address: &str, payload: Value) {
    let host = ServiceInstance::new("web.test", id).address(address);
    let host = host.port(80).payload(payload);
    registry.publish(host).await.unwrap();
}

/// Formats the records as text and sorts them.
fn lookup(names: &Ddns, name: &str, record_type: RecordType) -> Option<Vec<String>> {
    let records = names.lookup(name, record_type)?.into_iter();
    let mut records = records
        .map(|record| match record {
            Record::A(address) => address.to_string(),
            Record::Aaaa(address) => address.to_string(),
            Record::Srv {
                priority,
                weight,
                port,
                target,
                ..
            } => format!("{priority} {weight} {port} {target}"),
            other => panic!("{other:?}"),
        })
        .collect::<Vec<_>>();
    records.sort();
    Some(records)
}

async fn wait_for_records(names: &mut Ddns, name: &str, expected: &[&str]) {
    while lookup(names, name, RecordType::A).is_none_or(|records| records != expected) {
        or_timeout(names.changed()).await.unwrap();
    }
}

#[zk_testkit::test(check_leaks)]
async fn a_service_has_a_record_of_each_type_for_each_host(zk: Client) {
    let registry = Registry::new(&zk, "/ddns");
    publish_host(&registry, "host-1", "10.0.0.1", json!({ "weight": 3 })).await;
    publish_host(&registry, "2", "fd00::2", json!({ "priority": 1 })).await;
    publish_host(&registry, "3", "host-3.elsewhere", Value::Null).await;
    zk.create("/ddns/fixed.test", "10.0.0.7:80,10.0.0.8:81")
        .await
        .unwrap();
    let names = Ddns::new(&zk, "/ddns");
    or_timeout(names.ready()).await.unwrap();
    for (name, record_type, expected) in [
        ("web.test", RecordType::A, &["10.0.0.1"][..]),
        ("WEB.test.", RecordType::Aaaa, &["fd00::2"]),
        (
            "_http._tcp.web.test",
            RecordType::Srv,
            &[
                "0 1 80 host-3.elsewhere",
                "0 3 80 host-1.web.test",
                "1 1 80 2.web.test",
            ],
        ),
        ("host-1.web.test", RecordType::A, &["10.0.0.1"]),
        ("2.web.test", RecordType::A, &[]),
        ("fixed.test", RecordType::A, &["10.0.0.7", "10.0.0.8"]),
        ("10-0-0-8-81.fixed.test", RecordType::A, &["10.0.0.8"]),
        // This name has no records, but longer names exist.
        ("test", RecordType::A, &[]),
    ] {
        let records = lookup(&names, name, record_type).unwrap();
        assert_eq!(records, expected, "{name}");
    }
    for name in ["mail.test", "4.web.test", "a.2.web.test", "est", ""] {
        assert_eq!(names.lookup(name, RecordType::A), None, "{name}");
    }
    zk.delete_all("/ddns").await.unwrap();
}

#[zk_testkit::test(check_leaks)]
async fn names_follow_the_registry_and_leave_out_hosts_that_fail(zk: Client) {
    let registry = Registry::new(&zk, "/ddns");
    let mut names = Ddns::new(&zk, "/ddns");
    or_timeout(names.ready()).await.unwrap();
    assert_eq!(names.lookup("web.test", RecordType::A), None);
    let host = ServiceInstance::new("web.test", "1").address("10.0.0.1");
    let registration = registry.register(host).unwrap();
    for id in ["2", "3", "4"] {
        publish_host(&registry, id, &format!("10.0.0.{id}"), Value::Null).await;
    }
    let all = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"];
    wait_for_records(&mut names, "web.test", &all).await;
    let fail = |host: &mut ServiceInstance| {
        host.payload.get_or_insert_default()["healthy"] = false.into();
    };
    // At most half of the hosts are left out, beginning with the host that failed last.
    for (id, left) in [
        ("1", &all[1..]),
        ("2", &all[2..]),
        ("3", &["10.0.0.1", "10.0.0.4"]),
    ] {
        assert!(registry.update("web.test", id, fail).await.unwrap());
        wait_for_records(&mut names, "web.test", left).await;
    }
    assert_eq!(
        lookup(&names, "2.web.test", RecordType::A).unwrap(),
        ["10.0.0.2"]
    );
    // A disabled host is always left out.
    let disable = |host: &mut ServiceInstance| host.enabled = false;
    assert!(registry.update("web.test", "4", disable).await.unwrap());
    wait_for_records(&mut names, "web.test", &["10.0.0.1", "10.0.0.2"]).await;
    drop(registration);
    wait_for_records(&mut names, "web.test", &["10.0.0.2"]).await;
    assert!(!registry.update("web.test", "1", fail).await.unwrap());
    zk.delete_all("/ddns").await.unwrap();
}

#[zk_testkit::test(check_leaks)]
async fn a_host_comes_first_in_proportion_to_its_weight(zk: Client) {
    let registry = Registry::new(&zk, "/ddns");
    for (id, weight, priority) in [("1", 1, 0), ("2", 9, 0), ("3", 0, 0), ("4", 100, 1)] {
        let payload = json!({ "weight": weight, "priority": priority });
        publish_host(&registry, id, &format!("10.0.0.{id}"), payload).await;
    }
    let names = Ddns::with_options(&zk, "/ddns", DdnsOptions::default().max_records(1));
    or_timeout(names.ready()).await.unwrap();
    let mut counts = [0; 5];
    for _ in 0..1_000 {
        let records = names.lookup("web.test", RecordType::A).unwrap();
        let [Record::A(address)] = records[..] else {
            panic!("{records:?}");
        };
        counts[usize::from(address.octets()[3])] += 1;
    }
    let [_, one, two, never @ ..] = counts;
    assert!(one > 30 && two > 5 * one, "{counts:?}");
    assert_eq!(never, [0, 0]);
    zk.delete_all("/ddns").await.unwrap();
}

/// The update replaces the data of a registration that it has not read.
#[tokio::test]
async fn a_registration_during_an_update_keeps_its_data() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    let registry = Registry::<Value>::new(&zk, "/services");
    let register = || registry.register(instance("1").port(1)).unwrap();
    let earlier = zk_recipes::simulation::with_time_of_day(std::time::UNIX_EPOCH, register);
    or_timeout(earlier.ready()).await.unwrap();
    let (reads, mut has_read) = tokio::sync::mpsc::unbounded_channel();
    let updating = Registry::<Value>::new(&client.zk, "/services");
    let update = updating.update("web", "1", |web| {
        web.ssl_port = Some(443);
        // The first call holds back the write. Later calls find that the receiver is gone, so they
        // hold back nothing.
        let _unheard = reads.send(client.proxy.pause_frames(Direction::ToServer));
    });
    let register_again = async {
        let write = has_read.recv().await.unwrap();
        drop(has_read);
        earlier.leave().await.unwrap();
        let later = registry.register(instance("1").port(2)).unwrap();
        later.ready().await.unwrap();
        drop(write);
        later
    };
    let (updated, _later) = or_timeout(futures::future::join(update, register_again)).await;
    updated.unwrap();
    let mut provider = registry.provider("web");
    while provider
        .current()
        .first()
        .and_then(|instance| instance.port)
        != Some(2)
    {
        or_timeout(provider.changed()).await.unwrap();
    }
}

#[tokio::test]
async fn a_published_instance_outlives_the_registration_that_it_replaces() {
    let (_server, zk) = start_with_client().await;
    let registry = Registry::<Value>::new(&zk, "/s");
    let registration = registry.register(ServiceInstance::new("web", "a")).unwrap();
    or_timeout(registration.ready()).await.unwrap();
    registry
        .publish(ServiceInstance::new("web", "a"))
        .await
        .unwrap();
    assert_eq!(zk.get("/s/web/a").await.unwrap().stat.ephemeral_owner, 0);
}

/// Each request of `update` is delayed in turn, while another client publishes the instance again.
#[tokio::test]
async fn a_late_update_keeps_an_instance_that_was_published_again() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    let own = Registry::<()>::new(&client.zk, "/s");
    let other = Registry::new(&zk, "/s");
    for steps in 0.. {
        let id = steps.to_string();
        let publish = |port| other.publish(ServiceInstance::new("db", &*id).port(port));
        publish(1).await.unwrap();
        let mut update = std::pin::pin!(own.update("db", &id, |db| db.enabled = false));
        let delayed = client.delay_nth_request(steps, update.as_mut(), publish(2));
        let Some(published) = delayed.await else {
            break;
        };
        published.unwrap();
        or_timeout(update).await.unwrap();
        let node = zk.get(format!("/s/db/{id}")).await.unwrap();
        let instance = serde_json::from_slice::<ServiceInstance<()>>(&node.data).unwrap();
        assert_eq!(instance.port, Some(2), "step {steps}");
    }
}

async fn create_foreign_instance(zk: &Client, id: &str, json: &str) {
    let create = zk.create(format!("/s/web/{id}"), json);
    create.parents(Parents::Container).await.unwrap();
}

#[derive(Debug, Serialize, Deserialize)]
struct Weight {
    #[serde(default)]
    weight: u32,
}

#[tokio::test]
async fn the_status_of_spring_and_the_ports_of_druid_are_understood() {
    let (_server, zk) = start_with_client().await;
    for (id, status) in [("1", "OUT_OF_SERVICE"), ("2", "UP")] {
        let json = json!({
            "name": "web", "id": id, "address": format!("10.0.0.{id}"), "port": 80, "sslPort": -1,
            "serviceType": null, "payload": { "metadata": { "instance_status": status } },
        });
        create_foreign_instance(&zk, id, &json.to_string()).await;
    }
    create_foreign_instance(&zk, "3", "not JSON").await;
    let registry = Registry::<Weight>::new(&zk, "/s");
    let provider = registry.provider("web");
    or_timeout(provider.ready()).await.unwrap();
    assert!((0..4).all(|_| provider.choose().unwrap().id == "2"));
    wait_for_records(&mut Ddns::new(&zk, "/s"), "web", &["10.0.0.2"]).await;
    let instances = tokio::spawn(async move { registry.instances("web").await });
    let instances = instances.await.unwrap().unwrap();
    let ports = instances.iter().map(|web| (web.port, web.ssl_port));
    assert!(ports.eq([(Some(80), None); 2]));
}

#[test]
fn a_uri_template_has_variables_in_braces() {
    let parts = UriSpec::new("{scheme}://{address}/a").parts;
    let parts = parts.iter().map(|part| (&*part.value, part.variable));
    assert!(parts.eq([
        ("scheme", true),
        ("://", false),
        ("address", true),
        ("/a", false)
    ]));
}

#[tokio::test]
async fn an_update_applies_once_and_keeps_all_other_bytes() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let json = concat!(
        r#"{"name":"web","id":"1","sslPort":-1,"rack":[1.10, 2],"enabled":true,"#,
        r#""payload":{"weight":7,"@class":"Web","serial":123456890123456890123456890}}"#,
    );
    create_foreign_instance(&zk, "1", json).await;
    let registry = Registry::<Weight>::new(&client.zk, "/s");
    let lost = client.proxy.drop_reply(OpCode::MULTI);
    let add = |web: &mut ServiceInstance<Weight>| web.payload.as_mut().unwrap().weight += 1;
    let update = tokio::spawn(async move { registry.update("web", "1", add).await });
    assert!(or_timeout(update).await.unwrap().unwrap());
    or_timeout(lost.wait_until_triggered()).await;
    assert_eq!(
        zk.get("/s/web/1").await.unwrap().data,
        json.replace('7', "8")
    );
}

#[tokio::test]
async fn an_update_deletes_the_fields_that_the_payload_reads_and_does_not_write() {
    #[derive(serde::Serialize, Deserialize)]
    struct Payload {
        #[serde(alias = "share")]
        weight: u32,
        #[serde(default, skip_serializing)]
        bonus: u32,
    }
    let (_server, zk) = start_with_client().await;
    let json = r#"{"name":"web","id":"1","payload":{"share":1,"bonus":5,"zone":"a"}}"#;
    create_foreign_instance(&zk, "1", json).await;
    let registry = Registry::<Payload>::new(&zk, "/s");
    for _ in 0..2 {
        let update = registry.update("web", "1", |web| {
            let payload = web.payload.as_mut().unwrap();
            payload.weight += payload.bonus;
        });
        assert!(update.await.unwrap());
    }
    let expected = r#"{"name":"web","id":"1","payload":{"zone":"a","weight":6}}"#;
    assert_eq!(zk.get("/s/web/1").await.unwrap().data, expected);
}

#[tokio::test]
async fn a_publication_with_a_lost_reply_does_not_undo_a_removal() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let registry = Registry::new(&client.zk, "/s");
    registry.publish(instance("1")).await.unwrap();
    let remove = async { zk.delete("/s/web/1").await.unwrap() };
    client
        .lose_reply_to(registry.publish(instance("1")), remove)
        .await;
    assert_eq!(registry.instances("web").await.unwrap(), []);
}

#[tokio::test]
async fn a_tenant_of_one_service_creates_only_instances_in_it() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/.zk-markers").await.unwrap();
    zk.ensure("/s/web").await.unwrap();
    for path in ["/s", "/"] {
        zk.set_acl(path, [Acl::new(Perms::ADMIN, Id::anyone())])
            .await
            .unwrap();
    }
    let registry = Registry::new(&zk, "/s");
    or_timeout(registry.publish(instance("1"))).await.unwrap();
    assert!(
        registry
            .update("web", "1", |web| web.enabled = false)
            .await
            .unwrap()
    );
    let registration = registry.register(instance("2")).unwrap();
    or_timeout(registration.ready()).await.unwrap();
    let children = zk.child_pages("/s/web").names().await.unwrap();
    assert_eq!(children.names, ["1", "2"]);
}

#[tokio::test]
async fn a_provider_decodes_only_the_instance_that_has_changed() {
    static DECODED: AtomicUsize = AtomicUsize::new(0);
    #[derive(Deserialize)]
    #[serde(from = "u32")]
    struct CountedPayload;
    impl From<u32> for CountedPayload {
        fn from(_: u32) -> Self {
            DECODED.fetch_add(1, Ordering::Relaxed);
            Self
        }
    }
    let (_server, zk) = start_with_client().await;
    let registry = Registry::new(&zk, "/s");
    for id in 0..20 {
        registry
            .publish(instance(&id.to_string()).payload(id))
            .await
            .unwrap();
    }
    let mut provider = Registry::<CountedPayload>::new(&zk, "/s").provider("web");
    or_timeout(provider.ready()).await.unwrap();
    assert!(provider.clone().choose().is_some());
    registry
        .publish(instance("0").port(1).payload(0))
        .await
        .unwrap();
    while provider.current()[0].port != Some(1) {
        or_timeout(provider.changed()).await.unwrap();
    }
    assert_eq!(DECODED.load(Ordering::Relaxed), 21);
}

#[tokio::test]
async fn a_failed_instance_returns_after_its_cooldown() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let registry = Registry::new(&client.zk, "/s");
    registry.publish(instance("1")).await.unwrap();
    let options = ProviderOptions::default()
        .max_failures(1)
        .max_failed_share(1.0);
    let limited = Duration::from_secs(600);
    for cooldown in [limited, Duration::MAX] {
        let provider = registry.provider_with_options(
            "web",
            RoundRobin::default(),
            options.clone().cooldown(cooldown),
        );
        or_timeout(provider.ready()).await.unwrap();
        provider.clone().choose().unwrap().failed();
        assert!(provider.choose().is_none());
        skip_time(limited);
        assert_eq!(provider.choose().is_some(), cooldown == limited);
    }
}

#[tokio::test]
async fn a_provider_is_stale_during_a_wrong_acl_and_then_recovers() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    let registry = Registry::new(&zk, "/s");
    registry.publish(instance("1")).await.unwrap();
    let mut provider = Registry::new(&client.zk, "/s").provider("web");
    wait_for_instances(&mut provider, &["1"]).await;
    zk.set_acl("/s/web", [Acl::new(Perms::ADMIN, Id::anyone())])
        .await
        .unwrap();
    client.reconnect().await;
    or_timeout(async {
        while provider.ready().await.is_ok() {
            client.wait_for_replies().await;
        }
    })
    .await;
    assert!(provider.is_stale() && provider.choose().is_some());
    zk.set_acl("/s/web", [Acl::open()]).await.unwrap();
    registry.publish(instance("2")).await.unwrap();
    wait_for_instances(&mut provider, &["1", "2"]).await;
}

#[tokio::test]
async fn errors_name_the_invalid_argument_of_a_service() {
    let (server, zk) = start_with_client().await;
    let registry = Registry::new(&zk, "/s");
    let options = ProviderOptions::default().max_failed_share(f64::NAN);
    let provider = registry.provider_with_options("web", RoundRobin::default(), options);
    let names = Ddns::with_options(&zk, "/s", DdnsOptions::default().max_unhealthy_share(50.0));
    for (expected, result) in [
        ("id", registry.register(instance("a/b")).map(drop)),
        ("id", registry.publish(instance("")).await),
        ("service", registry.remove("", "web").await),
        ("service", registry.provider("..").ready().await),
        ("max_failed_share", provider.ready().await),
        ("max_unhealthy_share", names.ready().await),
    ] {
        assert!(matches!(result, Err(Error::InvalidArgument { name, .. }) if name == expected));
    }
    server.expect_only_nodes(&[]).await.unwrap();
}

#[tokio::test]
async fn the_owner_of_a_registration_accepts_an_update() {
    use_test_runtime();
    let (_server, zk, owner) = start_direct_and_proxied().await;
    let registration = Registry::new(&owner.zk, "/s")
        .register(instance("1"))
        .unwrap();
    or_timeout(registration.ready()).await.unwrap();
    let registry = Registry::new(&zk, "/s");
    let read = owner.proxy.wait_for_request(OpCode::GET_DATA);
    let update = registry.update("web", "1", |web| *web = instance("1").port(7));
    assert!(update.await.unwrap());
    or_timeout(read).await;
    assert!(
        run_until_blocked(&owner.zk, registration.ended())
            .await
            .is_none()
    );
    assert_eq!(registry.instances("web").await.unwrap()[0].port, Some(7));
}

#[tokio::test]
async fn an_update_adds_and_removes_fields_in_any_position() {
    let (_server, zk) = start_with_client().await;
    let stored = |payload| format!(r#"{{ "name": "web", "id": "1", "payload": {payload} }}"#);
    create_foreign_instance(&zk, "1", "").await;
    let registry: Registry = Registry::new(&zk, "/s");
    for expected in [
        r#"{ "a": "," , "b": {} }"#,
        r#"{"c": 1 , "b": {} }"#,
        r#"{"c": 1, "a": "," }"#,
        r#"{"c": {}, "a": "," , "b": {"\"":1} ,"d":2}"#,
        "{ }",
    ] {
        let old = stored(r#"{"c": 1, "a": "," , "b": {} }"#);
        zk.set("/s/web/1", old).await.unwrap();
        let change = |web: &mut ServiceInstance| web.payload = expected.parse().ok();
        registry.update("web", "1", change).await.unwrap();
        assert_eq!(zk.get("/s/web/1").await.unwrap().data, stored(expected));
    }
}

#[tokio::test]
async fn an_address_in_brackets_has_an_aaaa_record() {
    let (_server, zk) = start_with_client().await;
    publish_host(&Registry::new(&zk, "/ddns"), "1", "[::2]", Value::Null).await;
    let names = Ddns::new(&zk, "/ddns");
    or_timeout(names.ready()).await.unwrap();
    let record = Record::Aaaa("::2".parse().unwrap());
    assert_eq!(
        names.lookup("web.test", RecordType::Aaaa),
        Some(vec![record])
    );
}

#[tokio::test]
async fn an_instance_with_odd_names_and_only_a_tls_port_has_an_srv_record() {
    let (_server, zk) = start_with_client().await;
    let mut web = ServiceInstance::new("web.", "[H.1]").address("10.0.0.1");
    web.ssl_port = Some(443);
    Registry::new(&zk, "/ddns").publish(web).await.unwrap();
    let names = Ddns::new(&zk, "/ddns");
    or_timeout(names.ready()).await.unwrap();
    let records = names.lookup("web", RecordType::Srv).unwrap();
    let [
        Record::Srv {
            port: 443, target, ..
        },
    ] = &records[..]
    else {
        panic!("{records:?}");
    };
    for name in [target, "h-1.web"] {
        assert_eq!(lookup(&names, name, RecordType::A).unwrap(), ["10.0.0.1"]);
    }
}

#[tokio::test]
async fn a_registration_changes_through_values_and_keeps_its_name_and_id() {
    let (_server, zk) = start_with_client().await;
    let registry = Registry::<u32>::new(&zk, "/s");
    let registration = registry.register(instance("1").payload(1)).unwrap();
    let changed = instance("1").payload(2).enabled(false);
    or_timeout(registration.set(changed)).await.unwrap();
    for other in [instance("2"), ServiceInstance::new("db", "1")] {
        let result = registration.set(other.payload(3)).await;
        assert!(matches!(result, Err(Error::InvalidArgument { .. })));
    }
    let stored = registry.instances("web").await.unwrap().remove(0);
    assert_eq!(stored.payload, Some(2));
    assert!(!stored.enabled);
}

#[tokio::test]
async fn a_provider_keeps_an_instance_while_one_transaction_replaces_all() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/s/web").await.unwrap();
    let mut creation = zk.txn();
    let mut replacement = zk.txn();
    for number in 0..200 {
        let json = |id| serde_json::to_vec(&instance(id)).unwrap();
        creation = creation.create(format!("/s/web/blue-{number}"), json("blue"));
        replacement = replacement
            .delete(format!("/s/web/blue-{number}"))
            .create(format!("/s/web/green-{number}"), json("green"));
    }
    creation.await.unwrap();
    let provider = Registry::<Value>::new(&zk, "/s").provider("web");
    or_timeout(provider.ready()).await.unwrap();

    replacement.await.unwrap();
    or_timeout(async {
        while provider.current().first().expect("an instance").id == "blue" {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

/// Returns the target of each SRV record of `web.test`, by its port.
fn srv_targets(names: &Ddns) -> BTreeMap<u16, String> {
    let records = names.lookup("web.test", RecordType::Srv).unwrap();
    let to_entry = |record| match record {
        Record::Srv { port, target, .. } => (port, target),
        other => panic!("{other:?}"),
    };
    records.into_iter().map(to_entry).collect()
}

#[tokio::test]
async fn each_instance_has_a_valid_name_of_its_own_that_does_not_change() {
    let (_server, zk) = start_with_client().await;
    let registry = Registry::new(&zk, "/d");
    let mut names = Ddns::new(&zk, "/d");
    let long_ids = ["a", "b"].map(|end| "x".repeat(63) + end);
    let ids = [
        "pay_1",
        "pay-1",
        "PAY-1",
        "東京",
        "大阪",
        "host",
        &long_ids[0],
        &long_ids[1],
        "api",
    ];
    let instances = ids.map(|id| ("web.test", id)).into_iter();
    // This service hides the plain name of the instance `api`.
    zk.ensure("/d").await.unwrap();
    zk.create("/d/api.web.test", "10.9.9.9:1").await.unwrap();

    let mut known = BTreeMap::new();
    for (port, (service, id)) in (1..).zip(instances.chain([("Web.test", "pay-1")])) {
        let instance = ServiceInstance::new(service, id).address(format!("10.0.0.{port}"));
        registry.publish(instance.port(port)).await.unwrap();
        while names
            .lookup("web.test", RecordType::Srv)
            .is_none_or(|records| records.len() < port.into())
        {
            or_timeout(names.changed()).await.unwrap();
        }
        let targets = srv_targets(&names);
        known.insert(port, targets[&port].clone());
        assert_eq!(targets, known);
    }

    assert_eq!(known[&2], "pay-1.web.test");
    for (port, target) in known {
        let label = target.strip_suffix(".web.test").unwrap();
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        assert!(label.len() <= 63 && label.bytes().all(is_valid), "{label}");
        let addresses = lookup(&names, &target, RecordType::A).unwrap();
        assert_eq!(addresses, [format!("10.0.0.{port}")], "{target}");
    }
    // A short name that fits two instances leads to neither.
    let ambiguous = format!("{}.web.test", "x".repeat(63));
    assert_eq!(names.lookup(&ambiguous, RecordType::A), None);
}

#[tokio::test]
async fn an_address_that_dns_cannot_express_has_no_record() {
    let (_server, zk) = start_with_client().await;
    let registry = Registry::new(&zk, "/d");
    let too_long = "a.".repeat(127) + "b";
    let addresses = [
        "my_db.internal.",
        "",
        "a b",
        "a..b",
        "db:80",
        "東京",
        &too_long,
    ];
    for (id, address) in addresses.into_iter().enumerate() {
        publish_host(&registry, &id.to_string(), address, Value::Null).await;
    }
    let names = Ddns::new(&zk, "/d");
    or_timeout(names.ready()).await.unwrap();
    let records = lookup(&names, "web.test", RecordType::Srv).unwrap();
    assert_eq!(records, ["0 1 80 my_db.internal."]);
}

#[tokio::test]
async fn a_drained_instance_stays_drained_until_its_owner_sets_it() {
    use_test_runtime();
    let (server, zk, owner) = start_direct_and_proxied().await;
    let registry: Registry = Registry::new(&zk, "/s");
    let registration = Registry::new(&owner.zk, "/s")
        .register(instance("1"))
        .unwrap();
    or_timeout(registration.ready()).await.unwrap();
    let set_enabled = async |enabled| {
        let read = owner.proxy.wait_for_request(OpCode::GET_DATA);
        let update = registry.update("web", "1", |web| web.enabled = enabled);
        assert!(update.await.unwrap());
        or_timeout(read).await;
        run_until_blocked(&owner.zk, registration.ended()).await;
    };
    let is_enabled_after_expiry = async || {
        let session = owner.expire_session(&server).await;
        next_session(&owner.zk, &session).await;
        or_timeout(registration.ready()).await.unwrap();
        registry.instances("web").await.unwrap()[0].enabled
    };

    set_enabled(false).await;
    assert!(!is_enabled_after_expiry().await);
    assert!(!is_enabled_after_expiry().await);

    // Neither a failed change of the owner nor a write of a stranger ends the drain.
    let too_long = instance("1").payload(Value::from("x".repeat(2 << 20)));
    registration.set(too_long).await.unwrap_err();
    run_until_blocked(&owner.zk, registration.ended()).await;
    zk.set("/s/web/1", "not JSON").await.unwrap();
    assert!(!is_enabled_after_expiry().await);

    set_enabled(true).await;
    assert!(is_enabled_after_expiry().await);

    set_enabled(false).await;
    or_timeout(registration.set(instance("1"))).await.unwrap();
    assert!(is_enabled_after_expiry().await);
}
