//! Ensembles in a deterministic simulation.
//!
//! A *simulation* is one simulated ensemble with its clients. One seed decides everything in it:
//! the number of servers and their settings, the requests of clients, every delay and every fault.
//! The servers run the production core and storage code. Only the file system, the network and the
//! clocks are simulated. Time is virtual and there is one thread, so the same seed gives the same
//! run, event for event.
//!
//! The module `check` lists the rules that must hold, `plan` the settings that a seed draws,
//! `faults` the random faults, `mistakes` the operator's mistakes with files, and `incidents` the
//! losses of data with which simulations end.
//! `elections`, `failovers`, `slowness`, `stalls` and `targeted_faults` follow a script.
//!
//! A seed repeats its run only if no code draws time or random numbers from elsewhere. So every
//! `select!` that a simulation reaches in the recipes and the client is `biased`. Two tasks never
//! wait on the same `watch` channel at once, because tokio wakes them in random order.

mod apps;
mod check;
mod client;
mod context;
mod elections;
mod failovers;
mod faults;
mod file_corruption;
mod incidents;
mod injected;
mod mistakes;
mod net;
mod plan;
mod random;
mod schedule;
mod server;
mod simulation;
mod slowness;
mod stalls;
mod targeted_faults;
mod trace;

pub use apps::workloads::RecipeWorkload;
pub use check::{Coverage, CoveragePoint, Violation};
pub use elections::{ElectionTimes, measure_elections};
pub use failovers::check_failovers;
pub use faults::{FaultKind, FaultKinds};
pub use injected::InjectedBug;
pub use simulation::{SimulationOptions, SimulationReport, run};
pub use slowness::{check_busy_link, check_one_thin_link, check_slow_disks, check_slow_ensemble};
pub use stalls::check_stalls;
pub use targeted_faults::{TargetedCase, TargetedOutcome, run_targeted_faults};
pub use trace::TraceLevel;
