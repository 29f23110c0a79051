//! An old and a new version of a type get the same random edits. An update by the old version
//! fails, or stores what the new version would have stored.

use std::collections::BTreeMap;
use std::fmt::Debug;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Codec, Json};

/// The fields by which the versions differ. Each struct flattens them.
trait Version: Debug + Default + PartialEq + Serialize + DeserializeOwned {
    fn new(secret: Option<u32>) -> Self;
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Old {}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct New {
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<u32>,
}

impl Version for Old {
    fn new(_: Option<u32>) -> Self {
        Self {}
    }
}

impl Version for New {
    fn new(secret: Option<u32>) -> Self {
        Self { secret }
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct User<V> {
    name: u32,
    level: u32,
    #[serde(default, skip_serializing)]
    bonus: u32,
    #[serde(flatten)]
    version: V,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Internal<V> {
    A(User<V>),
    B(User<V>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", content = "with")]
enum Adjacent<V> {
    A(User<V>),
    B(User<V>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum External<V> {
    A(User<V>),
    B(User<V>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Document<V> {
    #[serde(alias = "boss")]
    owner: User<V>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deputy: Option<User<V>>,
    list: Vec<User<V>>,
    teams: Vec<Vec<User<V>>>,
    map: BTreeMap<u32, User<V>>,
    internal: Internal<V>,
    adjacent: Adjacent<V>,
    external: External<V>,
    #[serde(flatten)]
    version: V,
}

/// Makes users with names that no other user has, so that a new one equals no old one.
struct Users {
    next_name: u32,
    /// A bit for each name: whether the user has a secret.
    secrets: u64,
}

impl Users {
    fn next<V: Version>(&mut self) -> User<V> {
        self.next_name += 1;
        self.with_secret(self.next_name, self.next_name)
    }

    fn with_secret<V: Version>(&self, name: u32, secret: u32) -> User<V> {
        let has_secret = self.secrets.rotate_right(secret) & 1 == 1;
        User {
            name,
            level: 0,
            bonus: 0,
            version: V::new(has_secret.then_some(secret)),
        }
    }
}

const TWIN_NAME: u32 = 3;

fn make_stored(secrets: u64, has_twins: bool) -> String {
    let mut users = Users {
        next_name: 0,
        secrets,
    };
    let mut list = vec![users.next(), users.next(), users.next()];
    if has_twins {
        // Only the secret tells it from its neighbour.
        list.push(users.with_secret(TWIN_NAME, 50));
    }
    let document = Document::<New> {
        list,
        owner: users.next(),
        deputy: Some(users.next()),
        teams: vec![vec![users.next(), users.next()], vec![users.next()]],
        map: (0..3).map(|key| (key, users.next())).collect(),
        internal: Internal::A(users.next()),
        adjacent: Adjacent::A(users.next()),
        external: External::A(users.next()),
        version: New::new(Some(0)),
    };
    let json = serde_json::to_string(&document).unwrap();
    let json = json.replace(r#""level":0"#, r#""level":0,"bonus":1"#);
    json.replace("owner", "boss")
}

/// The edits below this number are clear with any data.
const CLEAR_EDITS: u8 = 7;

/// No edit puts a new user under an old name, because a name identifies its value.
fn apply<V: Version>(document: &mut Document<V>, users: &mut Users, edit: u8, at: usize) {
    let Document {
        list, teams, map, ..
    } = document;
    let key = u32::try_from(at).unwrap();
    match edit {
        0 => document.owner.level += document.owner.bonus,
        1 => _ = map.entry(key).and_modify(|user| user.level += 1),
        2 => {
            if let Internal::A(user) = &mut document.internal {
                user.level += 1;
            }
        }
        3 => document.deputy = None,
        4 => _ = map.remove(&key),
        5 => teams.reverse(),
        6 => teams.truncate(at),
        7 => list.insert(at.min(list.len()), users.next()),
        8 if at < list.len() => _ = list.remove(at),
        9 if at < list.len() => list[at].level += 1,
        // Twins that change places leave no trace in the old version.
        10 if at < list.len() && list[at].name != TWIN_NAME && list[0].name != TWIN_NAME => {
            list.swap(0, at);
        }
        11 => _ = map.insert(users.next::<V>().name, users.next()),
        12 => {
            if let Some(user) = map.remove(&key) {
                map.insert(users.next::<V>().name, user);
            }
        }
        13 => list.extend(map.remove(&key)),
        14 => list.extend(document.deputy.take()),
        15 if at < teams.len() => teams[at].push(users.next()),
        16 if at < teams.len() => list.extend(teams[at].pop()),
        17 => document.internal = Internal::B(users.next()),
        18 => document.adjacent = Adjacent::B(users.next()),
        19 => document.external = External::B(users.next()),
        _ => {}
    }
}

fn edit<V: Version>(stored: &str, edits: &[(u8, usize)]) -> Document<V> {
    let mut document = serde_json::from_str(stored).unwrap();
    let mut users = Users {
        next_name: 100,
        secrets: 0,
    };
    for (edit, at) in edits {
        apply(&mut document, &mut users, *edit, *at);
    }
    document
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), ..Config::with_cases(600) })]

    #[test]
    fn an_old_version_stores_what_the_new_one_would_or_fails(
        secrets in prop_oneof![any::<u64>(), any::<(u64, u64)>().prop_map(|(a, b)| a & b), Just(0)],
        has_twins: bool,
        edits in vec((0..20_u8, 0..4_usize), 0..4),
    ) {
        let stored = make_stored(secrets, has_twins);
        let expected = serde_json::to_value(edit::<New>(&stored, &edits)).unwrap();
        match Json.encode_update(stored.as_bytes(), &edit::<Old>(&stored, &edits)) {
            Ok(data) => {
                let found: serde_json::Value = serde_json::from_slice(&data).unwrap();
                prop_assert_eq!(found, expected);
            }
            Err(error) => {
                let is_clear = secrets == 0 || edits.iter().all(|(edit, _)| *edit < CLEAR_EDITS);
                prop_assert!(!is_clear, "{error}");
            }
        }
    }
}
