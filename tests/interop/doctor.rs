//! `zk doctor` checks Apache's servers, and shows the checks that it cannot make.

use zk_tests::Ensemble;
use zk_tests::ServerKind::Apache;

use crate::common::{WAIT_MAX, connect, create_persistent};
use crate::e2e::doctor::{DoctorRun, three_members};

/// Member 1 refuses `conf`, so its membership needs a session.
#[test]
fn apaches_servers_are_found_through_one_member_and_compared() {
    let mut ensemble = Ensemble::new(&three_members(Apache));
    ensemble.configure(1, |settings| {
        settings.set("4lw.commands.whitelist", "mntr,hash")
    });
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let mut client = connect(ensemble.address(1));
    // The servers record a digest after every 128 transactions.
    for number in 0..128 {
        create_persistent(&mut client, &format!("/{number}"), None);
    }
    let diagnosis = DoctorRun::of(&[ensemble.address(1)]);
    diagnosis.assert_passed(&["leader", "membership", "digests", "member", "voters"]);
    diagnosis.assert_finds("skipped", "durability", "does not report forceSync");
    diagnosis.assert_finds(
        "skipped",
        "durability",
        "Add conf to 4lw.commands.whitelist",
    );
    diagnosis.assert_finds("skipped", "disk_space", "does not report");
}
