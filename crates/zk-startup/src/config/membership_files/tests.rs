//! Tests of the files after each change of the membership, and of the membership that a restart
//! reads from them.

#![expect(clippy::disallowed_methods, reason = "the files are looked at")]

mod read_only;

use super::super::{Config, ConfigSources, LoadedConfig};
use super::*;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use zk_storage::RealFileSystem;

const STATIC_CONFIG: &str = "\
    # the first\ntickTime=2000\nserver.1=a:2888:3888\nserver.2=b:2888:3888\n\
    clientPort=2181\npeerType=participant\nserver.3=c:2888:3888\n\
                      clientPortListenBacklog=7\ninitLimit=10\nsyncLimit=5\n\
                      reconfigEnabled=true\n";

/// The directory of a server. It contains `zoo.cfg`.
struct ConfigDir(tempfile::TempDir);

impl ConfigDir {
    fn new(text: &str) -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        let data = home.0.path().display();
        std::fs::write(home.path(""), format!("dataDir={data}\n{text}")).unwrap();
        std::fs::write(home.0.path().join("myid"), "2").unwrap();
        home
    }

    fn path(&self, suffix: &str) -> PathBuf {
        let directory = std::fs::canonicalize(self.0.path()).unwrap();
        directory.join(format!("zoo.cfg{suffix}"))
    }

    fn read_text(&self, suffix: &str) -> Option<String> {
        std::fs::read_to_string(self.path(suffix)).ok()
    }

    /// These files have no version of their own, so a change must raise the version of `flushed`.
    fn assert_golden(&self, suffix: &str) {
        let formats = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/formats");
        let golden = std::fs::read_to_string(format!("{formats}/flushed-3/zoo.cfg{suffix}"));
        assert_eq!(self.read_text(suffix).unwrap(), golden.unwrap());
    }

    fn load(&self) -> LoadedConfig {
        Config::load(&self.path(""), &[], &[]).unwrap()
    }

    fn membership(&self) -> Membership {
        self.load().config.membership.unwrap()
    }

    fn membership_files(&self) -> MembershipFiles {
        self.open_on(Arc::new(RealFileSystem))
    }

    fn open_on(&self, disk: Arc<dyn FileSystem>) -> MembershipFiles {
        MembershipFiles::open(disk, &self.path(""), self.0.path(), &self.membership()).unwrap()
    }
}

fn parse_members(lines: &str, version: i64) -> EnsembleConfig {
    let config: EnsembleConfig = lines.parse().unwrap();
    config.with_version(Zxid(version))
}

/// The members in [`STATIC_CONFIG`], with a version.
fn three_servers(version: i64) -> EnsembleConfig {
    parse_members(
        "server.1=a:2888:3888\nserver.2=b:2888:3888\nserver.3=c:2888:3888",
        version,
    )
}

const FOUR_SERVERS: &str = "\
    server.10=d:2888:3888:observer;2181\nserver.2=b:2888:3888:participant;2182\n\
    server.1=a:2888:3888:participant\nserver.3=c:2888:3888:participant";

#[test]
fn the_first_active_membership_moves_out_of_the_configuration_file() {
    let home = ConfigDir::new(STATIC_CONFIG);
    let before = home.read_text("").unwrap();
    let mut files = home.membership_files();
    assert_eq!(home.read_text(".bak").as_deref(), Some(before.as_str()));
    files
        .save(&three_servers(0), Some(&three_servers(0x1_0000_0000)))
        .unwrap();
    assert_eq!(home.read_text("").unwrap(), before);
    let next = "server.1=a:2888:3888:participant\nserver.2=b:2888:3888:participant\n\
                server.3=c:2888:3888:participant\nversion=100000000";
    assert_eq!(home.read_text(".dynamic.next").as_deref(), Some(next));

    files.save(&three_servers(0x1_0000_0000), None).unwrap();
    assert_eq!(home.read_text(".dynamic.next"), None);
    let active = next.strip_suffix("\nversion=100000000");
    assert_eq!(home.read_text(".dynamic.100000000").as_deref(), active);
    let after = home.read_text("").unwrap();
    let pointer = home.path(".dynamic.100000000");
    let rest = "# the first\ntickTime=2000\nclientPort=2181\nclientPortListenBacklog=7\n\
                initLimit=10\nsyncLimit=5\nreconfigEnabled=true\n";
    let expected = format!("{rest}dynamicConfigFile={}\n", pointer.display());
    assert!(after.ends_with(&expected), "{after}");

    let membership = home.membership();
    assert_eq!(membership.ensemble, three_servers(0x1_0000_0000));
    assert_eq!(membership.proposed, None);
    // The backup still contains the original file, because the rewritten file has no members.
    home.membership_files();
    assert_eq!(home.read_text(".bak"), Some(before));
}

