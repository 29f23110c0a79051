//! Any text in `zoo.cfg`, `SERVER_JVMFLAGS`, `JVMFLAGS`, `--set` and `myid`. The server must report
//! an error, or create a valid configuration. The same texts must always create the same
//! configuration.
#![no_main]

use std::path::Path;

use libfuzzer_sys::fuzz_target;
use zk_startup::Config;
use zk_startup::config::{ConfigError, ConfigSources, LoadedConfig};

/// Separates the texts in the input. They are the file, `SERVER_JVMFLAGS`, the overrides (one in
/// each line), `myid` and `JVMFLAGS`.
const INPUT_SEPARATOR: u8 = 0;

fuzz_target!(|input: &[u8]| {
    let mut texts = input.split(|&byte| byte == INPUT_SEPARATOR);
    let file = texts.next().unwrap_or_default();
    let mut text = || String::from_utf8_lossy(texts.next().unwrap_or_default()).into_owned();
    let (jvm_flags, overrides, my_id) = (text(), text(), text());
    let shared_jvm_flags = text();
    let overrides: Vec<String> = overrides.lines().map(str::to_owned).collect();
    let load = |overrides: &[String]| -> Result<LoadedConfig, ConfigError> {
        let path = Path::new("zoo.cfg");
        let sources = ConfigSources {
            path,
            text: file,
            jvm_flags: &[
                ("JAVA_TOOL_OPTIONS", &jvm_flags),
                ("JVMFLAGS", &shared_jvm_flags),
            ],
            overrides,
        };
        Config::parse(&sources, |_| Ok((!my_id.is_empty()).then(|| my_id.clone())))
    };
    let loaded = match load(&overrides) {
        Ok(loaded) => loaded,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            return;
        }
    };
    check_config(&loaded.config);
    assert_eq!(loaded.effective.warnings.len(), loaded.warnings.len());
    let again = load(&overrides).unwrap();
    assert_eq!(
        (&again.effective, &again.warnings),
        (&loaded.effective, &loaded.warnings)
    );
    assert_eq!(
        format!("{:?}", again.config),
        format!("{:?}", loaded.config)
    );
    for row in &loaded.effective.settings {
        assert!(!row.key.is_empty() && !row.origin.is_empty(), "{row:?}");
    }
});

fn check_config(config: &Config) {
    let min = config.core.session_timeout_min;
    let max = config.core.session_timeout_max;
    assert!(!config.core.tick.is_zero());
    assert!(min <= max && !max.is_zero());
    assert!(i32::try_from(max.as_millis()).is_ok());
    assert!(!config.data_dir.as_os_str().is_empty() && !config.data_log_dir.as_os_str().is_empty());
    assert!(config.core.limits.txn_bytes_max >= config.limits.frame_bytes_max.get());
}
