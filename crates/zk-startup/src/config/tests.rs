//! Tests that create a configuration from texts and check its fields.

mod every_key;
mod precedence;
mod protection;
mod refusals;
mod servers;
mod warnings;

use super::key::{ConfigKey, KeyHandling, KeySource};
use super::table;
use super::*;
use std::io;
use std::num::{NonZeroU32, NonZeroU64};
use std::path::Path;
use std::time::Duration;

/// The texts of a configuration.
struct TestSources<'a> {
    file: &'a str,
    jvm_flags: &'a str,
    shared_jvm_flags: &'a str,
    overrides: &'a [&'a str],
    my_id: Option<&'a str>,
    /// The content of every file except `myid`.
    dynamic_file: Option<&'a str>,
}

const EMPTY_SOURCES: TestSources<'_> = TestSources {
    file: "",
    jvm_flags: "",
    shared_jvm_flags: "",
    overrides: &[],
    my_id: None,
    dynamic_file: None,
};

/// The shortest valid file.
const MINIMAL_CONFIG: &str = "dataDir=/data\nclientPort=2181\n";

impl<'a> TestSources<'a> {
    fn new(file: &'a str) -> Self {
        Self {
            file,
            ..EMPTY_SOURCES
        }
    }

    fn jvm_flags(self, jvm_flags: &'a str) -> Self {
        Self { jvm_flags, ..self }
    }

    fn overrides(self, overrides: &'a [&'a str]) -> Self {
        Self { overrides, ..self }
    }

    fn my_id(self, my_id: Option<&'a str>) -> Self {
        Self { my_id, ..self }
    }

    fn load_error(&self) -> String {
        self.load().unwrap_err().to_string()
    }

    fn load(&self) -> Result<LoadedConfig, ConfigError> {
        let overrides: Vec<_> = self.overrides.iter().map(ToString::to_string).collect();
        let sources = ConfigSources {
            path: Path::new("zoo.cfg"),
            text: self.file.as_bytes(),
            jvm_flags: &[
                ("SERVER_JVMFLAGS", self.jvm_flags),
                ("JVMFLAGS", self.shared_jvm_flags),
            ],
            overrides: &overrides,
        };
        Config::parse(&sources, |path| {
            let is_my_id = path.file_name().unwrap() == "myid";
            let content = if is_my_id {
                self.my_id
            } else {
                self.dynamic_file
            };
            Ok(content.map(str::to_owned))
        })
    }
}

/// Loads the shortest valid file with additional lines. The first of them is line 3.
fn load(lines: &str) -> Result<LoadedConfig, ConfigError> {
    TestSources::new(&format!("{MINIMAL_CONFIG}{lines}\n")).load()
}

fn config(lines: &str) -> Config {
    load(lines).unwrap().config
}

fn load_error(lines: &str) -> String {
    load(lines).unwrap_err().to_string()
}

fn warnings(lines: &str) -> Vec<String> {
    load(lines).unwrap().warnings
}

#[track_caller]
fn assert_effective(loaded: &LoadedConfig, key: &str, value: &str, origin: &str) {
    let effective = effective_value_and_origin(loaded, key);
    assert_eq!(effective, (Some(value.into()), origin.into()));
}

fn effective_value_and_origin(loaded: &LoadedConfig, key: &str) -> (Option<String>, String) {
    let row = loaded.effective.settings.iter().find(|row| row.key == key);
    let row = row.unwrap_or_else(|| panic!("no {key} in\n{}", loaded.effective));
    (row.value.clone(), row.origin.clone())
}

#[test]
fn the_sample_configuration_is_read_as_apache_reads_it() {
    let file = "\
# The number of milliseconds of each tick
tickTime=2000
initLimit=10
syncLimit=5
# an example: do not keep data under /tmp
dataDir=/tmp/zookeeper
clientPort=2181
#maxClientCnxns=60
#autopurge.snapRetainCount=3
#autopurge.purgeInterval=1
";
    let loaded = TestSources::new(file).load().unwrap();
    let config = &loaded.config;
    assert_eq!(config.data_dir, Path::new("/tmp/zookeeper"));
    assert_eq!(config.data_log_dir, Path::new("/tmp/zookeeper"));
    assert_eq!(config.client_port.port, 2181);
    assert_eq!(config.client_port.address, ListenAddress::Any);
    assert_eq!(config.core.tick, Duration::from_secs(2));
    assert_eq!(config.core.session_timeout_min, Duration::from_secs(4));
    assert_eq!(config.core.session_timeout_max, Duration::from_secs(40));
    let expected = "these settings have an effect only in an ensemble: initLimit, syncLimit";
    assert_eq!(loaded.warnings, [expected]);
    assert_effective(&loaded, "tickTime", "2000", "zoo.cfg:2");
}

