//! Tests of `server.N` lines and of `myid`.

use super::*;

/// The lines of an ensemble of three servers.
const THREE_SERVERS: &str = "\
    initLimit=10\nsyncLimit=5\nserver.1=a:2888:3888\nserver.2=b:2888:3888\n\
    server.3=c:2888:3888";

fn load_member(lines: &str, my_id: &str) -> Result<LoadedConfig, ConfigError> {
    TestSources::new(&format!("{MINIMAL_CONFIG}{lines}\n"))
        .my_id(Some(my_id))
        .load()
}

fn member_error(lines: &str, my_id: &str) -> String {
    load_member(lines, my_id).unwrap_err().to_string()
}

#[test]
fn a_server_with_several_server_lines_is_a_member() {
    let loaded = load_member(THREE_SERVERS, "2").unwrap();
    let membership = loaded.config.membership.as_ref().unwrap();
    assert_eq!(membership.id, ServerId(2));
    assert_eq!(
        membership.ensemble.to_string(),
        "server.1=a:2888:3888:participant\nserver.2=b:2888:3888:participant\n\
         server.3=c:2888:3888:participant\nversion=0"
    );
    let own_line = membership.own_server().to_string();
    assert_eq!(own_line, "b:2888:3888:participant");
    let quorum = &loaded.config.quorum;
    assert_eq!((quorum.init_limit, quorum.sync_limit), (10, 5));
    assert_eq!(quorum.election_connect_timeout, Duration::from_secs(2));
    assert_eq!(quorum.connect_delay, Duration::from_millis(100));
    assert_eq!(quorum.snapshot_size_factor, Some(0.33));
    assert_eq!(quorum.bind_attempts, NonZeroU32::new(3));
    assert!(quorum.leader_serves && !quorum.listens_on_all && !quorum.has_keep_alive);
    assert_eq!(loaded.warnings, [""; 0]);
}

#[test]
fn each_value_for_a_member_is_in_its_field() {
    let lines = "connectToLearnerMasterLimit=3\nleaderServes=no\nquorumListenOnAllIPs=true\n\
                 cnxTimeout=700\nelectionPortBindRetry=0\ntcpKeepAlive=true\n\
                 fastleader.minNotificationInterval=100\nsnapshotSizeFactor=-1\n\
                 fastleader.maxNotificationInterval=5000\nfailover.timeoutMs=0\n\
                 leaderConnectDelayDuringRetryMs=50\nlocalSessionsEnabled=true\n\
                 localSessionsUpgradingEnabled=true\nlimits.bytesPerPeer=1000";
    let config = load_member(&format!("{THREE_SERVERS}\n{lines}"), "1")
        .unwrap()
        .config;
    let quorum = &config.quorum;
    assert_eq!(quorum.connect_limit, NonZeroU32::new(3));
    assert_eq!(quorum.election_connect_timeout.as_millis(), 700);
    assert_eq!(quorum.bind_attempts, None);
    assert_eq!(quorum.vote_interval_min.as_millis(), 100);
    assert_eq!(quorum.vote_interval_max.as_millis(), 5000);
    assert_eq!(quorum.snapshot_size_factor, None);
    assert_eq!(quorum.connect_delay.as_millis(), 50);
    assert!(!quorum.leader_serves && quorum.listens_on_all && quorum.has_keep_alive);
    assert!(quorum.failover_timeout.is_zero());
    assert!(quorum.has_local_sessions && quorum.upgrades_local_sessions);
    assert_eq!(config.core.memory.peer_bytes, Some(1000));
}

#[test]
fn the_servers_own_line_sets_the_client_port() {
    let file = "dataDir=/data\ninitLimit=1\nsyncLimit=1\nserver.1=a:1:2;2181\n\
                server.2=b:1:2;127.0.0.1:2182\nserver.3=c:1:2;2183";
    let loaded = TestSources::new(file).my_id(Some("2")).load().unwrap();
    assert_eq!(loaded.config.client_port.port, 2182);
    assert_effective(&loaded, "clientPort", "2182", "zoo.cfg:5");
}

