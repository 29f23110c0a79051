//! Sessions: their connections, their ephemeral znodes and their watches.
//!
//! The lists come from four-letter words. Other members answer these words only if their whitelists
//! allow it. Another word returns the length of each list. So the console never requests a list
//! that is too long. A count that depends on a missing list is unknown, and never zero.
//!
//! Four-letter words ignore ACLs, so this module checks each path before it shows it. It also hides
//! a session whose ephemeral znodes are all hidden, so it shows no sessions without their list.
//! An id is enough to end a session, so the answers have only its end.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::net::IpAddr;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zk_proto::path::split;
use zk_recipes::__private::Contender;
use zk_survey::{
    ClientConnection, ClientLoad, ReportedValues, ServerStatus, SessionPath, UnknownReason,
    parse_watch_count,
};

use crate::ConsoleState;
use crate::browser_sessions::UserHandle;
use crate::members::{EnsembleMonitor, MemberEndpoint};
use zk_inspect::ItemCount;

/// The number of sessions in one answer, and the number of paths that are shown for one session.
const ENTRIES_SHOWN_MAX: usize = 200;
/// The number of ephemeral znodes that are checked for each session in the list.
const PATHS_CHECKED_PER_SESSION: usize = 10;
/// One request checks paths up to this total length. Further paths count as hidden.
const CHECKED_BYTES_MAX: usize = 2 << 20;
/// The maximum length of a list that the console requests, in lines.
const LIST_LINES_MAX: u64 = 100_000;

/// A four-letter word that returns a list, and the word that returns the length of this list.
struct ListCommand {
    item_label: &'static str,
    word: &'static str,
    count_word: &'static str,
    /// Finds the length in the answer to `count_word`.
    parse_count: fn(&str) -> Option<u64>,
}

const CONNECTIONS_COMMAND: ListCommand = ListCommand {
    item_label: "connections",
    word: "cons",
    count_word: "srvr",
    parse_count: |answer| ServerStatus::parse(answer).ok()?.connections,
};
const WATCHES_COMMAND: ListCommand = ListCommand {
    item_label: "watches",
    word: "wchc",
    count_word: "wchs",
    parse_count: parse_watch_count,
};
const EPHEMERALS_COMMAND: ListCommand = ListCommand {
    item_label: "ephemeral znodes",
    word: "dump",
    count_word: "mntr",
    parse_count: |answer| {
        ReportedValues::parse_mntr(answer)
            .value("ephemerals_count")
            .ok()
    },
};

impl ListCommand {
    /// Requests the list from a member. The error is a sentence for the user.
    async fn fetch(
        &self,
        members: &EnsembleMonitor,
        member: &MemberEndpoint,
        browser: IpAddr,
    ) -> Result<String, String> {
        let name = member.name();
        let ask = async |word| match members.query_member(member, word, browser).await {
            Err(UnknownReason::NotInWhitelist(_)) => Err(format!(
                "{name} does not show its {}. Allow {} and {} in its 4lw.commands.whitelist.",
                self.item_label, self.count_word, self.word
            )),
            Ok(text) => Ok(text),
            Err(problem) => Err(format!(
                "{name} does not show its {}: {problem}",
                self.item_label
            )),
        };
        let counted = ask(self.count_word).await?;
        match (self.parse_count)(&counted) {
            Some(..=LIST_LINES_MAX) => ask(self.word).await,
            Some(count) => Err(format!(
                "{name} has {count} {}, too many to list.",
                self.item_label
            )),
            None => Err(format!("{name} does not serve clients at the moment.")),
        }
    }
}

/// The sessions that the members show.
#[derive(Debug, Default)]
struct SessionList {
    by_id: BTreeMap<String, SessionDetails>,
    /// Whether all members list their connections.
    is_complete: bool,
    /// A sentence for each missing list.
    notes: Vec<String>,
}

#[derive(Debug, Default)]
struct SessionDetails {
    /// `None` unless a member lists the session in `cons` or `load`.
    connection: Option<ConnectionDetails>,
    /// `None` unless the member lists the session among its busiest ones.
    load: Option<SessionLoad>,
    ephemerals: PathList,
    /// The watched contenders. A client that waits for a lock or an election watches the contender
    /// before its own.
    awaited: PathList,
    watches: PathList,
}

impl SessionDetails {
    fn watch_count(&self) -> ItemCount {
        self.awaited.count + self.watches.count
    }
}

#[derive(Debug, Clone, Copy, Serialize)]
struct SessionLoad {
    work_us_per_second: u64,
    memory_bytes: u64,
}

/// The number of paths, and the first ones.
#[derive(Debug, Default, Serialize)]
struct PathList {
    count: ItemCount,
    paths: Vec<String>,
}

impl PathList {
    fn push(&mut self, path: &str, paths_max: usize) {
        self.count.seen += 1;
        if self.paths.len() < paths_max {
            self.paths.push(path.to_owned());
        }
    }
}

/// Decides which paths the user could also find in the tree.
struct PathFilter<'a> {
    zk: &'a UserHandle,
    is_readable: BTreeMap<String, bool>,
    checked_bytes: usize,
}

