//! Each pair of users at one path, one below the other, and one at each name of the other's layout.
//! Both work, or one is refused. Neither changes the data of the other, and only one holds a path.

mod holders;
mod own_znodes;
mod users;

use std::collections::BTreeMap;

use futures::{StreamExt, stream};
use zk_client::{Bytes, Client, Zxid};
use zk_recipes::__private::{LAYOUTS, ListedZnode, RecipeKind, is_reserved_name, list_or_empty};

use self::users::{Failure, Outcome, User};
use crate::common::{
    HANG_TIMEOUT, LONG_SESSION_TIMEOUT, client_builder, or_timeout, start_server, start_with_client,
};

/// Most of the time of a pair is spent in round trips, or in the wait for a scheduled run.
const PAIRS_IN_FLIGHT: usize = 128;

/// kazoo gives such names to the members of a barrier, and to permits.
const HEX_UUID: &str = "0d31d2f43f434d0b8f071e5b41a1d0a7";

/// Two users below one root. The first one begins, the second one runs to its end, and then the
/// first one finishes.
#[derive(Debug, Clone)]
struct Pair {
    first: (User, String),
    second: (User, String),
}

/// The paths at which another user meets a `user` at `/p`.
fn places_around(user: User) -> Vec<String> {
    let mut places = vec!["/p".to_owned(), "/p/child".to_owned()];
    let layout = user.kind().map(RecipeKind::layout);
    let fixed_names = layout.iter().flat_map(|layout| layout.children);
    let names = fixed_names.chain(user.entry_names());
    places.extend(names.map(|name| format!("/p/{name}")));
    let suffix = layout.and_then(|layout| layout.sibling_suffix);
    places.extend(suffix.map(|suffix| format!("/p{suffix}")));
    places
}

/// Whether the name, the kind and the data of `inner` at this place are those of a part of `outer`.
/// No client can tell the two apart.
fn is_same_znode(outer: User, inner: User, place: &str) -> bool {
    match (outer, inner) {
        (User::Jobs, User::Barrier) => place == "/p/paused",
        (User::DoubleBarrier, User::Barrier) => place == "/p/ready",
        (User::DoubleBarrier, User::EphemeralText | User::Node) => place.ends_with(HEX_UUID),
        (User::Cron, User::Mutex | User::Latch) => place == "/p/cron-election",
        _ => false,
    }
}

fn generate_pairs() -> Vec<Pair> {
    let mut pairs = Vec::new();
    for outer in User::ALL {
        for place in places_around(outer) {
            for inner in User::ALL {
                let first = (outer, "/p".to_owned());
                let second = (inner, place.clone());
                if is_same_znode(outer, inner, &place) {
                    continue;
                }
                if place != "/p" {
                    pairs.push(Pair {
                        first: second.clone(),
                        second: first.clone(),
                    });
                }
                if place != "/p" || outer != inner {
                    pairs.push(Pair { first, second });
                }
            }
        }
    }
    pairs
}

/// The znodes below `root` that have data or belong to a client, with their czxid and their data.
async fn read_contents(zk: &Client, root: &str) -> BTreeMap<String, (Zxid, Bytes)> {
    let mut contents = BTreeMap::new();
    let mut paths = vec![root.to_owned()];
    while let Some(path) = paths.pop() {
        let mut pages = zk.child_pages(&path).with_data();
        let Ok(Some(page)) = pages.try_next().await else {
            continue;
        };
        for child in page.children {
            let Some(node) = child.node.filter(|_| !is_reserved_name(&child.name)) else {
                continue;
            };
            let path = format!("{path}/{}", child.name);
            if node.stat.num_children > 0 {
                paths.push(path.clone());
            }
            if !node.data.is_empty() || node.stat.ephemeral_owner != 0 {
                contents.insert(path, (node.stat.czxid, node.data));
            }
        }
    }
    contents
}

impl Pair {
    /// Whether the second user is told to replace whatever is at its path: a configuration can have
    /// any data, and the newest `PersistentNode` replaces any ephemeral znode.
    const fn may_replace_its_path(&self) -> bool {
        matches!(self.second.0, User::Config | User::Node)
    }

