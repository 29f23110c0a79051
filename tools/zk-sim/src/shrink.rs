//! Finds a smaller simulation that also fails, because it is easier to understand.

use zk_sim::{FaultKinds, SimulationOptions, SimulationReport, run};

/// Removes one kind of fault after the other while the same check still fails.
pub(crate) fn minimize_fault_kinds(
    failed: &SimulationReport,
    mut options: SimulationOptions,
) -> FaultKinds {
    let check =
        |report: &SimulationReport| report.violation.as_ref().map(|violation| violation.check);
    loop {
        let smaller = options.faults.iter().find_map(|kind| {
            let faults = options.faults.without(kind);
            let report = run(failed.seed, SimulationOptions { faults, ..options });
            (check(&report) == check(failed)).then_some(faults)
        });
        match smaller {
            Some(faults) => options.faults = faults,
            None => return options.faults,
        }
    }
}
