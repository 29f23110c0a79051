//! The same inputs give the same effects.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::model::{RandomScenario, random_scenario};
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn the_same_inputs_give_the_same_effects(scene in random_scenario()) {
        let run = |scene: &RandomScenario| -> Vec<String> {
            let mut play = scene.start();
            while play.play_next() {}
            let log = play.harness.log.iter().map(|txn| format!("{txn:?}"));
            log.chain(play.effects.iter().map(|effect| format!("{effect:?}"))).collect()
        };
        prop_assert_eq!(run(&scene), run(&scene));
    }
}