    /// Returns the broken rule.
    async fn run(&self, clients: &[Client; 2], root: &str) -> Result<(), String> {
        let [first_zk, second_zk] = clients;
        let first_path = format!("{root}{}", self.first.1);
        let second_path = format!("{root}{}", self.second.1);
        let finish_first = match self.first.0.begin(first_zk, &first_path, "a").await {
            Ok(finish) => finish,
            // The path itself is refused.
            Err(Failure::Refused(zk_recipes::Error::InvalidArgument { .. })) => return Ok(()),
            Err(failure) => return Err(format!("the first user fails alone: {failure:?}")),
        };
        let before = read_contents(first_zk, root).await;
        if self.may_replace_its_path() && before.contains_key(&second_path) {
            return Ok(());
        }

        let second = match self.second.0.begin(second_zk, &second_path, "b").await {
            Ok(_) if self.is_contest() => return Err("both hold the path".to_owned()),
            Ok(finish) => finish.await,
            Err(failure) => Err(failure),
        };
        reject_wrong_result("second", &second)?;
        let after = read_contents(first_zk, root).await;
        if let Some((path, _)) = before
            .iter()
            .find(|(path, node)| after.get(*path) != Some(node))
        {
            return Err(format!("the second user has changed {path}"));
        }

        let first = finish_first.await;
        reject_wrong_result("first", &first)?;
        let left = read_contents(first_zk, root).await;
        let mut of_second = after.iter().filter(|(path, _)| !before.contains_key(*path));
        let is_stored = matches!(self.second.0, User::Text | User::Counter | User::Config);
        match of_second.find(|(path, node)| is_stored && left.get(*path) != Some(node)) {
            Some((path, _)) => Err(format!("the first user has changed {path}")),
            None => Ok(()),
        }
    }

    /// Whether both users would hold one path. A client that has chosen the layout of its semaphore
    /// accepts clients of the other layout.
    fn is_contest(&self) -> bool {
        let users = (self.first.0, self.second.0);
        self.first.1 == self.second.1
            && users.0.holds_path()
            && users.1.holds_path()
            && users != (User::Semaphore, User::KazooSemaphore)
    }
}

fn reject_wrong_result(user: &str, outcome: &Outcome) -> Result<(), String> {
    match outcome {
        Err(Failure::WrongResult(result)) => Err(format!("the {user} user gets {result}")),
        Ok(()) | Err(Failure::Refused(_) | Failure::Excluded) => Ok(()),
    }
}

async fn check_pairs(pairs: impl Iterator<Item = Pair>, has_extensions: bool) {
    let server = start_server().await;
    let connect = async || {
        let builder = client_builder().servers(server.connect_string());
        let builder = builder.session_timeout(LONG_SESSION_TIMEOUT);
        builder.extensions(has_extensions).connect().await.unwrap()
    };
    let clients = [connect().await, connect().await];
    let check = async |(number, pair): (usize, Pair)| {
        let root = format!("/{number}");
        let result = tokio::time::timeout(HANG_TIMEOUT, pair.run(&clients, &root)).await;
        let broken = result
            .unwrap_or_else(|_| Err("a user hangs".to_owned()))
            .err();
        broken.map(|rule| format!("{:?} and then {:?}: {rule}", pair.first, pair.second))
    };
    let results = stream::iter(pairs.enumerate()).map(check);
    let results: Vec<_> = results.buffer_unordered(PAIRS_IN_FLIGHT).collect().await;
    let mut failures = Vec::from_iter(results.into_iter().flatten());
    failures.sort();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test]
async fn recipes_share_a_path_with_each_other_and_their_names_with_user_data() {
    let is_sample = |pair: &Pair| {
        pair.first.1 == pair.second.1 || [pair.first.0, pair.second.0].contains(&User::Text)
    };
    check_pairs(generate_pairs().into_iter().filter(is_sample), true).await;
}

#[tokio::test]
#[ignore = "runs several thousand pairs"]
async fn each_pair_of_users_works_or_is_refused_at_each_place() {
    check_pairs(generate_pairs().into_iter(), true).await;
}

#[tokio::test]
#[ignore = "runs several thousand pairs"]
async fn each_pair_of_users_works_or_is_refused_without_the_extensions() {
    check_pairs(generate_pairs().into_iter(), false).await;
}

#[tokio::test]
async fn each_user_works_alone_and_the_table_recognises_its_recipe() {
    let (_server, client) = start_with_client().await;
    for user in User::ALL {
        let path = &format!("/{user:?}");
        let finish = or_timeout(user.begin(&client, path, "a")).await.unwrap();
        let zk = &&*client;
        let children = &list_or_empty(zk, path).await.unwrap();
        let kind = RecipeKind::recognize(ListedZnode { zk, path, children });
        assert_eq!(kind.await.unwrap(), user.kind(), "{user:?}");
        or_timeout(finish).await.unwrap();
    }
    for layout in &LAYOUTS {
        let is_used = User::ALL
            .iter()
            .any(|user| user.kind() == Some(layout.kind));
        assert!(
            is_used || layout.kind == RecipeKind::Claims,
            "{:?}",
            layout.kind
        );
    }
}
