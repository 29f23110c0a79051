//! Encodes a changed value, and keeps the parts of the stored JSON that its type cannot hold.
//!
//! ```text
//!  stored  {"threads":1,"tls":true}   what the znode has
//!  old     {"threads":1}              stored, decoded and encoded again
//!  new     {"threads":2}              the changed value
//!  result  {"threads":2,"tls":true}
//! ```
//!
//! A *remainder* is a part of `stored` that `old` lacks: a field, or the exact text of a value that
//! the type has rounded. The result is `new` with the remainders. A field that `old` has and `new`
//! lacks was removed on purpose.
//!
//! The type may have read a field that it does not write, such as an alias. So the result is
//! decoded again, and a remainder stays only if the value is the same with it. Watching which
//! fields the type skips would not do: `serde` hides that for flattened fields and tagged enums.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::CodecError;
use super::json_tree::{Content, Fields, JsonTree, in_text_order};

const AMBIGUOUS_ELEMENT: &str = "an array has fields that the type does not know, and it is \
    unclear to which changed element they belong; change, move and remove elements in separate \
    updates, or give their type a map with #[serde(flatten)]";

const UNSTABLE_TYPE: &str = "the data has fields that the type does not know, and they cannot be \
    kept because the type decodes the same JSON to different values; give it a map with \
    #[serde(flatten)]";

/// Returns the JSON `new` with the remainders of `stored`. Data that is no `T` has none.
pub(super) fn keep_remainders<T: Serialize + DeserializeOwned>(
    stored: &[u8],
    new: &str,
) -> Result<String, CodecError> {
    let stored = str::from_utf8(stored).unwrap_or_default();
    let Some(old) = encode_again::<T>(stored).filter(|old| old != stored) else {
        return Ok(new.to_owned());
    };
    let [stored, old, new] = [stored, &old, new].map(JsonTree::parse);

    let mut merge = Merge::default();
    let merged = merge.merge_values(&stored, &old, &new, FieldId::default())?;
    if merge.found.is_empty() {
        return Ok(new.text.to_owned());
    }
    let read_value =
        |json: &str| Some(JsonTree::parse(&encode_again::<T>(json)?).to_canonical_text());
    let expected = read_value(new.text);
    if read_value(&merged) == expected {
        return Ok(merged);
    }
    if read_value(new.text) != expected {
        return Err(CodecError::new(UNSTABLE_TYPE));
    }

    // Some remainder changes the value. Add one after the other, to find out which.
    let mut result = new.text.to_owned();
    merge.left_out = merge.found.clone();
    for field in merge.found.clone() {
        merge.left_out.remove(&field);
        let merged = merge.merge_values(&stored, &old, &new, FieldId::default())?;
        if read_value(&merged) == expected {
            result = merged;
        } else {
            merge.left_out.insert(field);
        }
    }
    Ok(result)
}

fn encode_again<T: Serialize + DeserializeOwned>(json: &str) -> Option<String> {
    let value: T = serde_json::from_str(json).ok()?;
    serde_json::to_string(&value).ok()
}

/// Stands for a field of a struct: a hash of its name, and of the names that the struct writes.
/// The elements of a long array share their ids, so they need only one test.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct FieldId(u64);

#[derive(Default)]
struct Merge {
    /// The fields that have a remainder.
    found: BTreeSet<FieldId>,
    /// The fields whose remainders the result does not get.
    left_out: BTreeSet<FieldId>,
}

impl Merge {
    fn merge_values(
        &mut self,
        stored: &JsonTree<'_>,
        old: &JsonTree<'_>,
        new: &JsonTree<'_>,
        field: FieldId,
    ) -> Result<String, CodecError> {
        use Content::{Array, Leaf, Object};
        match (&stored.content, &old.content, &new.content) {
            _ if stored.text == old.text => {}
            (Object(stored), Object(old), Object(new)) => {
                return self.merge_objects(stored, old, new);
            }
            (Array(stored), Array(old), Array(new)) => {
                return self.merge_arrays(stored, old, new, field);
            }
            (_, Leaf, Leaf) if old.text == new.text => {
                self.found.insert(field);
                if !self.left_out.contains(&field) {
                    return Ok(stored.text.to_owned());
                }
            }
            _ => {}
        }
        Ok(new.text.to_owned())
    }

