// `pages` is a symbolic link to `docs/applications`. Markdown uses the first definition of a link,
// so `links.txt` replaces the file names that the pages define (ADR 37).
#![doc = include_str!("links.txt")]
#![doc = include_str!("pages/README.md")]
//!
//! ## In the repository
//!
//! The guide also refers to these files of the project's repository:
//!
//! | Subject | Path |
//! |---|---|
//! | the example `web_service` | `examples/web_service` |
//! | the example `distributed_lock` | `examples/distributed_lock` |
//! | the example `failover` | `examples/master_election/failover` |
//! | TLS and SASL for operators | `docs/operators/tls-and-sasl.md` |
//! | alerts for the servers | `docs/operators/alerts.md` |
//! | benchmarks | `docs/benchmarks.md` |
//! | kazoo's recipes with Curator's names | `tests/scripts/kazoo_agent.py` |

macro_rules! page {
    ($module:ident, $file:literal) => {
        #[doc = include_str!("links.txt")]
        #[doc = include_str!(concat!("pages/", $file))]
        pub mod $module {}
    };
}

page!(acl_rules, "acl-rules.md");
page!(acls, "acls.md");
page!(barriers, "barriers.md");
page!(caches, "caches.md");
page!(coming_from_curator, "coming-from-curator.md");
page!(configuration, "configuration.md");
page!(discovery, "discovery.md");
page!(elections, "elections.md");
page!(extensions, "extensions.md");
page!(failover, "failover.md");
page!(groups, "groups.md");
page!(guards, "guards.md");
page!(handlers, "handlers.md");
page!(how_it_works, "how-it-works.md");
page!(jobs, "jobs.md");
page!(locks, "locks.md");
page!(monitoring, "monitoring.md");
page!(publishing_configuration, "publishing-configuration.md");
page!(queues, "queues.md");
page!(scheduled_jobs, "scheduled-jobs.md");
page!(services, "services.md");
page!(tasks, "tasks.md");
page!(testing, "testing.md");
page!(tls_and_sasl, "tls-and-sasl.md");
page!(tutorial, "tutorial.md");
page!(troubleshooting, "troubleshooting.md");
page!(values, "values.md");
page!(what_happens_when, "what-happens-when.md");