#[test]
fn the_own_line_matches_its_golden_file() {
    let home = ConfigDir::new(STATIC_CONFIG);
    let without_own = parse_members("server.1=a:1:2\nserver.3=c:1:2", 0x1_0000_0006);
    home.membership_files().save(&without_own, None).unwrap();
    home.assert_golden(".own");
}

#[test]
fn a_reconfig_also_moves_the_client_port_to_the_dynamic_file() {
    let home = ConfigDir::new(STATIC_CONFIG);
    let mut files = home.membership_files();
    files.save(&three_servers(0x1_0000_0000), None).unwrap();
    let four = parse_members(FOUR_SERVERS, 0x1_0000_0005);
    files
        .save(&three_servers(0x1_0000_0000), Some(&four))
        .unwrap();
    let membership = home.membership();
    assert_eq!(membership.ensemble, three_servers(0x1_0000_0000));
    assert_eq!(membership.proposed, Some(four.clone()));

    let mut files = home.membership_files();
    files.save(&four, None).unwrap();
    let loaded = home.load().config;
    let membership = loaded.membership.unwrap();
    assert_eq!((membership.ensemble, membership.proposed), (four, None));
    assert_eq!(loaded.client_port.port, 2182);
    let text = home.read_text("").unwrap();
    assert!(!text.contains("clientPort="), "{text}");
    assert_eq!(text.matches(DYNAMIC_FILE_KEY).count(), 1, "{text}");
    let sorted = home.read_text(".dynamic.100000005").unwrap();
    let sorted: Vec<_> = sorted.lines().map(str::to_owned).collect();
    assert!(sorted.is_sorted(), "{sorted:?}");
}

/// The configuration file can contain passwords.
#[test]
fn each_written_file_has_the_mode_of_the_configuration_file() {
    let home = ConfigDir::new(STATIC_CONFIG);
    std::fs::set_permissions(home.path(""), Permissions::from_mode(0o640)).unwrap();
    let mut files = home.membership_files();
    files.save(&three_servers(5), None).unwrap();
    for suffix in ["", ".bak", ".dynamic.5"] {
        let permissions = std::fs::metadata(home.path(suffix)).unwrap().permissions();
        assert_eq!(permissions.mode() & 0o777, 0o640, "zoo.cfg{suffix}");
    }
}

/// A running server computes its ports from the settings of its start.
#[test]
fn after_any_reconfigs_a_start_opens_the_ports_of_the_running_server() {
    let client_parts = [";2181", ";b:2182", ""];
    let pairs = client_parts.map(|first| client_parts.map(|second| [first, second]));
    for settings in [
        "clientPort=2181\nclientPortAddress=::1",
        "clientPort=2181\nsecureClientPort=2281",
        "secureClientPort=2281\nsecureClientPortAddress=::1",
    ] {
        for changes in pairs.as_flattened() {
            let home = ConfigDir::new(&STATIC_CONFIG.replace("clientPort=2181", settings));
            let mut files = home.membership_files();
            let mut running = home.load().config.client_port.port_settings;
            let mut old = home.membership().own_server().clone();
            for (version, part) in (1..).zip(changes) {
                let lines = format!("server.1=a:2888:3888\nserver.2=b:2888:3888{part}");
                files.save(&parse_members(&lines, version), None).unwrap();
                let restarted = home.load().config;
                let new = restarted.membership.unwrap().own_server().clone();
                running.remove_replaced([&old, &new]);
                let [expected, _] = restarted.client_port.endpoints();
                let endpoint = running.plain_endpoint(Some(&new));
                assert_eq!(endpoint, expected, "{changes:?} after {settings}");
                old = new;
            }
        }
    }
}