#[test]
fn defaults_match_the_code_of_apache_and_not_its_sample_file() {
    let config = config("");
    assert_eq!(config.core.tick, Duration::from_secs(3));
    assert_eq!(config.core.session_timeout_max, Duration::from_secs(60));
    assert_eq!(config.client_port.backlog, None);
    assert!(config.client_port.four_letter_words.allows("srvr"));
    assert!(!config.client_port.four_letter_words.allows("ruok"));
    assert_eq!(config.limits.frame_bytes_max.get(), 0xfffff);
    assert_eq!(config.core.limits.txn_bytes_max, 2 * 0xfffff);
    assert_eq!(config.limits.handshake_deadline, Duration::from_secs(10));
    let per_address = config.limits.connections_per_address_max;
    assert_eq!(per_address, NonZeroU32::new(60));
    assert_eq!(config.limits.connections_max, NonZeroU32::new(65_536));
    assert_eq!(config.limits.outstanding_requests_max.get(), 1000);
    assert!(config.storage.force_sync && config.storage.creates_directories);
    let threshold = config.storage.fsync_warning_threshold;
    assert_eq!(threshold, Duration::from_secs(1));
    assert_eq!(config.storage.pre_alloc_bytes, Some(64 << 20));
    assert_eq!(config.storage.log_file_bytes_max, None);
    assert_eq!(config.core.snapshot_txns, 100_000);
    assert_eq!(config.core.snapshot_log_bytes_max, Some(4 << 30));
    assert_eq!(config.storage.commit_log_count, 500);
    assert!(config.core.close_session_paths && config.core.digest);
    assert!(config.storage.snapshot_has_last_zxid && !config.storage.trusts_empty_snapshot);
    assert!(config.storage.is_purge_enabled && config.storage.purge_interval.is_none());
    assert_eq!(config.storage.retained_snapshots.get(), 3);
    assert!(!config.core.extended_types && !config.core.enforce_quota);
    assert_eq!(config.core.reaper.check_interval, None);
    assert_eq!(config.core.reaper.per_minute_max, None);
    assert_eq!(config.core.reaper.never_used_max, None);
    assert!(config.core.auth.digest_enabled && !config.core.skip_acl);
    assert_eq!(config.core.auth.digest_algorithm, DigestAlgorithm::Sha1);
    assert_eq!(config.core.auth.super_digest, None);
    assert!(config.core.auth.enforced_schemes.is_empty());
    assert!(load("").unwrap().warnings.is_empty());
}

#[test]
fn each_value_is_in_its_field() {
    let config = config(
        "dataLogDir=/log\nminSessionTimeout=5000\nmaxSessionTimeout=90000\nmaxClientCnxns=0\n\
         maxCnxns=0\nclientPortAddress=127.0.0.1\nclientPortListenBacklog=50\nsnapCount=1000\n\
         preAllocSize=1024\ntxnLogSizeLimitInKb=2048\nsnapSizeLimitInKb=-1\nskipACL=yes\n\
         forceSync=no\n4lw.commands.whitelist=stat, ruok\nautopurge.purgeInterval=0\n\
         DigestAuthenticationProvider.superDigest=super:hash\n\
         DigestAuthenticationProvider.digestAlg=SHA-256\nextendedTypesEnabled=true\n\
         enforce.auth.enabled=true\nenforce.auth.schemes=ip, digest\n\
         fsync.warningthresholdms=20\nlimits.sessions=0\nlimits.treeBytes=7000000",
    );
    assert_eq!(config.data_log_dir, Path::new("/log"));
    assert_eq!(config.core.session_timeout_min.as_millis(), 5000);
    assert_eq!(config.core.session_timeout_max.as_millis(), 90_000);
    assert_eq!(config.limits.connections_per_address_max, None);
    assert_eq!(config.limits.connections_max, None);
    assert_eq!(config.core.limits.sessions_max, usize::MAX);
    assert_eq!(config.core.memory.tree_bytes_max(), 7_000_000);
    let host = ListenAddress::Host("127.0.0.1".into());
    assert_eq!(config.client_port.address, host);
    assert_eq!(config.client_port.backlog, NonZeroU32::new(50));
    assert_eq!(config.core.snapshot_txns, 1000);
    assert_eq!(config.storage.pre_alloc_bytes, Some(1 << 20));
    assert_eq!(config.storage.log_file_bytes_max, NonZeroU64::new(2 << 20));
    assert_eq!(config.core.snapshot_log_bytes_max, None);
    assert_eq!(config.storage.fsync_warning_threshold.as_millis(), 20);
    assert!(!config.storage.is_purge_enabled);
    assert!(config.core.skip_acl && !config.storage.force_sync);
    assert!(config.client_port.four_letter_words.allows("ruok"));
    assert_eq!(
        config.core.auth.super_digest.unwrap().as_str(),
        "super:hash"
    );
    assert_eq!(config.core.auth.digest_algorithm, DigestAlgorithm::Sha256);
    assert_eq!(config.core.auth.enforced_schemes, ["ip", "digest"]);
    assert!(config.core.extended_types);
}

