//! The way back to Apache's server stays open after this server has quarantined data.

use zk_tests::{Ensemble, EnsembleSettings, ServerKind};

use crate::common::WAIT_MAX;
use crate::e2e::quarantine::{has_znode, lose_write_of_member_3};

#[test]
fn apaches_server_starts_on_a_directory_with_a_quarantined_copy() {
    let mut ensemble = Ensemble::start(&EnsembleSettings::new(&[ServerKind::Ours; 3]));
    lose_write_of_member_3(&mut ensemble);
    ensemble.stop(3);
    ensemble.set_server_kind(3, ServerKind::Apache);
    ensemble.spawn(3);
    ensemble.wait_until_all_serve(WAIT_MAX);
    assert!(has_znode(&ensemble, 3, "/later") && !has_znode(&ensemble, 3, "/app"));
}