    fn merge_objects(
        &mut self,
        stored: &Fields<'_>,
        old: &Fields<'_>,
        new: &Fields<'_>,
    ) -> Result<String, CodecError> {
        let mut struct_hasher = DefaultHasher::new();
        old.keys().for_each(|name| name.hash(&mut struct_hasher));
        let id_of = |name: &str| {
            let mut hasher = struct_hasher.clone();
            name.hash(&mut hasher);
            FieldId(hasher.finish())
        };

        let mut texts = Vec::new();
        for (name, new) in in_text_order(new) {
            let value = match (stored.get(name), old.get(name)) {
                (Some(stored), Some(old)) => self.merge_values(stored, old, new, id_of(name))?,
                _ => new.text.to_owned(),
            };
            texts.push(format!("{}:{value}", Value::from(&**name)));
        }
        for (name, stored) in in_text_order(stored) {
            if old.contains_key(name) || new.contains_key(name) {
                continue;
            }
            self.found.insert(id_of(name));
            if !self.left_out.contains(&id_of(name)) {
                texts.push(format!("{}:{}", Value::from(&**name), stored.text));
            }
        }
        Ok(format!("{{{}}}", texts.join(",")))
    }

    /// Gives the remainders of each element to its successor in `new`.
    fn merge_arrays(
        &mut self,
        stored: &[JsonTree<'_>],
        old: &[JsonTree<'_>],
        new: &[JsonTree<'_>],
        field: FieldId,
    ) -> Result<String, CodecError> {
        let change = ArrayChange::find(old, new);
        let mut texts = Vec::from_iter(new.iter().map(|element| element.text.to_owned()));
        for (index, (stored_element, old_element)) in stored.iter().zip(old).enumerate() {
            let position = if has_unknown_fields(stored_element, old_element) {
                // A set can have another order than its JSON.
                let is_reordered = stored_element.compare(old_element).different > 0
                    && has_closer_match(stored_element, old_element, old);
                if is_reordered {
                    return Err(CodecError::new(AMBIGUOUS_ELEMENT));
                }
                change.find_successor(index, old_element)?
            } else {
                change.find_unchanged_or_in_place(index)
            };
            let Some(position) = position else {
                continue;
            };
            if let (Some(text), Some(new_element)) = (texts.get_mut(position), new.get(position)) {
                *text = self.merge_values(stored_element, old_element, new_element, field)?;
            }
        }
        Ok(format!("[{}]", texts.join(",")))
    }
}

/// Whether `stored` has a field, at any depth, that `old` lacks.
fn has_unknown_fields(stored: &JsonTree<'_>, old: &JsonTree<'_>) -> bool {
    match (&stored.content, &old.content) {
        (Content::Object(stored), Content::Object(old)) => stored.iter().any(|(name, stored)| {
            old.get(name)
                .is_none_or(|old| has_unknown_fields(stored, old))
        }),
        (Content::Array(stored), Content::Array(old)) => {
            let mut pairs = stored.iter().zip(old);
            pairs.any(|(stored, old)| has_unknown_fields(stored, old))
        }
        _ => false,
    }
}

/// Whether one of `others` has more in common with `element` than `partner` has.
fn has_closer_match<'t, 'a: 't>(
    element: &JsonTree<'_>,
    partner: &JsonTree<'_>,
    others: impl IntoIterator<Item = &'t JsonTree<'a>>,
) -> bool {
    let equal = element.compare(partner).equal;
    let mut others = others.into_iter();
    others.any(|other| element.compare(other).equal > equal)
}

/// What a change has done to the elements of an array. Elements have no identity, so this follows
/// from their values and positions.
struct ArrayChange<'t, 'a> {
    /// The new position of each element that is unchanged, by its old position.
    unchanged: BTreeMap<usize, usize>,
    /// The old elements that were changed or removed.
    missing: Vec<&'t JsonTree<'a>>,
    /// The new elements that were changed or added, by their position.
    fresh: BTreeMap<usize, &'t JsonTree<'a>>,
}

impl<'t, 'a> ArrayChange<'t, 'a> {
    fn find(old: &'t [JsonTree<'a>], new: &'t [JsonTree<'a>]) -> Self {
        let mut change = Self {
            unchanged: BTreeMap::new(),
            missing: Vec::new(),
            fresh: new.iter().enumerate().collect(),
        };
        let mut positions = BTreeMap::<_, VecDeque<_>>::new();
        for (position, element) in new.iter().enumerate() {
            let same = positions.entry(element.to_canonical_text()).or_default();
            same.push_back(position);
        }
        for (index, element) in old.iter().enumerate() {
            let same = positions.get_mut(&element.to_canonical_text());
            match same.and_then(VecDeque::pop_front) {
                Some(position) => {
                    change.unchanged.insert(index, position);
                    change.fresh.remove(&position);
                }
                None => change.missing.push(element),
            }
        }
        change
    }

