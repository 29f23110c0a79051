//! Tests on a simulated disk that crashes, fails and corrupts files.
#![expect(
    clippy::disallowed_methods,
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "tests"
)]

/// Makes two tests of a function that checks one in `stride` of its cases: a sample with this
/// stride, and a long test with all cases.
macro_rules! campaign {
    (stride $stride:literal: $name:ident) => {
        mod $name {
            #[test]
            fn in_sampled_cases() {
                super::$name($stride);
            }

            #[test]
            #[ignore = "long: cargo xtask test sweeps"]
            fn in_all_cases() {
                super::$name(1);
            }
        }
    };
}

mod chaos;
mod common;
mod corruption;
mod crash;
mod directories;
mod epochs;
mod failure;
mod format_versions;
mod golden;
mod history;
mod install;
mod live_copies;
mod lost_files;
mod next_log;
mod purge;
mod quarantine;
mod repair;
mod repeated_txns;
mod replace;
mod replaced_copies;
mod restart;
mod restore;
mod round_trip;
mod space;
mod spare_files;
#[expect(unreachable_pub, reason = "the library of tools/fuzz exports it")]
mod test_state;
mod truncate;
mod worker;