impl<'a> PathFilter<'a> {
    const fn new(zk: &'a UserHandle) -> Self {
        Self {
            zk,
            is_readable: BTreeMap::new(),
            checked_bytes: 0,
        }
    }

    /// Removes what the user may not see of a session. Returns false if all of it is hidden.
    async fn filter_session(&mut self, session: &mut SessionDetails) -> bool {
        let has_ephemerals = session.ephemerals.count.seen > 0;
        for list in [
            &mut session.ephemerals,
            &mut session.awaited,
            &mut session.watches,
        ] {
            for path in std::mem::take(&mut list.paths) {
                if self.is_visible(&path).await {
                    list.paths.push(path);
                } else {
                    list.count.hide_item();
                }
            }
        }
        !has_ephemerals || !session.ephemerals.paths.is_empty()
    }

    /// Whether the user may read the znode, if it exists, and all its ancestors.
    async fn is_visible(&mut self, path: &str) -> bool {
        for path in successors(Some(path), |path| Some(split(path)?.0)) {
            if !self.is_readable.contains_key(path) {
                self.checked_bytes += path.len();
                if self.checked_bytes > CHECKED_BYTES_MAX {
                    return false;
                }
                let is_readable = self.zk.exists(path).await.is_ok();
                self.is_readable.insert(path.to_owned(), is_readable);
            }
            if self.is_readable.get(path) != Some(&true) {
                return false;
            }
        }
        true
    }
}

#[derive(Debug, Default, Serialize)]
struct ConnectionDetails {
    server: String,
    address: String,
    /// Only `cons` has the following values.
    since_ms: Option<i64>,
    timeout_ms: Option<i64>,
    latency_ms: Option<f64>,
}

/// Only the session `detailed` has all paths that can be shown.
async fn collect_sessions(
    members: &EnsembleMonitor,
    zk: &UserHandle,
    detailed: &str,
) -> SessionList {
    let all = members.list_members().await;
    let ephemerals = match fetch_ephemerals(members, &all, zk).await {
        Ok(ephemerals) => ephemerals,
        Err(note) => {
            return SessionList {
                notes: vec![note],
                ..SessionList::default()
            };
        }
    };
    let paths_max = |id: &str, others| {
        if is_named(id, detailed) {
            ENTRIES_SHOWN_MAX
        } else {
            others
        }
    };
    let answers = join_all(all.iter().map(async |member| {
        let connections = CONNECTIONS_COMMAND.fetch(members, member, zk.browser).await;
        (
            member.name(),
            connections,
            WATCHES_COMMAND.fetch(members, member, zk.browser).await,
            members.query_member(member, "load", zk.browser).await,
        )
    }));
    let mut sessions = BTreeMap::<String, SessionDetails>::new();
    let mut notes = Vec::new();
    let mut all_loads = Vec::new();
    let mut has_all_connections = true;
    let mut servers_without_watches = BTreeSet::new();
    for (server, connections, watches, loads) in answers.await {
        has_all_connections &= connections.is_ok();
        if watches.is_err() {
            servers_without_watches.insert(server.clone());
        }
        let mut or_note = |answer: Result<String, String>| {
            answer.unwrap_or_else(|note| {
                notes.push(note);
                String::new()
            })
        };
        for line in ClientConnection::parse_list(&or_note(connections)) {
            let session = sessions.entry(line.session.to_owned()).or_default();
            session.connection = Some(ConnectionDetails {
                server: server.clone(),
                address: line.address.to_owned(),
                since_ms: Some(line.since_ms),
                timeout_ms: Some(line.timeout_ms),
                latency_ms: Some(line.latency_ms),
            });
        }
        // Apache's servers do not have this word.
        let loads = loads.and_then(|answer| ClientLoad::parse_list(&answer));
        all_loads.extend(
            loads
                .into_iter()
                .flatten()
                .map(|load| (server.clone(), load)),
        );
        for SessionPath { session: id, path } in SessionPath::parse_list(&or_note(watches)) {
            let session = sessions.entry(id.to_owned()).or_default();
            let list = match split(path).and_then(|(_, name)| Contender::parse(name)) {
                Some(_) => &mut session.awaited,
                None => &mut session.watches,
            };
            list.push(path, paths_max(id, 0));
        }
    }
    for SessionPath { session: id, path } in SessionPath::parse_list(&ephemerals) {
        let session = sessions.entry(id.to_owned()).or_default();
        session
            .ephemerals
            .push(path, paths_max(id, PATHS_CHECKED_PER_SESSION));
    }
    add_loads(&mut sessions, all_loads);
    for session in sessions.values_mut() {
        // Only the member to which a session is connected has its watches.
        let has_watches = match &session.connection {
            Some(connection) => !servers_without_watches.contains(&connection.server),
            None => servers_without_watches.is_empty(),
        };
        session.watches.count.is_complete = has_watches;
        session.awaited.count.is_complete = has_watches;
        session.ephemerals.count.is_complete = true;
    }
    SessionList {
        by_id: sessions,
        is_complete: has_all_connections,
        notes,
    }
}