#[test]
fn the_server_lines_can_be_in_a_dynamic_file() {
    let given = TestSources {
        file: &format!(
            "{MINIMAL_CONFIG}initLimit=10\nsyncLimit=5\n\
             dynamicConfigFile=/conf/zoo.cfg.dynamic.1000000a3"
        ),
        my_id: Some("1"),
        dynamic_file: Some("# members\nserver.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2:observer\n"),
        ..EMPTY_SOURCES
    };
    let membership = given.load().unwrap().config.membership.unwrap();
    assert_eq!(
        membership.ensemble.to_string(),
        "server.1=a:1:2:participant\nserver.2=b:1:2:participant\nserver.3=c:1:2:observer\n\
         version=1000000a3"
    );
    let repeated = TestSources {
        dynamic_file: Some("server.1=a:1:2\nserver.2=b:1:2\nserver.02=c:1:2\n"),
        ..given
    };
    let warnings = repeated.load().unwrap().warnings.concat();
    assert!(
        warnings.contains("line 3: server.02 is repeated"),
        "{warnings}"
    );
    let wrong = TestSources {
        dynamic_file: Some("server.1=a:1:2\nclientPort=2"),
        ..given
    };
    assert_eq!(
        wrong.load_error(),
        "/conf/zoo.cfg.dynamic.1000000a3: \"clientPort\", expected server.N, group.N, weight.N or \
         version"
    );
    let missing = TestSources {
        dynamic_file: None,
        ..given
    };
    let expected = "/conf/zoo.cfg.dynamic.1000000a3: entity not found";
    assert_eq!(missing.load_error(), expected);
    let both = TestSources {
        file: &format!("{MINIMAL_CONFIG}server.1=a:1:2\ndynamicConfigFile=/d"),
        ..EMPTY_SOURCES
    };
    let expected = "zoo.cfg:3: server.1=a:1:2: it belongs in the dynamicConfigFile";
    assert_eq!(both.load_error(), expected);
}

#[test]
fn groups_and_weights_are_part_of_the_ensemble() {
    let lines = format!("{THREE_SERVERS}\ngroup.1=1:2\ngroup.2=3\nweight.3=2");
    let ensemble = load_member(&lines, "3").unwrap().config.membership.unwrap();
    let hierarchy = ensemble.ensemble.hierarchy().unwrap().clone();
    assert_eq!(hierarchy.weights.get(&ServerId(3)), Some(&2));
    assert_eq!(
        member_error(&format!("{THREE_SERVERS}\ngroup.1=1:2"), "3"),
        "zoo.cfg:5: participant 3 is in no group, expected one"
    );
}

#[test]
fn errors_name_the_missing_settings_of_a_member() {
    let lines = "server.1=a:1:2\nserver.2=b:1:2";
    for (lines, my_id, expected) in [
        (
            lines.to_owned(),
            "1",
            "zoo.cfg: initLimit is not set: a member of an ensemble needs it",
        ),
        (
            format!("initLimit=1\nsyncLimit=0\n{lines}"),
            "1",
            "zoo.cfg:4: syncLimit=0: a member of an ensemble needs at least 1",
        ),
        (
            THREE_SERVERS.to_owned(),
            "4",
            "/data/myid: 4 is not a member: expected the number N of a server.N line",
        ),
        (
            "standaloneEnabled=false".to_owned(),
            "1",
            "zoo.cfg:3: standaloneEnabled=false: expected lines server.N",
        ),
        (
            "server.1=a:1:2\nserver.2=b:1:2:observer".to_owned(),
            "1",
            "zoo.cfg:4: server.2=b:1:2:observer: an observer of a single participant needs \
             standaloneEnabled=false",
        ),
    ] {
        assert_eq!(member_error(&lines, my_id), expected);
    }
    let without = TestSources {
        file: &format!("{MINIMAL_CONFIG}{THREE_SERVERS}"),
        ..EMPTY_SOURCES
    };
    let expected =
        "/data/myid is missing: write the number N of this server's server.N line into it";
    assert_eq!(without.load_error(), expected);
}

#[test]
fn a_single_server_can_be_an_ensemble() {
    let lines = "standaloneEnabled=false\ninitLimit=1\nsyncLimit=1\nserver.1=a:1:2";
    let loaded = load_member(lines, "1").unwrap();
    assert!(loaded.config.membership.is_some());
    assert_eq!(
        loaded.warnings,
        [
            "the ensemble tolerates the loss of only 0 of 1 participants: use an odd number of \
             at least 3"
        ]
    );
}

