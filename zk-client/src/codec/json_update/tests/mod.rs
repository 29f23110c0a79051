//! An unknown field stays with the value that had it, or the update fails.

mod generated;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::Refusal;
use crate::{Codec, CodecError, Json};

fn update<T: Serialize + DeserializeOwned>(
    stored: &str,
    change: impl FnOnce(&mut T),
) -> Result<String, CodecError> {
    let mut value = serde_json::from_str(stored).unwrap();
    change(&mut value);
    let data = Json.encode_update(stored.as_bytes(), &value)?;
    Ok(String::from_utf8(data.into()).unwrap())
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Host {
    name: String,
    port: u16,
}

fn host(name: &str, port: u16) -> Host {
    let name = name.to_owned();
    Host { name, port }
}

#[test]
fn unknown_fields_stay_at_any_depth_but_removed_ones_do_not() {
    #[derive(Serialize, Deserialize)]
    struct Settings {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        hosts: BTreeMap<String, Host>,
    }
    let stored = r#"{"id": 1.10, "note": "a", "hosts": {
        "a": {"name": "a", "tls": [1, 2], "port": 1}, "b": {"name": "b", "port": 2, "tls": 3}
    }}"#;
    let updated = update(stored, |settings: &mut Settings| {
        settings.note = None;
        settings.hosts = BTreeMap::from([("a".into(), host("a", 7))]);
    });
    let expected = r#"{"hosts":{"a":{"name":"a","port":7,"tls":[1, 2]}},"id":1.10}"#;
    assert_eq!(updated.unwrap(), expected);
}

#[test]
fn unknown_fields_stay_in_flattened_structs_and_tagged_enums() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Target {
        Remote {
            #[serde(flatten)]
            host: Host,
        },
    }
    let stored = r#"{"kind":"Remote","name":"a","port":1,"tls":true}"#;
    let updated = update(stored, |Target::Remote { host }| host.port = 2);
    assert_eq!(updated.unwrap(), stored.replace('1', "2"));
}

