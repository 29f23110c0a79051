//! The commands, by the names that `Commands.java` (3.9.5) gives them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Query, Request, State};
use axum::http::{Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse as _, Response};
use serde::Serialize;
use serde_json::json;
use tokio::time::sleep;
use tracing::debug;
use zk_server_core::Core;

use super::AdminError;
use super::ensemble::{LeaderResponse, ObserversResponse, VotingViewResponse, ZabStateResponse};
use super::responses::{
    ConnectionWithSession, ConnectionsResponse, DumpResponse, HashResponse, LastSnapshot,
    OrderedMap, ServerStatsResponse, ShowId, StatsResponse, WatchSummaryResponse, WatchesByPath,
    WatchesBySession, parse_mntr, system_properties,
};
use super::restore::RestoreCommand;
use super::{host_names, json, shed, snapshot};
use crate::access::Action::{
    self, Administer, Backup, Inspect, ListPaths, Monitor, Restore, SeeSessionIds,
};
use crate::access::{Credentials, Entrance};
use crate::context::ServerContext;
use crate::four_letter::AnswerError::{self, NotServing};
use crate::four_letter::dump::SessionDump;
use crate::four_letter::lists::ListWriter;
use crate::four_letter::report::CoreStats;
use crate::four_letter::values::{ConnectionReport, SettingsReport, version_dir};
use crate::four_letter::{environment, monitor, query_if_serving};
use crate::http;
use crate::limits::fair_mutex::FairMutex;
use crate::limits::slots::SlotOwner;

/// Minimum time between two commands. Further commands wait.
const COMMAND_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Each command with its other names and its purpose, in the order of the alphabet.
const COMMANDS: [(&str, &[&str], Action); 29] = [
    ("configuration", &["conf", "config"], Inspect("conf")),
    ("connection_stat_reset", &["crst"], Inspect("crst")),
    ("connections", &["cons"], Inspect("cons")),
    ("dirs", &[], Monitor("dirs")),
    ("dump", &[], ListPaths("dump")),
    ("environment", &["env", "envi"], Inspect("envi")),
    ("get_trace_mask", &["gtmk"], Monitor("gtmk")),
    ("hash", &[], Inspect("hash")),
    ("initial_configuration", &["icfg"], Inspect("icfg")),
    ("is_read_only", &["isro"], Monitor("isro")),
    ("last_snapshot", &["lsnp"], Monitor("lsnp")),
    ("leader", &["lead"], Inspect("conf")),
    ("monitor", &["mntr"], Monitor("mntr")),
    ("observer_connection_stat_reset", &["orst"], Inspect("orst")),
    ("observers", &["obsr"], Inspect("obsr")),
    ("restore", &["rest"], Restore),
    ("ruok", &[], Monitor("ruok")),
    ("server_stats", &["srvr"], Monitor("srvr")),
    ("set_trace_mask", &["stmk"], Inspect("stmk")),
    ("shed_connections", &["shed"], Administer),
    ("snapshot", &["snap"], Backup),
    ("stat_reset", &["srst"], Inspect("srst")),
    ("stats", &["stat"], Inspect("stat")),
    ("system_properties", &["sysp"], Inspect("sysp")),
    ("voting_view", &[], Inspect("conf")),
    ("watch_summary", &["wchs"], Monitor("wchs")),
    ("watches", &["wchc"], ListPaths("wchc")),
    ("watches_by_path", &["wchp"], ListPaths("wchp")),
    ("zabstate", &[], Monitor("srvr")),
];

/// The server, and the rate limit of its commands.
pub(super) struct CommandHandler {
    server: Arc<ServerContext>,
    host_names: Vec<String>,
    rate_limiter: FairMutex,
    restore: Arc<RestoreCommand>,
}

impl CommandHandler {
    pub(super) fn new(server: &Arc<ServerContext>, restore: Arc<RestoreCommand>) -> Self {
        Self {
            server: Arc::clone(server),
            host_names: host_names(&server.config),
            rate_limiter: FairMutex::default(),
            restore,
        }
    }
}