    /// Guesses the new position of an element. That suffices for the digits of a number, which stay
    /// only where the new element has the same number.
    fn find_unchanged_or_in_place(&self, index: usize) -> Option<usize> {
        let in_place = self.fresh.contains_key(&index).then_some(index);
        self.unchanged.get(&index).copied().or(in_place)
    }

    /// Returns the new position of an element, or `None` if it was removed. An element that has
    /// changed is recognized only if it has kept its position.
    fn find_successor(
        &self,
        index: usize,
        element: &JsonTree<'_>,
    ) -> Result<Option<usize>, CodecError> {
        if let Some(position) = self.unchanged.get(&index) {
            return Ok(Some(*position));
        }
        let mut all_fresh = self.fresh.values().copied();
        let Some(in_place) = self.fresh.get(&index) else {
            return match all_fresh.any(|fresh| element.compare(fresh).equal > 0) {
                true => Err(CodecError::new(AMBIGUOUS_ELEMENT)),
                false => Ok(None),
            };
        };

        let likeness = element.compare(in_place);
        // No other element can be closer than one that differs in a single value.
        let is_successor = likeness.different <= 1
            || (likeness.equal > 0
                && !has_closer_match(element, in_place, all_fresh)
                && !has_closer_match(in_place, element, self.missing.iter().copied()));
        match is_successor {
            true => Ok(Some(index)),
            false => Err(CodecError::new(AMBIGUOUS_ELEMENT)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use serde::{Deserialize, Serialize};
    use serde_json::Value;
    use serde_json::value::RawValue;

    use super::*;
    use crate::{Codec, Json};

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

    const HOSTS: &str = r#"[{"name":"a","port":1,"id":"A"},{"name":"b","port":2,"id":"B"}]"#;

    /// Returns the name and the unknown field of each host.
    fn update_hosts(hosts: &[(&str, u16)]) -> Result<String, CodecError> {
        let hosts = hosts.iter().map(|(name, port)| host(name, *port));
        let updated = update(HOSTS, |all: &mut Vec<Host>| *all = hosts.collect())?;
        let hosts: Vec<Value> = serde_json::from_str(&updated).unwrap();
        let fields = hosts.iter().flat_map(|host| [&host["name"], &host["id"]]);
        Ok(fields.map(|field| field.as_str().unwrap_or("-")).collect())
    }

    #[test]
    fn unknown_fields_follow_their_element() {
        for (hosts, expected) in [
            (&[("b", 2), ("a", 1)][..], "bBaA"),
            (&[("b", 2)], "bB"),
            (&[("c", 3), ("a", 1), ("b", 2)], "c-aAbB"),
            (&[("a", 7), ("b", 8), ("c", 3)], "aAbBc-"),
            (&[("b", 2), ("c", 3)], "bBc-"),
            (&[], ""),
        ] {
            assert_eq!(update_hosts(hosts).unwrap(), expected);
        }
    }

    #[test]
    fn a_change_is_refused_if_unknown_fields_could_go_to_the_wrong_element() {
        let refusal = Err(CodecError::new(AMBIGUOUS_ELEMENT));
        for hosts in [
            &[("b", 7)][..],
            &[("c", 3), ("b", 2)],
            &[("b", 7), ("a", 8)],
        ] {
            assert_eq!(update_hosts(hosts), refusal, "{hosts:?}");
        }
        let unsorted = HOSTS.replace(r#""a""#, r#""c""#);
        assert_eq!(update(&unsorted, |_: &mut BTreeSet<Host>| {}), refusal);

        let known = r#"[{"name": "a", "port": 1}, {"name": "b", "port": 2}]"#;
        let updated = update(known, |hosts: &mut Vec<Host>| *hosts = vec![host("b", 7)]);
        assert_eq!(updated.unwrap(), r#"[{"name":"b","port":7}]"#);
    }
}
