//! The names of contenders: how to build, recognise and sort them.
//!
//! ```text
//!  _c_<uuid>-lock-0000000017     Curator's mutex and leader selector
//!  _c_<uuid>-latch-0000000017    Curator's leader latch
//!  _c_<uuid>-__WRIT__0000000017  Curator's write lock
//!  _c_<uuid>-__READ__0000000017  Curator's read lock
//!  <hex32>__lock__0000000017     kazoo's lock, write lock and election
//!  <hex32>__rlock__0000000017    kazoo's read lock
//!  <hex32>lock-0000000017        a kazoo lock that takes Curator's names, like the four above
//!  _c_<hex32>-lock-0000000017    go-zookeeper's lock
//!  x-<session>-0000000017        ZooKeeper's own WriteLock
//!  n_0000000017                  ZooKeeper's LeaderElectionSupport
//! └─ protection ─┘└label─┘└─ sequence ─┘
//! ```
//!
//! The protection is a unique prefix by which a client finds its znode after a lost reply. It is
//! optional, and each form of it can precede each label. This module only computes results from
//! names. It sends no requests.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use super::{LEASE_HOLDER, MANY_PERMITS_PREFIX, is_candidate_name};

/// The library whose names the contenders use. All clients of a lock or election must use the same
/// layout, because kazoo ignores the names of Curator, and Curator sorts those of kazoo in the
/// wrong order. Otherwise two clients can hold the lock at once, so a client that has not chosen a
/// layout fails when it meets one of kazoo. `LockOptions::layout` sets it, and a configuration file
/// names it in lower case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Layout {
    /// Apache Curator, for Java.
    #[default]
    Curator,
    /// kazoo, for Python.
    Kazoo,
}

/// The kind of lock or election that a contender takes part in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LockKind {
    /// Curator's `InterProcessMutex` and `LeaderSelector`; kazoo's `Lock` and `Election`.
    Lock,
    /// Curator's `LeaderLatch`; kazoo's `Election`.
    Latch,
    /// A write lock.
    Write,
    /// A read lock.
    Read,
}

#[doc(hidden)]
impl Layout {
    /// The part of the name between the protection and the sequence number.
    #[must_use]
    pub const fn label(self, kind: LockKind) -> &'static str {
        match (self, kind) {
            (Self::Curator, LockKind::Lock) => "lock-",
            (Self::Curator, LockKind::Latch) => "latch-",
            (Self::Curator, LockKind::Write) => "__WRIT__",
            (Self::Curator, LockKind::Read) => "__READ__",
            (Self::Kazoo, LockKind::Lock | LockKind::Latch | LockKind::Write) => "__lock__",
            (Self::Kazoo, LockKind::Read) => "__rlock__",
        }
    }
}

/// A recipe with holders and waiters, as far as the names of its znodes show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LockRecipe {
    /// A mutex. Curator's selector, and kazoo's election and write lock, use the same names.
    Lock,
    /// A lock with a reader, or with Curator's name for a writer.
    ReadWriteLock,
    /// An election of this crate, Curator's leader latch, or ZooKeeper's `LeaderElectionSupport`.
    Election,
    /// A semaphore. Only its directories show that, because its queue is a mutex.
    Semaphore,
}

/// The libraries that share a form of names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Family {
    /// Curator's recipes and those of `zk-recipes`. Their names look the same.
    Curator,
    /// go-zookeeper's lock.
    GoZk,
    /// kazoo's recipes.
    Kazoo,
    /// `WriteLock` of ZooKeeper's recipes, in Java and in C.
    WriteLock,
    /// `LeaderElectionSupport` of ZooKeeper's recipes.
    LeaderElectionSupport,
}

/// Whether several contenders can hold the lock at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Access {
    /// No other contender can hold the lock. Mutexes, write locks and leaders use this.
    Exclusive,
    /// Other readers can hold the lock at the same time.
    Shared,
}