#[test]
#[expect(clippy::disallowed_types, reason = "a type of an application")]
fn a_field_that_the_type_reads_under_another_name_is_not_unknown() {
    #[derive(Serialize, Deserialize)]
    struct Pool {
        #[serde(alias = "size", skip_serializing_if = "Option::is_none")]
        threads: Option<u32>,
        #[serde(default)]
        zones: std::collections::HashSet<u32>,
    }
    let stored = r#"{"size":1,"zones":[1,2,3,4,5,6,7,8,9],"tls":true}"#;
    for threads in [Some(2), None] {
        let updated = update(stored, |pool: &mut Pool| pool.threads = threads).unwrap();
        let pool: Pool = serde_json::from_str(&updated).unwrap();
        assert_eq!((pool.threads, pool.zones.len()), (threads, 9));
        assert!(updated.ends_with(r#""tls":true}"#), "{updated}");
    }
}

#[test]
fn unchanged_numbers_keep_their_digits() {
    let stored = r#"{"a":1,"b":[123456789012345678901234567890,1.10],"c":true}"#;
    let updated = update(stored, |value: &mut Value| {
        value["a"] = 2.into();
        value["b"].as_array_mut().unwrap().insert(0, 0.into());
        value.as_object_mut().unwrap().remove("c");
    });
    let expected = r#"{"a":2,"b":[0,123456789012345678901234567890,1.10]}"#;
    assert_eq!(updated.unwrap(), expected);
}

#[test]
fn raw_json_and_invalid_data_are_replaced_as_a_whole() {
    let new = RawValue::from_string(r#"{ "b": 1.10 }"#.into()).unwrap();
    for stored in [&b" {\"a\": 1}\n"[..], b"{", b"\xff", b""] {
        assert_eq!(Json.encode_update(stored, &new).unwrap(), new.get());
    }
}

#[track_caller]
fn assert_refused(updated: Result<String, CodecError>, refusal: Refusal) {
    let error = updated.unwrap_err();
    assert_eq!(error, refusal.into());
    assert!(error.to_string().contains("#[serde(flatten)]"), "{error}");
}

#[track_caller]
fn assert_json(updated: Result<String, CodecError>, expected: &str) {
    let parse = |json: &str| serde_json::from_str::<Value>(json).unwrap();
    assert_eq!(parse(&updated.unwrap()), parse(expected));
}

const HOSTS: &str = r#"[{"name":"a","port":1,"id":"A"},{"name":"b","port":2,"id":"B"}]"#;

/// Returns the name and the unknown field of each host.
fn update_hosts(stored: &str, hosts: &[(&str, u16)]) -> Result<String, CodecError> {
    let hosts = hosts.iter().map(|(name, port)| host(name, *port));
    let updated = update(stored, |all: &mut Vec<Host>| *all = hosts.collect())?;
    let hosts: Vec<Value> = serde_json::from_str(&updated).unwrap();
    let fields = hosts.iter().flat_map(|host| [&host["name"], &host["id"]]);
    Ok(fields.map(|field| field.as_str().unwrap_or("-")).collect())
}

#[test]
fn unknown_fields_follow_an_unchanged_element() {
    for (hosts, expected) in [
        (&[("b", 2), ("a", 1)][..], "bBaA"),
        (&[("b", 2)], "bB"),
        (&[("c", 3), ("a", 1), ("b", 2)], "c-aAbB"),
        (&[], ""),
    ] {
        assert_eq!(update_hosts(HOSTS, hosts).unwrap(), expected);
    }
    let only_b = HOSTS.replace(r#","id":"A""#, "");
    assert_eq!(
        update_hosts(&only_b, &[("a", 7), ("b", 2)]).unwrap(),
        "a-bB"
    );
}

#[test]
fn an_element_with_unknown_fields_is_neither_changed_nor_replaced() {
    for hosts in [
        &[("a", 1), ("eve", 2)][..],
        &[("a", 1), ("b", 7)],
        &[("b", 2), ("c", 3)],
        &[("b", 7)],
        &[("a", 1), ("b", 2), ("b", 2)],
    ] {
        assert_refused(update_hosts(HOSTS, hosts), Refusal::Element);
        let known = r#"[{"name": "a", "port": 1}, {"name": "b", "port": 2}]"#;
        update_hosts(known, hosts).unwrap();
    }
}

#[test]
fn elements_that_differ_only_in_unknown_fields_are_not_confused() {
    let stored = json!([
        {"name": "a", "port": 1, "id": "1"},
        {"name": "b", "port": 2},
        {"name": "a", "port": 1, "id": "2"},
    ]);
    let stored = stored.to_string();
    let (a, b) = (("a", 1), ("b", 2));
    assert_refused(update_hosts(&stored, &[b, a]), Refusal::Element);
    assert_refused(update_hosts(&stored, &[b, a, a]), Refusal::Element);
    assert_eq!(update_hosts(&stored, &[a, a]).unwrap(), "a1a2");
    assert_eq!(update_hosts(&stored, &[b]).unwrap(), "b-");
    let alike = stored.replace(r#""2""#, r#""1""#);
    assert_eq!(update_hosts(&alike, &[b, a]).unwrap(), "b-a1");
}

#[test]
fn the_order_within_an_element_is_a_part_of_its_value() {
    #[derive(Serialize, Deserialize)]
    struct Route {
        hops: Vec<u8>,
    }
    let (there, back) = (r#"{"hops":[1,2],"id":1}"#, r#"{"hops":[2,1],"id":2}"#);
    let updated = update(&format!("[{there},{back}]"), |all: &mut Vec<Route>| {
        all.reverse()
    });
    assert_eq!(updated.unwrap(), format!("[{back},{there}]"));
}

#[test]
#[expect(clippy::disallowed_types, reason = "a type of an application")]
fn the_order_of_a_set_is_no_change() {
    let unsorted = HOSTS.replace(r#""a""#, r#""c""#);
    let updated = update(&unsorted, |all: &mut BTreeSet<Host>| _ = all.pop_last());
    assert_json(updated, r#"[{"name":"b","port":2,"id":"B"}]"#);

    #[derive(Serialize, Deserialize)]
    struct Group {
        zones: std::collections::HashSet<u8>,
    }
    let stored = r#"[{"zones":[1,2,3,4,5,6,7,8,9],"id":1}]"#;
    let updated = update(stored, |_: &mut Vec<Group>| {}).unwrap();
    assert!(updated.ends_with(r#","id":1}]"#), "{updated}");
}

#[test]
fn an_array_whose_elements_cannot_be_traced_stays_whole_or_fails() {
    #[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
    struct Slot {
        #[serde(default)]
        weight: u8,
        #[serde(default, skip_serializing)]
        legacy: String,
    }
    #[derive(Serialize, Deserialize)]
    struct Pool {
        size: u8,
        slots: BTreeSet<Slot>,
    }
    let stored = r#"{"size":1,"slots":[{"weight":2,"id":"A","legacy":"x"},{"id":"B"}]}"#;
    let updated = update(stored, |pool: &mut Pool| pool.size = 2);
    assert_json(
        updated,
        r#"{"size":2,"slots":[{"weight":2,"id":"A"},{"id":"B"}]}"#,
    );
    let remove = |pool: &mut Pool| _ = pool.slots.pop_last();
    assert_refused(update(stored, remove), Refusal::Form);
    let known = r#"{"size":1,"slots":[{"weight":2,"legacy":"x"},{}]}"#;
    assert_json(
        update(known, remove),
        r#"{"size":1,"slots":[{"weight":0}]}"#,
    );
}

#[test]
fn a_value_with_unknown_fields_is_not_moved_to_another_place() {
    #[derive(Serialize, Deserialize)]
    struct Fleet {
        primary: Host,
        previous: Option<Host>,
        standby: Vec<Host>,
        named: BTreeMap<String, Host>,
    }
    let stored = r#"{"primary":{"name":"p","port":1},"standby":[{"name":"s","port":1,"id":1}],
        "named":{"a":{"name":"n","port":1,"id":2}}}"#;
    let moves: [fn(&mut Fleet); 4] = [
        |fleet| fleet.previous = fleet.standby.pop(),
        |fleet| fleet.primary = fleet.standby.remove(0),
        |fleet| fleet.standby.extend(fleet.named.remove("a")),
        |fleet| fleet.named = BTreeMap::from([("b".into(), host("n", 2))]),
    ];
    let known = stored.replace(r#","id":1"#, "").replace(r#","id":2"#, "");
    for change in moves {
        assert_refused(update(stored, change), Refusal::Move);
        update(&known, change).unwrap();
    }
}

#[test]
fn a_tagged_enum_with_unknown_fields_keeps_its_variant() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Internal {
        A { name: String },
        B { name: String },
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind", content = "with")]
    enum Adjacent {
        A(Host),
        B(Host),
    }
    #[derive(Serialize, Deserialize)]
    struct Flat<T> {
        #[serde(flatten)]
        inner: T,
    }
    let internal = || Internal::B { name: "a".into() };
    let adjacent = || Adjacent::B(host("a", 1));
    let update_all = |field: &str| {
        let stored = format!(r#"{{"kind":"A","name":"a"{field}}}"#);
        let nested = format!(r#"{{"kind":"A","with":{{"port":1,"name":"a"{field}}}}}"#);
        [
            update(&stored, |value| *value = internal()),
            update(&stored, |value: &mut Flat<_>| value.inner = internal()),
            update(&nested, |value| *value = adjacent()),
            update(&nested, |value: &mut Flat<_>| value.inner = adjacent()),
        ]
    };
    for updated in update_all(r#","secret":1"#) {
        assert_refused(updated, Refusal::Variant);
    }
    for updated in update_all(" ") {
        assert!(updated.unwrap().contains(r#""kind":"B""#));
    }
}

#[test]
fn a_field_that_only_looks_like_a_tag_can_change() {
    #[derive(Serialize, Deserialize)]
    enum Mode {
        A,
        B,
    }
    #[derive(Serialize, Deserialize)]
    struct Target {
        kind: Mode,
        r#type: String,
        address: IpAddr,
    }
    let stored = r#"{"kind":"A","type":"A","address":"::1","id":1}"#;
    let updated = update(stored, |target: &mut Target| {
        (target.kind, target.r#type) = (Mode::B, "B".into());
        target.address = "::2".parse().unwrap();
    });
    assert_json(updated, r#"{"kind":"B","type":"B","address":"::2","id":1}"#);
}

#[test]
fn an_untagged_enum_keeps_its_variant_unless_it_is_the_whole_value() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Login {
        Token { token: u8 },
        User { name: u8 },
    }
    #[derive(Serialize, Deserialize)]
    struct Client {
        login: Login,
    }
    let set = |login| {
        update(r#"{"login":{"token":1,"id":1}}"#, |c: &mut Client| {
            c.login = login
        })
    };
    assert_refused(set(Login::User { name: 2 }), Refusal::Variant);
    assert_json(
        set(Login::Token { token: 2 }),
        r#"{"login":{"token":2,"id":1}}"#,
    );

    let to_user = |login: &mut Login| *login = Login::User { name: 2 };
    assert_json(
        update(r#"{"token":1,"id":1}"#, to_user),
        r#"{"name":2,"id":1}"#,
    );

    assert_json(update(r#"{"token":1,"name":1}"#, to_user), r#"{"name":2}"#);
}

#[test]
fn an_unknown_field_that_would_change_the_new_value_is_refused() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Login {
        Token {
            token: u8,
        },
        User {
            name: u8,
            #[serde(skip_serializing_if = "Option::is_none")]
            role: Option<u8>,
        },
    }
    let to_user = |login: &mut Login| {
        *login = Login::User {
            name: 2,
            role: None,
        }
    };
    assert_refused(update(r#"{"token":1,"role":1}"#, to_user), Refusal::Meaning);
}

#[test]
fn an_unknown_variant_stays_with_its_element() {
    #[derive(Serialize, Deserialize)]
    enum Role {
        Guest,
        #[serde(other)]
        Other,
    }
    #[derive(Serialize, Deserialize)]
    struct User {
        id: u8,
        role: Role,
    }
    let updated = update(r#"["Root","Guest"]"#, |all: &mut Vec<Role>| all.reverse());
    assert_json(updated, r#"["Guest","Root"]"#);
    let stored = r#"{"id":1,"role":"Root"}"#;
    assert_json(
        update(stored, |user: &mut User| user.id = 2),
        &stored.replace('1', "2"),
    );
    let updated = update(stored, |user: &mut User| user.role = Role::Guest);
    assert_json(updated, r#"{"id":1,"role":"Guest"}"#);
    let updated = update(&format!("[{stored}]"), |all: &mut Vec<User>| all[0].id = 2);
    assert_refused(updated, Refusal::Element);
}

#[test]
fn a_field_that_the_type_reads_and_does_not_write_is_deleted() {
    #[derive(Serialize, Deserialize)]
    struct Account {
        cents: u64,
        #[serde(default, skip_serializing)]
        euros: Value,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        A {
            #[serde(flatten)]
            account: Account,
        },
    }
    let migrate = |account: &mut Account| account.cents += account.euros.as_u64().unwrap() * 100;
    let updated = update(r#"{"cents":0,"euros":5,"id":1}"#, migrate);
    assert_json(updated, r#"{"cents":500,"id":1}"#);
    let stored = r#"{"kind":"A","cents":0,"euros":5,"id":1}"#;
    let updated = update(stored, |Tagged::A { account }| migrate(account));
    assert_json(updated, r#"{"kind":"A","cents":500,"id":1}"#);
    let updated = update(r#"[{"cents":0,"euros":5}]"#, |all: &mut Vec<_>| {
        migrate(&mut all[0])
    });
    assert_json(updated, r#"[{"cents":500}]"#);
}

#[test]
fn a_variant_that_the_type_cannot_write_is_replaced_unless_it_has_unknown_fields() {
    #[derive(Serialize, Deserialize)]
    enum Target {
        #[serde(skip_serializing)]
        Legacy {},
        Port(u16),
    }
    let migrate = |target: &mut Target| *target = Target::Port(1);
    assert_json(update(r#"{"Legacy":{}}"#, migrate), r#"{"Port":1}"#);
    assert_refused(update(r#"{"Legacy":{"id":1}}"#, migrate), Refusal::Form);
}

#[test]
fn an_unwritten_struct_is_not_taken_for_the_field_that_replaces_it() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Database {
        url: String,
    }
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Settings {
        #[serde(skip_serializing)]
        legacy: Option<Host>,
        database: Database,
    }
    let migrate = |all: &mut Settings| all.database.url = all.legacy.take().unwrap().name;
    let updated = update(r#"{"legacy":{"name":"a","port":1}}"#, migrate);
    assert_json(updated, r#"{"database":{"url":"a"}}"#);
    let updated = update(r#"{"legacy":{"name":"a","port":1,"id":1}}"#, migrate);
    assert_refused(updated, Refusal::Form);
}

#[test]
fn unknown_fields_follow_a_value_that_the_type_renames() {
    #[derive(Serialize, Deserialize)]
    struct Settings {
        #[serde(alias = "master")]
        primary: Host,
        hosts: BTreeMap<IpAddr, Host>,
    }
    let stored = r#"{"master":{"name":"a","port":1,"id":1},
        "hosts":{"0::B":{"name":"b","port":1,"id":2},"0::A":{"name":"c","port":1,"id":3}}}"#;
    let updated = update(stored, |settings: &mut Settings| settings.primary.port = 2);
    let expected = r#"{"primary":{"name":"a","port":2,"id":1},
        "hosts":{"::b":{"name":"b","port":1,"id":2},"::a":{"name":"c","port":1,"id":3}}}"#;
    assert_json(updated, expected);
}

#[test]
fn unknown_fields_stay_in_a_struct_that_the_type_skips_for_its_value() {
    #[derive(Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Tls {
        port: u16,
    }
    fn is_default<T: Default + PartialEq>(value: &T) -> bool {
        *value == T::default()
    }
    #[derive(Serialize, Deserialize)]
    struct Settings {
        #[serde(default, skip_serializing_if = "is_default")]
        tls: Tls,
    }
    let stored = r#"{"tls":{"port":0,"id":1}}"#;
    assert_json(update(stored, |_: &mut Settings| {}), r#"{"tls":{"id":1}}"#);
    let updated = update(stored, |settings: &mut Settings| settings.tls.port = 2);
    assert_json(updated, r#"{"tls":{"port":2,"id":1}}"#);
}

#[test]
fn a_removal_leaves_nothing_of_the_removed_value() {
    #[derive(Serialize, Deserialize)]
    struct Tls {
        cert: String,
    }
    #[derive(Serialize, Deserialize)]
    enum Login {
        Token { token: String },
        User { name: String },
    }
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Settings {
        #[serde(alias = "old", skip_serializing_if = "Option::is_none")]
        key: Option<String>,
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        hosts: BTreeMap<IpAddr, Tls>,
        #[serde(flatten)]
        tls: Option<Tls>,
        login: Option<Login>,
    }
    for field in [
        r#""key":"GONE""#,
        r#""old":"GONE""#,
        r#""hosts":{"::1":{"cert":"GONE","x":"GONE"},"0::A":{"cert":"GONE"}}"#,
        r#""cert":"GONE""#,
        r#""login":{"Token":{"token":"GONE","x":"GONE"}}"#,
    ] {
        let updated = update(&format!(r#"{{{field},"id":1}}"#), |all: &mut Settings| {
            *all = Settings::default();
            all.login = Some(Login::User { name: "a".into() });
        });
        assert_json(updated, r#"{"login":{"User":{"name":"a"}},"id":1}"#);
    }
}

thread_local! {
    /// How many [`Counted`] values this thread has decoded.
    static DECODED_COUNT: Cell<usize> = const { Cell::new(0) };
}

#[derive(Serialize)]
struct Counted(usize);

impl<'de> Deserialize<'de> for Counted {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        DECODED_COUNT.set(DECODED_COUNT.get() + 1);
        usize::deserialize(json).map(Self)
    }
}

#[test]
fn a_default_that_differs_each_time_hides_no_unknown_field() {
    fn next_id() -> usize {
        DECODED_COUNT.get()
    }
    #[derive(Serialize, Deserialize)]
    struct Entry {
        size: Counted,
        #[serde(default = "next_id")]
        serial: usize,
    }
    let updated = update(r#"{"size":1,"id":1}"#, |entry: &mut Entry| entry.serial = 0);
    assert_json(updated, r#"{"size":1,"serial":0,"id":1}"#);
}

#[test]
fn the_number_of_probes_does_not_grow_with_the_data() {
    #[derive(Serialize, Deserialize)]
    struct Row {
        id: Counted,
        #[serde(default, skip_serializing)]
        _legacy: u8,
    }
    for rows in [100, 2000] {
        let row = |id| json!({ "id": id, "_legacy": 1, format!("new{id}"): 1 });
        let stored = Value::from_iter((0..rows).map(row)).to_string();
        DECODED_COUNT.set(0);
        let updated = update(&stored, |all: &mut Vec<Row>| all.reverse()).unwrap();
        assert_eq!(updated.matches("new").count(), rows);
        assert!(!updated.contains("legacy"));
        // Each row has another unknown name, and a bisection finds the known one among them.
        assert!(DECODED_COUNT.get() <= 20 * rows, "{}", DECODED_COUNT.get());
    }
}

#[test]
fn only_data_that_needs_too_many_probes_is_refused() {
    #[derive(Serialize, Deserialize)]
    struct Row {
        #[serde(default)]
        weight: u8,
        labels: BTreeMap<String, String>,
    }
    // No key identifies a row, and each row has a name of its own.
    let row = |id| json!({ "labels": { format!("label{id}"): "x".repeat(500) }, "weight": 0 });
    let mut rows = Vec::from_iter((0..200).map(row));
    rows.extend([json!({ "labels": {} }), json!({ "labels": {} })]);
    let pop = |rows: &mut Vec<Row>| _ = rows.pop();
    update(&json!(rows).to_string(), pop).unwrap();
    rows[0]["id"] = 1.into();
    assert_refused(update(&json!(rows).to_string(), pop), Refusal::Effort);
}

#[test]
fn a_type_with_a_map_for_unknown_fields_can_change_anything() {
    #[derive(Serialize, Deserialize)]
    struct OpenHost {
        port: u16,
        #[serde(flatten)]
        unknown_fields: Map<String, Value>,
    }
    let updated = update(HOSTS, |all: &mut Vec<OpenHost>| {
        all.remove(0);
        all[0].port = 7;
    });
    assert_json(updated, r#"[{"name":"b","port":7,"id":"B"}]"#);
}