/// Adds the answers of the servers to `load`, which has only the end of each id.
fn add_loads(sessions: &mut BTreeMap<String, SessionDetails>, loads: Vec<(String, ClientLoad)>) {
    let whole_ids: BTreeMap<_, _> = sessions
        .keys()
        .map(|id| (shorten_id(id), id.clone()))
        .collect();
    for (server, load) in loads {
        let id = whole_ids.get(&load.session).unwrap_or(&load.session);
        let session = sessions.entry(id.clone()).or_default();
        session.load = Some(SessionLoad {
            work_us_per_second: load.work_us_per_second,
            memory_bytes: load.memory_bytes,
        });
        session.connection.get_or_insert_with(|| ConnectionDetails {
            server,
            address: load.address,
            ..ConnectionDetails::default()
        });
    }
}

/// The end of an id, as `load` shows it.
fn shorten_id(id: &str) -> String {
    format!(
        "..{}",
        id.get(id.len().saturating_sub(6)..).unwrap_or_default()
    )
}

/// Whether `name` has the visible part of this id.
fn is_named(id: &str, name: &str) -> bool {
    shorten_id(id) == shorten_id(name)
}

/// Returns the answer to `dump`. The error tells the user why the console shows no sessions.
async fn fetch_ephemerals(
    members: &EnsembleMonitor,
    all: &[MemberEndpoint],
    zk: &UserHandle,
) -> Result<String, String> {
    if let Err(error) = zk.exists("/").await {
        let kind = error.kind();
        return Err(format!(
            "Only users who can read / see the sessions: {kind}"
        ));
    }
    // Every member has all ephemeral znodes, so one list is enough.
    let answer = match all.iter().find(|member| member.is_own) {
        Some(own) => EPHEMERALS_COMMAND.fetch(members, own, zk.browser).await,
        None => Err("This server is not a member.".to_owned()),
    };
    answer.map_err(|note| {
        format!("The console cannot find out which sessions you may see. Use zk top. {note}")
    })
}

#[derive(Deserialize)]
pub(crate) struct SessionFilter {
    /// A part of the session id or of the client's address.
    #[serde(default)]
    text: String,
}

/// Lists the sessions. Those that cause at least 1 ms of work per second come first. Then come
/// those with the most ephemeral znodes, and then those with the most watches.
pub(crate) async fn list_sessions(
    State(console): State<Arc<ConsoleState>>,
    zk: UserHandle,
    Query(SessionFilter { text }): Query<SessionFilter>,
) -> Json<Value> {
    let list = collect_sessions(&console.members, &zk, "").await;
    let is_complete = list.is_complete;
    let count = |seen| ItemCount { seen, is_complete };
    let total = count(list.by_id.len());
    let is_found = |(id, session): &(String, SessionDetails)| {
        let address = session
            .connection
            .as_ref()
            .map(|connection| &connection.address);
        is_named(id, &text)
            || shorten_id(id).contains(&text)
            || address.is_some_and(|address| address.contains(&text))
    };
    let mut found: Vec<_> = list.by_id.into_iter().filter(is_found).collect();
    found.sort_by_key(|(_, session)| {
        let work_ms = session
            .load
            .map_or(0, |load| load.work_us_per_second / 1000);
        Reverse((
            work_ms,
            session.ephemerals.count.seen,
            session.watch_count().seen,
        ))
    });
    let is_cut = found.len() > ENTRIES_SHOWN_MAX;
    let mut matching = count(found.len());
    let mut shown = Vec::new();
    let mut filter = PathFilter::new(&zk);
    for (id, mut session) in found.into_iter().take(ENTRIES_SHOWN_MAX) {
        if !filter.filter_session(&mut session).await {
            // The answer must not show that a hidden session matches.
            matching.seen -= 1;
            continue;
        }
        shown.push(json!({
            "id": shorten_id(&id),
            "connection": session.connection,
            "load": session.load,
            "ephemerals": session.ephemerals.count,
            "watches": session.watch_count(),
        }));
    }
    Json(json!({
        "sessions": shown,
        "matching": matching,
        "total": total,
        "is_cut": is_cut,
        "notes": list.notes,
    }))
}

#[derive(Deserialize)]
pub(crate) struct SessionQuery {
    id: String,
}

/// Returns the ephemeral znodes of one session, the contenders for which it waits, and its other
/// watches.
pub(crate) async fn get_session(
    State(console): State<Arc<ConsoleState>>,
    zk: UserHandle,
    Query(SessionQuery { id }): Query<SessionQuery>,
) -> Json<Value> {
    let list = collect_sessions(&console.members, &zk, &id).await;
    let found = list
        .by_id
        .into_iter()
        .find(|(whole, _)| is_named(whole, &id));
    let (_, mut session) = found.unwrap_or_default();
    if !PathFilter::new(&zk).filter_session(&mut session).await {
        session = SessionDetails::default();
    }
    Json(json!({
        "id": id,
        "connection": session.connection,
        "ephemerals": session.ephemerals,
        "awaits": session.awaited,
        "watches": session.watches,
        "notes": list.notes,
    }))
}