/// The parsed name of a contender.
///
/// ```
/// # use zk_recipes::__private::*;
/// let reader = Contender::parse("__READ__0000000017").ok_or("a foreign name")?;
/// assert_eq!((reader.name(), reader.seq()), ("__READ__0000000017", 17));
/// assert_eq!((reader.family(), reader.access()), (Family::Curator, Access::Shared));
/// assert_eq!(Contender::parse("config"), None);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Contender<'a> {
    name: &'a str,
    family: Family,
    access: Access,
    seq: i32,
}

impl<'a> Contender<'a> {
    /// Parses a name. Returns `None` if no family uses such names.
    #[must_use]
    pub fn parse(name: &'a str) -> Option<Self> {
        // A sequence number has 10 or 11 characters. `lock--1000000005` contains the number
        // `-1000000005`, and `lock-1000000005` contains `1000000005`. Only the text before the
        // number shows whether the hyphen belongs to the number.
        [10, 11].into_iter().find_map(|length| {
            let (head, seq) = split_sequence(name, length)?;
            let (family, access) = parse_prefix(head)?;
            Some(Self {
                name,
                family,
                access,
                seq,
            })
        })
    }

    /// The whole name.
    #[must_use]
    pub const fn name(&self) -> &'a str {
        self.name
    }

    /// Returns the libraries that use this form of names.
    #[must_use]
    pub const fn family(&self) -> Family {
        self.family
    }

    /// Whether the contender can share the lock with others.
    #[must_use]
    pub const fn access(&self) -> Access {
        self.access
    }

    /// The sequence number from the server. It counts all children that the directory has ever had.
    /// After `i32::MAX`, the server either repeats this number or continues with `i32::MIN`
    /// (`PrepRequestProcessor`, 3.9.5).
    #[must_use]
    pub const fn seq(&self) -> i32 {
        self.seq
    }

    /// Compares by sequence number. Two contenders have the same number if a writer became a reader
    /// and kept its position. The writer then comes first.
    fn compare_sequence(&self, other: &Self) -> Ordering {
        let key = |contender: &Self| (contender.seq, contender.access, contender.name);
        key(self).cmp(&key(other))
    }
}

/// Whether any library gives such names to its contenders.
#[must_use]
pub fn is_contender_name(name: &str) -> bool {
    Contender::parse(name).is_some()
}

/// Returns the rest of a name that begins with the protection of Curator and of this crate.
pub(super) fn strip_own_protection(name: &str) -> Option<&str> {
    match split_protection_uuid(name) {
        (Family::Curator, label) if label.len() < name.len() => Some(label),
        _ => None,
    }
}