#[test]
fn settings_without_effect_on_a_member_cause_warnings() {
    let lines = format!("{THREE_SERVERS}\npeerType=observer\noraclePath=/oracle");
    assert_eq!(
        load_member(&lines, "1").unwrap().warnings,
        [
            "zoo.cfg:9: oraclePath has no effect: a quorum decides, also in an ensemble of two",
            "zoo.cfg:8: peerType=observer is not used: server.1 is a participant",
        ]
    );
}

#[test]
fn one_server_runs_alone_on_the_client_port_of_its_line() {
    let file = "dataDir=/data\nserver.1=zk1:2888:3888;127.0.0.1:2182";
    for my_id in [None, Some("1"), Some("1\n")] {
        let loaded = TestSources::new(file).my_id(my_id).load().unwrap();
        let client_port = &loaded.config.client_port;
        assert_eq!(client_port.port, 2182);
        assert_eq!(client_port.address, ListenAddress::Host("127.0.0.1".into()));
        assert_eq!(loaded.config.my_id, my_id.map(|_| ServerId(1)));
        assert_effective(&loaded, "clientPort", "2182", "zoo.cfg:2");
    }
    assert_eq!(config("server.1=zk1:2888:3888").client_port.port, 2181);
}

#[test]
fn browsers_can_use_the_host_name_in_the_line_of_a_server_that_runs_alone() {
    let lines = "admin.hostNames=console.example\nserver.1=zk1.example:2888:3888";
    let names = config(lines).admin.host_names;
    assert_eq!(names, ["console.example", "zk1.example"]);
}

/// Both servers would run alone and accept writes, although they belong to the same ensemble.
#[test]
fn a_server_does_not_run_alone_if_the_only_line_belongs_to_another() {
    for line in ["server.1=zk1:2888:3888;2182", "server.1=zk1:2888:3888"] {
        let given = TestSources {
            file: &format!("{MINIMAL_CONFIG}{line}"),
            my_id: Some("2"),
            ..EMPTY_SOURCES
        };
        let error = given.load_error();
        let expected =
            format!("zoo.cfg:3: {line}: it is the only server, and myid names another one");
        assert!(error.starts_with(&expected), "{error}");
    }
}

#[test]
fn a_member_needs_no_client_port() {
    let members = "dataDir=/data\ninitLimit=5\nsyncLimit=2\nserver.1=a:1:2\nserver.2=b:1:2\n\
                   server.3=c:1:2\n";
    let given = |file| TestSources::new(file).my_id(Some("2"));
    let loaded = given(members).load().unwrap();
    assert_eq!(loaded.config.client_port.address, ListenAddress::Nowhere);
    assert_eq!(effective_value_and_origin(&loaded, "clientPort").0, None);
    let warnings = loaded.warnings;
    assert!(
        warnings[0].starts_with("clientPort is not set"),
        "{warnings:?}"
    );
    // An address is useless without a port, so one of the two settings is a mistake.
    let with_address = format!("{members}clientPortAddress=::1\n");
    let expected = "zoo.cfg: clientPort is not set: the port that clients connect to";
    assert_eq!(given(&with_address).load_error(), expected);
}

#[test]
fn contradictions_of_a_server_line_are_rejected() {
    for (lines, expected) in [
        (
            "server.1=a:1:2;2182",
            "zoo.cfg:3: server.1=a:1:2;2182: its client part any:2182 differs from clientPort \
             any:2181 at zoo.cfg:2",
        ),
        (
            "server.1=a:1:2;2181\nclientPortAddress=::1",
            "zoo.cfg:3: server.1=a:1:2;2181: its client part any:2181 differs from clientPort \
             ::1:2181 at zoo.cfg:2",
        ),
        (
            "server.1=a:1:2:observer",
            "zoo.cfg:3: 1 observers without a participant, expected at least one",
        ),
        (
            "server.1=a:1:2|b:1:2",
            "zoo.cfg:3: server.1=a:1:2|b:1:2: several addresses need multiAddress.enabled=true",
        ),
    ] {
        assert_eq!(load_error(lines), expected);
    }
    assert!(load("server.1=a:1:2|b:1:2\nmultiAddress.enabled=true").is_ok());
}