#[test]
fn the_record_limit_exceeds_the_frame_limit_and_fits_an_i32() {
    for (line, frame_bytes, record_bytes) in [
        ("jute.maxbuffer=100", 100, 1124),
        ("jute.maxbuffer.extrasize=-5", 0xfffff, 0xfffff + 1024),
        ("jute.maxbuffer.extrasize=2048", 0xfffff, 0xfffff + 2048),
        ("jute.maxbuffer=0x7fffffff", 0x7fff_ffff, 0x7fff_ffff),
    ] {
        let config = config(line);
        assert_eq!(config.limits.frame_bytes_max.get(), frame_bytes, "{line}");
        assert_eq!(config.core.limits.txn_bytes_max, record_bytes, "{line}");
    }
}

#[test]
fn read_only_mode_allows_isro() {
    let config = config("readonlymode.enabled=true\n4lw.commands.whitelist=stat");
    assert!(config.read_only_mode_enabled);
    assert!(config.client_port.four_letter_words.allows("isro"));
}

#[test]
fn a_jvm_bound_to_ipv4_listens_on_ipv4() {
    let flags = TestSources::new(MINIMAL_CONFIG).jvm_flags("-Djava.net.preferIPv4Stack=true");
    let loaded = flags.load().unwrap();
    assert_eq!(loaded.config.client_port.address, ListenAddress::AnyIpv4);
    assert_eq!(loaded.warnings, [""; 0]);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the file is what is tested")]
fn load_reads_the_file_and_myid() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("zoo.cfg");
    let load_file = || Config::load(&path, &[], &[]);
    let error = load_file().unwrap_err();
    assert!(matches!(error, ConfigError::Read { .. }), "{error}");
    let text = format!("dataDir={}\nclientPort=2181", directory.path().display());
    std::fs::write(&path, text).unwrap();
    assert_eq!(load_file().unwrap().config.my_id, None);
    std::fs::write(directory.path().join("myid"), "3\n").unwrap();
    assert_eq!(load_file().unwrap().config.my_id, Some(ServerId(3)));
}

#[test]
fn a_development_server_is_reachable_from_this_machine_only() {
    let config = Config::dev(Path::new("./zk-data"), 2181);
    assert_eq!(config.data_dir, Path::new("./zk-data"));
    assert_eq!(config.data_log_dir, Path::new("./zk-data"));
    assert_eq!(config.client_port.address, ListenAddress::Loopback);
    assert_eq!(config.client_port.port, 2181);
    assert_eq!(config.core.tick.as_millis(), 2000);
    assert!(config.client_port.four_letter_words.allows("mntr"));
    assert!(config.storage.is_purge_enabled && config.storage.force_sync);
}

#[test]
fn the_effective_configuration_hides_secrets_and_is_valid_json() {
    let loaded = load(
        "DigestAuthenticationProvider.superDigest=super:SECRET\nssl.keyStore.password=SECRET\n\
         metricsProvider.ssl.keyStore.password=SECRET\njavax.net.ssl.keyStorePassword=SECRET",
    )
    .unwrap();
    let text = loaded.effective.to_string();
    let json = serde_json::to_string(&loaded.effective).unwrap();
    for output in [&text, &json, &format!("{:?}", loaded.config)] {
        assert!(!output.contains("SECRET"), "{output}");
    }
    assert_eq!(text.matches("(hidden)").count(), 4, "{text}");
    let lines: Vec<_> = text
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .collect();
    assert_eq!(lines[0][0], "warning:");
    assert!(lines.contains(&vec!["dataDir", "/data", "zoo.cfg:1"]));
    assert!(lines.contains(&vec!["minSessionTimeout", "6000", "default"]));
    assert!(lines.contains(&vec!["clientPortAddress", "any", "default"]));
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    let first = &json["settings"][0];
    assert_eq!(first["key"], "dataDir");
    assert_eq!(first["origin"], "zoo.cfg:1");
    let warning = "zoo.cfg:6: javax.net.ssl.keyStorePassword has no effect: this server does not \
                   run in a JVM";
    assert_eq!(json["warnings"][1], warning);
    let unusable_digest = json["warnings"][0].as_str().unwrap();
    assert!(unusable_digest.starts_with("zoo.cfg:3: no login can match"));
}