/// Whether a text is a UUID without hyphens, as kazoo writes it.
pub(super) fn is_hex_uuid(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Splits off the number that the server appended with Java's `%010d`. It has 10 characters, or 11
/// if it is negative and has ten digits.
pub(super) fn split_sequence(name: &str, length: usize) -> Option<(&str, i32)> {
    let (head, digits) = name.split_at_checked(name.len().checked_sub(length)?)?;
    let seq = digits.parse::<i32>().ok()?;
    // The usual case needs no allocation.
    let has_ten_digits = length == 10 && !digits.starts_with(['+', '-']);
    (has_ten_digits || format!("{seq:010}") == digits).then_some((head, seq))
}

/// Parses the part of a name before the sequence number.
fn parse_prefix(head: &str) -> Option<(Family, Access)> {
    let (family, label) = split_protection_uuid(head);
    match label.strip_prefix(MANY_PERMITS_PREFIX).unwrap_or(label) {
        "lock-" | "latch-" | "__WRIT__" | "__lock__" => Some((family, Access::Exclusive)),
        "__READ__" | "__rlock__" => Some((family, Access::Shared)),
        _ if head == "n_" => Some((Family::LeaderElectionSupport, Access::Exclusive)),
        _ => {
            let session = head.strip_prefix("x-")?.strip_suffix('-')?;
            let digits = session.strip_prefix('-').unwrap_or(session);
            let is_session =
                !digits.is_empty() && digits.chars().all(|digit| digit.is_ascii_hexdigit());
            is_session.then_some((Family::WriteLock, Access::Exclusive))
        }
    }
}

/// Splits off the UUID by which a client finds its znode after a lost reply.
fn split_protection_uuid(head: &str) -> (Family, &str) {
    let after = |prefix, uuid_length, separator| {
        let (uuid, rest) = head.strip_prefix(prefix)?.split_at_checked(uuid_length)?;
        // Without an early exit, the compiler checks many bytes at once.
        let is_uuid_byte = |byte: u8| byte.is_ascii_hexdigit() | (byte == b'-');
        let is_uuid = uuid
            .bytes()
            .fold(true, |all, byte| all & is_uuid_byte(byte));
        rest.strip_prefix(separator).filter(|_| is_uuid)
    };
    if let Some(label) = after("_c_", 36, "-") {
        (Family::Curator, label)
    } else if let Some(label) = after("_c_", 32, "-") {
        (Family::GoZk, label)
    } else if let Some(label) = after("", 32, "") {
        (Family::Kazoo, label)
    } else {
        (Family::Curator, head)
    }
}

/// The position of a contender in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position<'a> {
    /// The contender is not among the children.
    Absent,
    /// The contender holds the lock, because no contender before it excludes it.
    First,
    /// The last contender before it that excludes it. This is the contender to watch.
    Behind(&'a str),
}

/// The contenders of one directory in order, and the number of foreign names.
///
/// ```
/// # use zk_recipes::__private::*;
/// let queue = ContenderQueue::new(["lock-0000000002", "config", "lock-0000000001"]);
/// assert_eq!(queue.first(), Some("lock-0000000001"));
/// assert_eq!(queue.position("lock-0000000002"), Position::Behind("lock-0000000001"));
/// assert_eq!((queue.contenders().len(), queue.foreign()), (2, 1));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContenderQueue<'a> {
    contenders: Vec<Contender<'a>>,
    foreign_count: usize,
}