#[test]
fn a_server_line_can_restrict_the_client_port_to_one_address() {
    for everywhere in ["", "\nclientPortAddress=0.0.0.0", "\nclientPortAddress=::"] {
        let client_port = config(&format!("server.1=a:1:2;127.0.0.1:2181{everywhere}")).client_port;
        assert_eq!(client_port.port, 2181);
        assert_eq!(client_port.address, ListenAddress::Host("127.0.0.1".into()));
    }
}

#[test]
fn a_tls_port_in_a_server_line_gives_way_to_the_secure_client_port() {
    for line in ["a:1:2;;2282", "a:1:2;2181;2282"] {
        let file = format!("dataDir=/data\nserver.1={line}\nsecureClientPort=2281");
        let loaded = TestSources::new(&file).load().unwrap();
        assert_eq!(loaded.config.client_port.secure.unwrap().port, 2281);
        assert!(loaded.warnings[0].contains("2282 of server.1 has no effect"));
    }
    let error = load_error("server.1=a:1:2;;a:2281\nsecureClientPort=2281");
    assert!(error.contains("secureClientPortAddress"), "{error}");
}

#[test]
fn an_address_that_a_server_line_widens_causes_a_warning() {
    let file = "dataDir=/data\nserver.1=a:1:2;2181\nclientPortAddress=::1";
    let warnings = TestSources::new(file).load().unwrap().warnings;
    let expected = "zoo.cfg:3: clientPortAddress has no effect: zoo.cfg:2 replaces it";
    assert_eq!(warnings, [expected]);
}

#[test]
fn errors_name_the_invalid_part_of_a_server_line() {
    for (line, expected) in [
        (
            "server.1=a:1:70000",
            "zoo.cfg:3: server.1=a:1:70000: expected a port from 0 to 65535, not \"70000\"",
        ),
        (
            "server.1=a:1:2;2181;x",
            "zoo.cfg:3: server.1=a:1:2;2181;x: expected one client port, and the TLS port in \
             secureClientPort and secureClientPortAddress, not \"2181;x\"",
        ),
    ] {
        assert_eq!(load_error(line), expected);
    }
}

#[test]
fn set_wins_over_the_client_part_of_a_server_line() {
    let loaded = |overrides| {
        let file = "dataDir=/data\nserver.1=zk1:2888:3888;127.0.0.1:2182";
        TestSources::new(file).overrides(overrides).load().unwrap()
    };
    let moved = loaded(&["clientPort=0"]);
    assert_eq!(moved.config.client_port.port, 0);
    assert_effective(&moved, "clientPort", "0", "--set");
    assert_effective(&moved, "clientPortAddress", "127.0.0.1", "zoo.cfg:2");
    let opened = loaded(&["clientPortAddress=::"]);
    assert_eq!(opened.config.client_port.address, ListenAddress::Any);
    assert_eq!(opened.config.client_port.port, 2182);
}

#[test]
fn a_lone_observer_is_a_participant() {
    let messages = warnings("peerType=observer");
    let expected =
        "zoo.cfg:3: peerType=observer is not used: a server that runs alone is a participant";
    let has_warning = messages.iter().any(|warning| warning == expected);
    assert!(has_warning, "{messages:?}");
}

#[test]
fn myid_must_be_a_number() {
    let error = |my_id| TestSources::new(MINIMAL_CONFIG).my_id(my_id).load_error();
    let expected = "/data/myid: \"one\" is not a server id: expected an integer of 64 bits";
    assert_eq!(error(Some("one\n")), expected);
    assert!(error(Some("")).contains("\"\" is not a server id"));
}

#[test]
fn an_unreadable_myid_is_an_error() {
    let sources = ConfigSources {
        path: Path::new("zoo.cfg"),
        text: MINIMAL_CONFIG.as_bytes(),
        jvm_flags: &[],
        overrides: &[],
    };
    let denied = |_: &Path| Err(io::Error::from(io::ErrorKind::PermissionDenied));
    let error = Config::parse(&sources, denied).unwrap_err();
    assert_eq!(error.to_string(), "/data/myid: permission denied");
}
