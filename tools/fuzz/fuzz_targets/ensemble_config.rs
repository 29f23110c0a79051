//! Texts of an ensemble configuration. A parsed text must be the same after it is written and
//! parsed again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use zk_proto::quorum::EnsembleConfig;

fuzz_target!(|text: &str| {
    let Ok(config) = text.parse::<EnsembleConfig>() else {
        return;
    };
    let written = config.to_string();
    let again: EnsembleConfig = written.parse().unwrap();
    assert_eq!(again, config);
    assert_eq!(again.to_string(), written);
});