impl<'a> ContenderQueue<'a> {
    /// Sorts the names of a directory's children. Foreign names are only counted.
    #[must_use]
    pub fn new<S: AsRef<str> + ?Sized + 'a>(names: impl IntoIterator<Item = &'a S>) -> Self {
        let mut foreign_count = 0;
        let mut contenders = Vec::new();
        for name in names {
            match Contender::parse(name.as_ref()) {
                Some(contender) => contenders.push(contender),
                None if name.as_ref() == LEASE_HOLDER => {}
                None => foreign_count += 1,
            }
        }
        contenders.sort_unstable_by(Contender::compare_sequence);
        Self {
            contenders,
            foreign_count,
        }
    }

    /// The contenders in order.
    #[must_use]
    pub fn contenders(&self) -> &[Contender<'a>] {
        &self.contenders
    }

    /// The number of names that belong to no family.
    #[must_use]
    pub const fn foreign(&self) -> usize {
        self.foreign_count
    }

    /// Whether the order of the sequence numbers is the order of creation. This is no longer
    /// certain when the numbers have reached their limit. Then the znodes' `czxid` determines the
    /// order. See [`sort_by_zxid`](Self::sort_by_zxid).
    #[must_use]
    pub fn is_certain(&self) -> bool {
        let mut seqs = self.contenders.iter().map(|contender| contender.seq);
        seqs.all(|seq| (0..i32::MAX).contains(&seq))
    }

    /// Sorts by the zxid of the transaction that created each contender. Contenders without a
    /// `czxid` no longer exist and are removed.
    pub fn sort_by_zxid<Z: Ord>(&mut self, czxid: impl Fn(&str) -> Option<Z>) {
        self.retain(|name| czxid(name).is_some());
        self.contenders
            .sort_by_key(|contender| czxid(contender.name));
    }

    /// Keeps the contenders whose names match, in their order.
    pub fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        self.contenders.retain(|contender| keeps(contender.name));
    }

    /// The name of the first contender.
    #[must_use]
    pub fn first(&self) -> Option<&'a str> {
        self.contenders.first().map(Contender::name)
    }

    /// Returns the position of `name`. A reader excludes writers, and a writer excludes all others.
    #[must_use]
    pub fn position(&self, name: &str) -> Position<'a> {
        let is_own = |contender: &Contender<'_>| contender.name == name;
        let Some(at) = self.contenders.iter().position(is_own) else {
            return Position::Absent;
        };
        let (before, from_own) = self.contenders.split_at(at);
        let shares = |own: &Contender<'_>| own.access == Access::Shared;
        let is_reader = from_own.first().is_some_and(shares);
        let excludes = |other: &&Contender<'_>| !(is_reader && shares(other));
        match before.iter().rfind(excludes) {
            None => Position::First,
            Some(before) => Position::Behind(before.name),
        }
    }

    /// The number of readers before the first writer. These readers hold the lock.
    #[must_use]
    pub fn readers(&self) -> usize {
        let is_reader = |contender: &&Contender<'_>| contender.access == Access::Shared;
        self.contenders.iter().take_while(is_reader).count()
    }

    /// The number of holders: either the readers at the front, or the first contender.
    #[must_use]
    pub fn holder_count(&self) -> usize {
        self.readers().max(1).min(self.contenders.len())
    }

    /// Returns the recipe that creates such names.
    #[must_use]
    pub fn recipe(&self) -> LockRecipe {
        let has_label =
            |contender: &Contender<'_>, kind| contender.name.contains(Layout::Curator.label(kind));
        let is_candidate = |contender: &Contender<'_>| is_candidate_name(contender.name);
        let is_reader_or_writer = |contender: &Contender<'_>| {
            contender.access == Access::Shared || has_label(contender, LockKind::Write)
        };
        if self.contenders.iter().any(is_candidate) {
            LockRecipe::Election
        } else if self.contenders.iter().any(is_reader_or_writer) {
            LockRecipe::ReadWriteLock
        } else {
            LockRecipe::Lock
        }
    }

    /// Returns a family whose clients cannot order the names of `layout`. Such a client may hold
    /// the lock at the same time as this client. kazoo ignores names without `lock__`, and Curator
    /// puts names with `lock__` last.
    #[must_use]
    pub fn blind_family(&self, layout: Layout) -> Option<Family> {
        let is_blind = |contender: &&Contender<'_>| match layout {
            Layout::Curator => contender.name.contains("lock__"),
            Layout::Kazoo => !contender.name.contains("lock__"),
        };
        self.contenders.iter().find(is_blind).map(Contender::family)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const UUID: &str = "0d31d2f4-3f43-4d0b-8f07-1e5b41a1d0a7";
    const UUID_HEX: &str = "0d31d2f43f434d0b8f071e5b41a1d0a7";

    #[test]
    fn names_of_every_family_are_recognised() {
        use Access::{Exclusive, Shared};
        use Family::{Curator, GoZk, Kazoo, LeaderElectionSupport, WriteLock};
        for (name, family, access, seq) in [
            ("_c_UUID-lock-0000000017", Curator, Exclusive, 17),
            ("_c_UUID-latch-0000000000", Curator, Exclusive, 0),
            ("_c_UUID-__READ__2147483647", Curator, Shared, i32::MAX),
            ("_c_UUID-__WRIT__0000000001", Curator, Exclusive, 1),
            ("_c_HEX-lock-0000000017", GoZk, Exclusive, 17),
            ("HEX__lock__0000000017", Kazoo, Exclusive, 17),
            ("HEXlock-0000000017", Kazoo, Exclusive, 17),
            ("HEXlatch-0000000017", Kazoo, Exclusive, 17),
            ("HEX__WRIT__0000000017", Kazoo, Exclusive, 17),
            ("HEX__READ__0000000017", Kazoo, Shared, 17),
            ("HEX__rlock__0000000017", Kazoo, Shared, 17),
            ("x-72057594037927936-0000000017", WriteLock, Exclusive, 17),
            ("x--72057594037927936-0000000017", WriteLock, Exclusive, 17),
            ("x-01000a3f5c2d0000-0000000017", WriteLock, Exclusive, 17),
            ("n_0000000017", LeaderElectionSupport, Exclusive, 17),
            ("lock-1000000005", Curator, Exclusive, 1_000_000_005),
            ("lock--1000000005", Curator, Exclusive, -1_000_000_005),
            ("lock-0000000017", Curator, Exclusive, 17),
            // After the overflow: a minus sign with nine digits, then with ten digits.
            ("_c_UUID-lock--000000005", Curator, Exclusive, -5),
            ("_c_UUID-lock--2147483648", Curator, Exclusive, i32::MIN),
            ("x-72057594037927936--000000005", WriteLock, Exclusive, -5),
        ] {
            let name = name.replace("UUID", UUID).replace("HEX", UUID_HEX);
            let seen = Contender::parse(&name).unwrap_or_else(|| panic!("{name} is foreign"));
            let expected = Contender {
                name: &name,
                family,
                access,
                seq,
            };
            assert_eq!(seen, expected);
        }
    }

    #[test]
    fn foreign_names_are_rejected() {
        let protected = |rest: &str| format!("_c_{UUID}-{rest}");
        for name in [
            String::new(),
            "config".into(),
            "0000000017".into(),
            "lock-".into(),
            "lock-17".into(),
            "lock-00000000017".into(),
            "lock-9999999999".into(),
            "lock--0000000005".into(),
            "lock-+000000005".into(),
            "lock-000000000\u{661}".into(),
            "block-0000000017".into(),
            "x-0000000017".into(),
            "x--0000000017".into(),
            "xn_0000000017".into(),
            protected("lease-0000000017"),
            protected("mylock-0000000017"),
            "_c_-lock-0000000017".into(),
            format!("{UUID_HEX}__party__0000000017"),
        ] {
            assert_eq!(Contender::parse(&name), None, "{name}");
        }
    }

    #[test]
    fn a_writer_sorts_before_the_reader_with_the_same_number() {
        let read = "__READ__0000000003";
        let write = "__WRIT__0000000003";
        let queue = ContenderQueue::new([read, write]);
        assert_eq!(queue.position(write), Position::First);
        assert_eq!(queue.position(read), Position::Behind(write));
    }

    #[test]
    fn readers_wait_for_the_last_writer_before_them() {
        let [r1, w2, w3, r4, r5, w6] = [
            "__READ__0000000001",
            "__WRIT__0000000002",
            "__WRIT__0000000003",
            "__READ__0000000004",
            "__READ__0000000005",
            "__WRIT__0000000006",
        ];
        let queue = ContenderQueue::new([r5, w3, r1, w6, w2, r4]);
        assert_eq!(queue.position(r1), Position::First);
        assert_eq!(queue.position(w2), Position::Behind(r1));
        assert_eq!(queue.position(w3), Position::Behind(w2));
        assert_eq!(queue.position(r4), Position::Behind(w3));
        assert_eq!(queue.position(r5), Position::Behind(w3));
        assert_eq!(queue.position(w6), Position::Behind(r5));
        assert_eq!(queue.readers(), 1);
        assert_eq!(ContenderQueue::new([r4, r5, w6]).readers(), 2);
        assert_eq!(ContenderQueue::new([w3, r4, r5]).readers(), 0);
    }

    #[test]
    fn each_contender_waits_for_the_previous_one() {
        let [first, second, third] = ["x-1-0000000003", "lock-0000000005", "lock-0000000007"];
        let queue = ContenderQueue::new([third, first, "config", second]);
        assert_eq!(queue.foreign(), 1);
        assert_eq!(queue.first(), Some(first));
        assert_eq!(queue.position(third), Position::Behind(second));
        assert_eq!(queue.position(second), Position::Behind(first));
        assert_eq!(queue.position("lock-0000000006"), Position::Absent);
        assert_eq!(queue.position("config"), Position::Absent);
    }

    #[test]
    fn after_the_last_sequence_number_the_czxid_determines_the_order() {
        let last = |hex| format!("_c_{}-lock-2147483647", UUID.replace('0', hex));
        let first = last("f");
        let second = last("a");
        let overflown = "lock--2147483648";
        let mut queue = ContenderQueue::new([overflown, &second, &first, "lock-2147483646"]);
        assert!(!queue.is_certain());
        queue.sort_by_zxid(|name| match name {
            name if name == first => Some(101),
            name if name == second => Some(102),
            name if name == overflown => Some(103),
            _ => None,
        });
        assert_eq!(queue.position(&first), Position::First);
        assert_eq!(queue.position(&second), Position::Behind(&first));
        assert_eq!(queue.position(overflown), Position::Behind(&second));
        assert!(!ContenderQueue::new([&second, &first]).is_certain());
        assert!(!ContenderQueue::new([overflown, "lock--2147483647"]).is_certain());
        assert!(ContenderQueue::new(["lock-2147483646"]).is_certain());
        assert!(ContenderQueue::new::<str>([]).is_certain());
    }

    #[test]
    fn clients_of_the_other_layout_are_reported_as_blind() {
        let ours = format!("_c_{UUID}-lock-0000000001");
        let kazoo = format!("{UUID_HEX}__lock__0000000002");
        let patched = format!("{UUID_HEX}lock-0000000002");
        let blind = |names: [&String; 2], layout| ContenderQueue::new(names).blind_family(layout);
        assert_eq!(blind([&ours, &patched], Layout::Curator), None);
        assert_eq!(blind([&ours, &kazoo], Layout::Curator), Some(Family::Kazoo));
        assert_eq!(blind([&ours, &kazoo], Layout::Kazoo), Some(Family::Curator));
        assert_eq!(blind([&kazoo, &kazoo], Layout::Kazoo), None);
    }

    proptest! {
        #[test]
        fn every_appended_sequence_number_is_parsed(seq: i32) {
            for head in [format!("_c_{UUID}-lock-"), format!("{UUID_HEX}__lock__"), "x-5-".into()] {
                let name = format!("{head}{seq:010}");
                prop_assert_eq!(Contender::parse(&name).map(|digit| digit.seq()), Some(seq));
            }
        }

        #[test]
        fn any_text_is_parsed_without_panic(name in ".{0,60}", seq: i32) {
            let _ = Contender::parse(&name);
            let _ = Contender::parse(&format!("{name}{seq:010}"));
        }

        /// The page of a reader leaves out these names.
        #[test]
        fn a_name_with_the_label_of_a_reader_neither_excludes_a_reader_nor_has_another_layout(
            head in "(_c_[0-9a-f]{36}-|[0-9a-f]{32}|x-|n_)?(lock-|__lock__|__WRIT__)?",
            tail in "(lock-|__lock__|__WRIT__|-)?[0-9]{10}",
        ) {
            for layout in [Layout::Curator, Layout::Kazoo] {
                let name = format!("{head}{}{tail}", layout.label(LockKind::Read));
                let queue = ContenderQueue::new([&name]);
                prop_assert_eq!(queue.readers(), queue.contenders().len());
                prop_assert_eq!(queue.blind_family(layout), None);
            }
        }

        #[test]
        fn one_contender_is_first_and_each_other_waits_for_the_previous_one(
            uuids in prop::collection::btree_map(0..i32::MAX, any::<u128>(), 1..20),
        ) {
            let name = |(seq, uuid)| format!("_c_{uuid:036x}-lock-{seq:010}");
            let names: Vec<_> = uuids.iter().rev().map(name).collect();
            let queue = ContenderQueue::new(&names);
            let mut before = None;
            for name in uuids.iter().map(name) {
                match (queue.position(&name), &before) {
                    (Position::First, None) => {}
                    (Position::Behind(seen), Some(before)) => prop_assert_eq!(seen, before),
                    (position, _) => prop_assert!(false, "{} is {:?}", name, position),
                }
                before = Some(name);
            }
        }
    }
}