/// A server that has acknowledged the proposal must still require the quorums of both memberships.
#[test]
fn a_proposal_survives_a_crash_before_the_first_dynamic_file_exists() {
    let home = ConfigDir::new(STATIC_CONFIG);
    let four = parse_members(FOUR_SERVERS, 0x1_0000_0005);
    home.membership_files()
        .save(&three_servers(0), Some(&four))
        .unwrap();
    home.membership_files();
    let membership = home.membership();
    assert_eq!(membership.ensemble, three_servers(0));
    assert_eq!(membership.proposed, Some(four));
}

#[test]
fn the_file_of_a_withdrawn_proposal_is_removed() {
    let home = ConfigDir::new(STATIC_CONFIG);
    let mut files = home.membership_files();
    files
        .save(
            &three_servers(0x1_0000_0000),
            Some(&parse_members(FOUR_SERVERS, 0x1_0000_0005)),
        )
        .unwrap();
    files.save(&three_servers(0x1_0000_0000), None).unwrap();
    assert_eq!(home.read_text(".dynamic.next"), None);
    assert_eq!(home.membership().proposed, None);
}

#[test]
fn an_active_membership_is_no_longer_proposed() {
    let home = ConfigDir::new(STATIC_CONFIG);
    home.membership_files()
        .save(&three_servers(0x1_0000_0000), None)
        .unwrap();
    std::fs::write(
        home.path(".dynamic.next"),
        format_membership(&three_servers(0x1_0000_0000), true),
    )
    .unwrap();
    assert_eq!(home.membership().proposed, None);
    home.membership_files();
    assert_eq!(home.read_text(".dynamic.next"), None);
    std::fs::write(home.path(".dynamic.next"), "server.1=nonsense").unwrap();
    let refused = Config::load(&home.path(""), &[], &[])
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("zoo.cfg.dynamic.next: server.1: "),
        "{refused}"
    );
}

#[test]
fn a_server_keeps_its_last_line_while_it_is_not_a_member() {
    let home = ConfigDir::new(STATIC_CONFIG);
    let mut files = home.membership_files();
    files.save(&parse_members(FOUR_SERVERS, 5), None).unwrap();
    let others = parse_members("server.1=a:2888:3888\nserver.3=c:2888:3888", 6);
    files.save(&others, None).unwrap();
    assert_eq!(home.membership().ensemble, others);
    assert_eq!(home.load().config.client_port.port, 2182);

    std::fs::write(home.0.path().join("myid"), "7").unwrap();
    let refused = Config::load(&home.path(""), &[], &[]).unwrap_err();
    assert!(refused.to_string().contains("7 is not a member"));

    files.save(&three_servers(7), None).unwrap();
    assert_eq!(home.read_text(".own"), None);
}

#[test]
fn a_proposal_is_never_on_disk_without_the_membership_before_it() {
    let home = ConfigDir::new(STATIC_CONFIG);
    std::fs::create_dir(home.path(".dynamic.5")).unwrap();
    let (active, proposed) = (three_servers(5), three_servers(6));
    let mut files = home.membership_files();
    files.save(&active, Some(&proposed)).unwrap_err();
    assert_eq!(home.membership().proposed, None);
}

#[test]
fn a_failed_write_is_an_error() {
    let home = ConfigDir::new(STATIC_CONFIG);
    let mut files = home.membership_files();
    std::fs::remove_file(home.path("")).unwrap();
    let gone = files.save(&three_servers(0x1_0000_0000), None).unwrap_err();
    assert!(
        matches!(gone, MembershipFileError::FileMissing { .. }),
        "{gone}"
    );
    let directory = home.0.path().to_owned();
    drop(home);
    let failed = files
        .save(&three_servers(0), Some(&three_servers(9)))
        .unwrap_err();
    assert!(
        matches!(failed, MembershipFileError::Io(_)),
        "{failed} in {directory:?}"
    );
}

#[test]
fn members_outside_of_the_file_cannot_change() {
    let text = format!("dataDir=/d\n{STATIC_CONFIG}");
    let overrides = ["server.1=x:2888:3888".to_owned()];
    let sources = ConfigSources {
        path: Path::new("zoo.cfg"),
        text: text.as_bytes(),
        jvm_flags: &[],
        overrides: &overrides,
    };
    let refused = Config::parse(&sources, |_| Ok(Some("2".to_owned())));
    assert_eq!(
        refused.unwrap_err().to_string(),
        "--set: server.1=x:2888:3888: reconfigEnabled=true needs it in the configuration file, \
         which is rewritten when the members change\n\
         warning: zoo.cfg:4: server.1 has no effect: --set replaces it"
    );
}