/// Answers a request for a command, and passes all others on.
pub(super) async fn handle_request(
    State(commands): State<Arc<CommandHandler>>,
    Extension(client): Extension<Arc<SlotOwner>>,
    request: Request,
    next: Next,
) -> Response {
    let server = &commands.server;
    let url = &*server.config.admin.command_url;
    let name = match request.uri().path().strip_prefix(url) {
        Some("") => "",
        Some(rest) if rest.starts_with('/') => rest.trim_matches('/'),
        _ => return next.run(request).await,
    };
    if http::is_cross_origin_request(request.headers(), &commands.host_names) {
        let text = "the request comes from another site or uses an unknown host name; enter the \
                    server's IP address in the browser, or add the name to admin.hostNames";
        return (StatusCode::FORBIDDEN, error_response(name, text)).into_response();
    }
    let mut table = COMMANDS.into_iter();
    let command = table.find(|(full, others, _)| *full == name || others.contains(&name));
    let known = command.map(|(full, ..)| full);
    let is_read = request.method() == Method::GET || request.method() == Method::HEAD;
    if !is_read && !matches!(known, Some("restore" | "shed_connections")) {
        let text = "commands are read with GET\n";
        return (StatusCode::METHOD_NOT_ALLOWED, text).into_response();
    }
    if name.is_empty() {
        let link =
            |(name, ..): &(&str, _, _)| format!("<a href=\"{url}/{name}\">{name}</a>\n<br/>\n");
        return Html(COMMANDS.iter().map(link).collect::<String>()).into_response();
    }
    debug!(name, "admin command");
    let permit = commands.rate_limiter.lock(client.address).await;
    sleep(COMMAND_INTERVAL_MIN).await;
    drop(permit);
    let Some((name, _, action)) = command else {
        return error_response(name, &format!("Unknown command: {name}"));
    };
    let (head, body) = request.into_parts();
    let caller = Credentials::of_request(server, Entrance::AdminCommands, &head);
    if let Err(refusal) = authorize(server, &caller, action).await {
        return refusal_response(name, refusal);
    }
    let answer = match name {
        "snapshot" => snapshot::run(server, &caller, &head).await,
        "set_trace_mask" => Ok(set_trace_mask(server, name, &head.uri)),
        "restore" => commands.restore.run(server, caller, &head, body).await,
        "shed_connections" => shed::run(server, &caller, &head, body).await,
        _ => {
            let answer = run_command(server, name, action, &caller).await;
            Ok(answer.unwrap_or_else(|error| error_response(name, &error.to_string())))
        }
    };
    answer.unwrap_or_else(|refusal| refusal_response(name, refusal))
}

fn set_trace_mask(server: &ServerContext, name: &'static str, uri: &Uri) -> Response {
    let query = Query::<BTreeMap<String, String>>::try_from_uri(uri).ok();
    let Some(mask) = query.and_then(|query| query.get("traceMask")?.parse().ok()) else {
        return error_response(name, "expected an integer in the parameter traceMask");
    };
    server.trace_mask.store(mask, Relaxed);
    success_response(name, &json!({ "tracemask": mask }))
}

/// Applies the access policy. It waits for the core only if the result depends on the ACLs.
pub(super) async fn authorize(
    server: &ServerContext,
    caller: &Credentials,
    action: Action,
) -> Result<(), AdminError> {
    if caller.authorize(action).is_ok() {
        return Ok(());
    }
    let _permit = server.acl_checks.lock(caller.peer).await;
    let caller = caller.clone();
    let checked = server.query_core(move |core| caller.authorize_with_acls(core, action));
    Ok(checked.await.ok_or_else(AdminError::stopping)??)
}

async fn run_command(
    server: &Arc<ServerContext>,
    name: &'static str,
    action: Action,
    caller: &Credentials,
) -> Result<Response, AnswerError> {
    let shows_whole_ids = async {
        match action {
            Inspect(word) | ListPaths(word) => {
                authorize(server, caller, SeeSessionIds(word)).await.is_ok()
            }
            _ => false,
        }
    };
    Ok(match name {
        "environment" => success_response(name, &OrderedMap(environment::entries().into())),
        "get_trace_mask" => {
            let mask = server.trace_mask.load(Relaxed);
            success_response(name, &json!({ "tracemask": mask }))
        }
        "system_properties" => success_response(name, &system_properties(server)),
        "zabstate" => {
            let id = server.config.membership.as_ref().map(|member| member.id);
            let state = server
                .query_core(move |core| ZabStateResponse::of(core, id))
                .await;
            success_response(name, &state.ok_or(NotServing)?)
        }
        "monitor" => {
            let shows_names = authorize(server, caller, Inspect("mntr")).await.is_ok();
            let text = monitor::render_mntr(server, shows_names).await?;
            success_response(name, &parse_mntr(&text))
        }
        "connections" | "stats" => {
            let list = render_list(name, shows_whole_ids.await, Arc::clone(server));
            json_response(server.short_lists.run(caller.peer, list).await?)
        }
        "dump" | "watches" | "watches_by_path" => {
            let list = render_list(name, shows_whole_ids.await, Arc::clone(server));
            json_response(server.long_lists.run(caller.peer, list).await?)
        }
        _ => {
            query_if_serving(server, |_| ()).await?;
            run_short_command(server, name).await?
        }
    })
}

