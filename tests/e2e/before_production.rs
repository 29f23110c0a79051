//! The steps of `docs/operators/before-production.md` lead to an ensemble in which `zk doctor`
//! finds nothing. The suite `package` tests the installation.

use serde_json::Value;
use zk_tests::ServerKind::Ours;
use zk_tests::{Ensemble, EnsembleSettings, GuidePage};

use crate::common::WAIT_MAX;

/// The results of these checks depend on the machine of the test.
const MACHINE_CHECKS: [&str; 3] = ["disk_space", "file_system", "syncs"];

/// The names in the last column of the checklist.
fn promised_checks() -> Vec<&'static str> {
    let page = include_str!("../../docs/operators/before-production.md");
    let rows = page.lines().filter(|line| line.starts_with('|'));
    let cells = rows.filter_map(|row| row.rsplit('|').nth(1));
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    names.collect()
}

#[test]
fn the_ensemble_of_the_page_passes_each_check_that_the_page_names() {
    // The members share one machine, so none may listen on all interfaces.
    let mut page =
        GuidePage::read("docs/operators/before-production.md").replace("0.0.0.0", "$host");
    // Unlike the shipped configuration, the settings of tests keep all files.
    let settings = EnsembleSettings::new(&[Ours; 3]).set("autopurge.purgeInterval", "1");
    let mut ensemble = Ensemble::new_secured(&settings);
    page.follow("2. Switch on the metrics", &mut ensemble);
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_serving(&[1, 2, 3], WAIT_MAX);
    page.follow("4. Take a backup", &mut ensemble);

    let doctor = page.commands("5. Check the ensemble").concat();
    let output = page.try_run(&format!("{} --json", doctor.trim()), &mut ensemble);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let is_of_machine =
        |finding: &Value| MACHINE_CHECKS.iter().any(|name| finding["check"] == *name);
    let findings = report["findings"].as_array().unwrap();
    assert!(findings.iter().all(is_of_machine), "{report:#}");

    let passed = report["passed"].as_array().unwrap();
    let found = findings.iter().map(|finding| &finding["check"]);
    let checks: Vec<_> = passed.iter().chain(found).collect();
    let promised = promised_checks();
    assert!(promised.len() > 15, "found only {promised:?}");
    for name in promised {
        assert!(checks.contains(&&Value::from(name)), "no check {name}");
    }
}
