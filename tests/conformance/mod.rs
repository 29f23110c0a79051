//! The conformance suite: every rule is checked against every recipe.
//!
//! ```text
//!  descriptions ─► families ─► Recipe { start, work, check_guarantee, stop }
//!                                 ▲
//!  rules, situations ─► TestRun ──┘──► subject, peer ─► Network (faults) ─► a real server
//! ```
//!
//! A description knows no rule, and a rule knows no recipe. Each run has its own znodes, clients
//! and virtual clock. The clock stands still while the server works, so no result depends on the
//! speed of the machine.

mod descriptions;
mod ensemble_clock;
mod families;
mod full_quota;
mod large_directory;
mod load;
mod network;
mod outages;
mod queue_fleet;
mod reads;
mod recipe;
mod rights;
mod rules;
mod run;
mod servers;
mod situations;
mod surroundings;
mod users;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use anyhow::{Result, anyhow};
use zk_proto::CreateMode;
use zk_recipes::simulation::{with_acl_poll_interval, with_random_seed, with_time_of_day};
use zk_testkit::raw::{RawClient, create};

use descriptions::RECIPES;
use run::TableCell;

/// The server must grant this timeout, and must delete no container within this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3600);
/// Frequent polls of the recipes would hide lost events.
const ACL_POLL_INTERVAL: Duration = Duration::from_secs(30_000);

type Rule = fn(&mut TableCell) -> Result<Verdict>;

/// The columns of the table.
const RULES: &[(&str, Rule)] = &[
    ("lost", situations::lose_each_reply),
    ("late", situations::delay_each_reply),
    ("hang", situations::hang_server_at_each_request),
    ("drop", situations::drop_future_at_each_await),
    ("expire", situations::expire_session_at_each_request),
    ("runtime", situations::end_runtime),
    (
        "thread",
        surroundings::a_recipe_outlives_the_runtime_of_its_caller,
    ),
    ("start", outages::a_recipe_starts_without_a_server),
    ("stale", outages::reads_work_on_a_read_only_server),
    ("tenant", situations::run_as_tenant),
    ("rights", rights::a_recipe_needs_few_rights),
    ("marker", rights::lose_each_reply_with_few_rights),
    ("chroot", situations::run_in_chroot),
    ("path", situations::pass_hostile_paths),
    ("name", situations::pass_hostile_names),
    ("time", situations::pass_hostile_durations),
    ("loss", rules::a_loss_wakes_every_waiter),
    ("task", rules::a_failing_task_warns_and_recovers),
    ("keep", rules::data_outlives_containers),
    ("exit", rules::the_last_handle_closes_the_session),
    ("try", rules::a_try_never_waits),
    ("leave", rules::leaving_ends_with_the_session),
    ("acl", rules::the_acl_protects_every_znode),
    ("source", surroundings::derived_znodes_follow_the_path),
    ("users", users::each_user_has_its_rights),
    ("burst", surroundings::abandoned_calls_share_their_search),
    ("foreign", rules::foreign_data_stays),
    ("pause", rules::failed_work_returns_after_a_pause),
    ("stall", large_directory::many_entries_block_no_thread),
    ("move", rules::failing_work_is_offered_to_others),
    ("quota", full_quota::freeing_space_needs_no_space),
    ("growth", rules::znodes_and_costs_are_limited),
    ("starve", load::no_call_starves),
    ("flat", load::the_cost_of_a_call_is_flat),
    ("spread", queue_fleet::jobs_spread_over_the_hosts),
    ("broken", queue_fleet::a_broken_host_kills_no_job),
    ("retry", queue_fleet::the_backoff_holds_for_all_hosts),
    ("dead", queue_fleet::dead_hosts_delay_no_job),
    ("watch", rules::recipes_share_a_session),
];

/// The result of a rule that a recipe has not broken.
enum Verdict {
    Passed,
    /// The rule does not apply to the recipe, for this reason.
    Empty(&'static str),
}

/// The verdict and the number of runs, by row and column.
type Table = BTreeMap<(usize, usize), (Result<Verdict>, usize)>;

/// Prints the table, and panics if a recipe breaks a rule. The variable `ZK_CONFORMANCE` selects
/// the cells whose `recipe/rule` contains its text, and prints the requests of failed runs.
fn check_all_recipes(server: SocketAddr, has_extensions: bool) {
    run::record_panics();
    // The runs share this directory. The first run would otherwise send more requests.
    let markers = create("/.zk-markers", None, CreateMode::Persistent);
    let mut client = RawClient::connect(server, SESSION_TIMEOUT).unwrap();
    client.call_ok(markers).unwrap();

    let filter = std::env::var("ZK_CONFORMANCE").unwrap_or_default();
    let mut cells = Vec::new();
    for (row, (recipe, describe)) in RECIPES.iter().enumerate() {
        for (column, (rule, check)) in RULES.iter().enumerate() {
            let name = format!("{recipe}/{rule}");
            if name.contains(&filter) {
                let cell =
                    TableCell::new(server, has_extensions, &name, *describe, !filter.is_empty());
                cells.push(((row, column), name, cell, check));
            }
        }
    }
    assert!(!cells.is_empty(), "no cell matches {filter:?}");
    let (cells, table) = (Mutex::new(cells), Mutex::new(Table::new()));
    let next_cell = || cells.lock().unwrap().pop();
    let fill_cells = || {
        while let Some((place, name, mut cell, check)) = next_cell() {
            let seed = cell.seed();
            let check = || catch_unwind(AssertUnwindSafe(|| check(&mut cell)));
            let check = || with_acl_poll_interval(ACL_POLL_INTERVAL, check);
            let verdict = with_time_of_day(SystemTime::now(), || with_random_seed(seed, check));
            let has_panicked = run::take_panic();
            let verdict = verdict.ok().filter(|_| !has_panicked);
            let verdict = verdict.unwrap_or_else(|| Err(anyhow!("a panic")));
            let verdict = verdict.map_err(|error| error.context(name));
            table.lock().unwrap().insert(place, (verdict, cell.runs));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(fill_cells);
        }
    });

    let table = table.into_inner().unwrap();
    print_table(&table);
    let failures = table.into_values().filter_map(|(verdict, _)| verdict.err());
    let failures = Vec::from_iter(failures.map(|error| format!("{error:#}")));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn print_table(table: &Table) {
    let mut reasons = BTreeMap::new();
    let mut text = format!("{:26}", "Passed runs");
    text.extend(RULES.iter().map(|(rule, _)| format!(" {rule}")));
    for (row, (recipe, _)) in RECIPES.iter().enumerate() {
        text += &format!("\n{recipe:26}");
        for (column, (rule, _)) in RULES.iter().enumerate() {
            let cell = match table.get(&(row, column)) {
                None => String::new(),
                Some((Err(_), _)) => "!!!".to_owned(),
                Some((Ok(Verdict::Passed), runs)) => runs.to_string(),
                Some((Ok(Verdict::Empty(reason)), _)) => {
                    let next_letter = ('a'..).nth(reasons.len()).unwrap();
                    format!("({})", reasons.entry(*reason).or_insert(next_letter))
                }
            };
            text += &format!(" {cell:>0$}", rule.len());
        }
    }
    println!("{text}\n");
    for (letter, reason) in BTreeMap::from_iter(reasons.values().zip(reasons.keys())) {
        println!("({letter}) {reason}");
    }
}

/// A thread waits for each reply, so the suite uses more threads than cores.
const THREADS: usize = 8;