/// A command whose answer does not grow with what clients do.
async fn run_short_command(
    server: &ServerContext,
    name: &'static str,
) -> Result<Response, AnswerError> {
    Ok(match name {
        "ruok" => success_response(name, &()),
        "configuration" => success_response(name, &SettingsReport::of(server)),
        "dirs" => success_response(name, &server.disk_monitor.measure_dirs().await),
        "hash" => success_response(name, &query_if_serving(server, HashResponse::of).await?),
        "initial_configuration" => {
            let lines = server.config.explicit_settings.iter();
            let text = lines.map(|(key, value)| format!("{key}={value}\n"));
            let is_alone = server.config.membership.is_none();
            let text = is_alone.then(|| text.collect::<String>());
            success_response(name, &json!({ "initial_configuration": text }))
        }
        "is_read_only" => {
            let is_read_only = query_if_serving(server, Core::is_read_only).await?;
            success_response(name, &json!({ "read_only": is_read_only }))
        }
        "last_snapshot" => {
            let dir = version_dir(&server.config.data_dir);
            let monitor = &server.disk_monitor;
            match monitor.access_disk(move |_| LastSnapshot::read(&dir)).await {
                Some(newest) => success_response(name, &newest),
                None => error_response(name, "the disk of dataDir does not answer"),
            }
        }
        "leader" => match query_if_serving(server, LeaderResponse::of).await? {
            Some(leader) => success_response(name, &leader),
            None => error_response(name, "server is not initialized"),
        },
        "observers" => {
            let learners = query_if_serving(server, Core::learners).await?;
            let links = &server.stats.quorum.learner_links;
            success_response(name, &ObserversResponse::of(&learners, links))
        }
        "stat_reset" => {
            server.reset_stats(query_if_serving(server, Core::counters).await?);
            success_response(name, &())
        }
        "connection_stat_reset" => {
            server.reset_connection_stats();
            success_response(name, &())
        }
        "observer_connection_stat_reset" => {
            let learners = query_if_serving(server, Core::learners).await?;
            for observer in learners.iter().filter(|learner| learner.is_observer) {
                server.stats.quorum.learner_links.reset(observer.link);
            }
            success_response(name, &())
        }
        "server_stats" => {
            let state = CoreStats::query(server).await?;
            success_response(name, &ServerStatsResponse::of(server, &state).await)
        }
        "voting_view" => success_response(
            name,
            &query_if_serving(server, VotingViewResponse::of).await?,
        ),
        "watch_summary" => success_response(
            name,
            &query_if_serving(server, WatchSummaryResponse::of).await?,
        ),
        name => unreachable!("{name} is a command of the table"),
    })
}

/// A command that lists what clients have.
async fn render_list(
    name: &'static str,
    shows_whole_ids: bool,
    server: Arc<ServerContext>,
) -> Result<String, AnswerError> {
    let state = CoreStats::query(&server).await?;
    let mut list = ListWriter::new(&server);
    let show_id: ShowId = if shows_whole_ids {
        |id| id.0
    } else {
        |id| id.suffix().0
    };
    let written = match name {
        "dump" => {
            let dump = DumpResponse::of(SessionDump::query(&mut list).await?, show_id);
            json::write(&mut list, &success(name, dump))
        }
        "watches" => {
            let watches = list.collect_watches().await?;
            json::write(
                &mut list,
                &success(name, WatchesBySession::of(&watches, show_id)),
            )
        }
        "watches_by_path" => {
            let watches = list.collect_watches().await?;
            json::write(
                &mut list,
                &success(name, WatchesByPath::of(&watches, show_id)),
            )
        }
        "connections" => {
            let connections = ConnectionsResponse::of(&server, |handle| {
                ConnectionWithSession::of(handle, show_id)
            });
            json::write(&mut list, &success(name, connections))
        }
        _ => {
            let stats = ServerStatsResponse::of(&server, &state).await;
            let connections = ConnectionsResponse::of(&server, ConnectionReport::of);
            json::write(
                &mut list,
                &success(name, StatsResponse { stats, connections }),
            )
        }
    };
    written.or(Err(AnswerError::TooLarge))?;
    list.finish()
}

/// An answer with the last two fields that all have.
#[derive(Debug, Serialize)]
struct CommandResponse<'a, T> {
    #[serde(flatten)]
    fields: T,
    command: &'a str,
    error: Option<&'a str>,
}

const fn success<T>(command: &str, fields: T) -> CommandResponse<'_, T> {
    CommandResponse {
        fields,
        command,
        error: None,
    }
}

pub(super) fn success_response(command: &str, fields: &impl Serialize) -> Response {
    json_response(json::render(&success(command, fields)))
}

/// Apache's server has the status 200 for these, too.
fn error_response(command: &str, error: &str) -> Response {
    let answer = CommandResponse {
        fields: (),
        command,
        error: Some(error),
    };
    json_response(json::render(&answer))
}

fn refusal_response(command: &str, AdminError(status, text): AdminError) -> Response {
    (status, error_response(command, &text)).into_response()
}

fn json_response(body: String) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}
