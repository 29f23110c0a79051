//! Tests of valid configurations that cause warnings.

use super::*;

#[test]
fn a_warning_about_an_unknown_key_suggests_a_spelling() {
    let given = TestSources {
        file: &format!("{MINIMAL_CONFIG}\nsnapcount=7\nmy.key=secret"),
        jvm_flags: "-Xmx1g -Dcom.example=1 -XX:+UseG1GC",
        ..EMPTY_SOURCES
    };
    assert_eq!(
        given.load().unwrap().warnings,
        [
            "SERVER_JVMFLAGS: ignoring options for the JVM: -Xmx1g -XX:+UseG1GC",
            "zoo.cfg:4: snapcount is not a known key and has no effect: did you mean snapCount?",
            "zoo.cfg:5: my.key is not a known key and has no effect",
            "SERVER_JVMFLAGS: com.example is not a known key and has no effect",
        ]
    );
}

#[test]
fn a_warning_names_each_key_without_effect() {
    assert_eq!(
        warnings(
            "jvm.pause.monitor=true\nadmin.httpVersion=2\nssl.quorum.keyStore.location=/a\n\
             snapshot.compression.method=gz"
        ),
        [
            "zoo.cfg:3: jvm.pause.monitor has no effect: this server does not run in a JVM",
            "zoo.cfg:4: admin.httpVersion has no effect: the admin server uses HTTP/1.1",
            "zoo.cfg:6: snapshot.compression.method has no effect: snapshots are written without \
             compression, and read with it",
            "zoo.cfg:5: ssl.quorum.keyStore.location is not used: set sslQuorum=true",
        ]
    );
    let accepted = "jvm.pause.monitor=false\nadmin.enableServer=False\nmaxResponseCacheSize=0";
    assert_eq!(warnings(accepted), [""; 0]);
}

#[test]
fn values_that_switch_off_a_guarantee_cause_warnings() {
    assert_eq!(
        warnings("skipACL=yes\nforceSync=no\nsnapshot.trust.empty=true"),
        [
            "zoo.cfg:4: forceSync: a power cut loses acknowledged writes",
            "zoo.cfg:3: skipACL: every client may read and change everything",
            "zoo.cfg:5: snapshot.trust.empty: a lost snapshot goes unnoticed",
        ]
    );
}

#[test]
fn other_words_than_yes_and_no_keep_the_safe_default() {
    for word in ["true", "false", "YES", "NO", ""] {
        let loaded = load(&format!("skipACL={word}\nforceSync={word}")).unwrap();
        assert!(!loaded.config.core.skip_acl && loaded.config.storage.force_sync);
        let expected = [("3: skipACL", "no"), ("4: forceSync", "yes")].map(|(key, used)| {
            format!(
                "zoo.cfg:{key}={word} is neither yes nor no: using {used}, as Apache ZooKeeper does"
            )
        });
        assert_eq!(loaded.warnings, expected);
    }
}

#[test]
fn values_below_the_minimum_are_raised() {
    let loaded = load("autopurge.snapRetainCount=1\nsnapCount=-1").unwrap();
    assert_eq!(loaded.config.storage.retained_snapshots.get(), 3);
    assert_eq!(loaded.config.core.snapshot_txns, 2);
    let expected = [
        "zoo.cfg:3: autopurge.snapRetainCount=1 is too small: using 3",
        "zoo.cfg:4: snapCount=-1 is too small: using 2",
    ];
    assert_eq!(loaded.warnings, expected);
}

#[test]
fn relative_paths_and_bytes_above_127_cause_warnings() {
    let expected = "zoo.cfg:3: dataLogDir=log is a relative path: write ./log if you intend this";
    assert_eq!(warnings("dataLogDir=log"), [expected]);
    assert_eq!(warnings("dataLogDir=./log"), [""; 0]);
    let loaded = load("dataLogDir=/données").unwrap();
    assert_eq!(loaded.config.data_log_dir, Path::new("/donnÃ©es"));
    let expected =
        "zoo.cfg:3: bytes above 127 are read as ISO-8859-1: write \\uXXXX escapes instead";
    assert_eq!(loaded.warnings.first().unwrap(), expected);
}

#[test]
fn a_value_with_which_nobody_gets_in_is_named_with_its_line() {
    for line in [
        "4lw.commands.whitelist=* # for the monitoring",
        "4lw.commands.whitelist=\"*\"",
        "4lw.commands.whitelist=ruok mntr",
        "4lw.commands.whitelist=stat, RUOK",
        "DigestAuthenticationProvider.superDigest=super:open-sesame",
    ] {
        let [warning] = warnings(line).try_into().unwrap();
        assert!(
            warning.starts_with("zoo.cfg:3: ") && !warning.contains("sesame"),
            "{warning}"
        );
    }
    assert_eq!(warnings("4lw.commands.whitelist=ruok , mntr,*"), [""; 0]);
}

#[test]
fn a_jaas_file_with_which_a_user_cannot_log_in_causes_a_warning() {
    let provider = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    for (jaas, expected) in [
        ("Server { a.B required user_ann=\"a\"; };", None),
        (
            "Server { a.B required user_ann=a User_bob=b; };",
            Some("/jaas: line 1: User_bob"),
        ),
        ("\nServer { a.B required username=\"a\"; };", Some("line 2")),
        (
            "server { a.B required user_ann=\"a\"; };",
            Some("no section"),
        ),
    ] {
        let given = TestSources {
            file: &format!("{MINIMAL_CONFIG}{provider}"),
            jvm_flags: "-Djava.security.auth.login.config=/jaas",
            dynamic_file: Some(jaas),
            ..EMPTY_SOURCES
        };
        let warning = given.load().unwrap().warnings.pop();
        assert_eq!(warning.is_some(), expected.is_some(), "{warning:?}");
        assert!(
            warning
                .unwrap_or_default()
                .contains(expected.unwrap_or_default())
        );
    }
}

#[test]
fn an_error_keeps_the_warning_that_explains_it() {
    assert_eq!(
        TestSources::new("datadir=/data\nclientPort=2181").load_error(),
        "zoo.cfg: dataDir is not set: the directory of snapshots\n\
         warning: zoo.cfg:1: datadir is not a known key and has no effect: did you mean dataDir?"
    );
}

#[test]
fn an_empty_value_never_opens_a_port_further_than_apaches_server_does() {
    let loaded = load("clientPortAddress=\nmetricsProvider.httpsPort=\noraclePath=\n").unwrap();
    assert_effective(&loaded, "clientPortAddress", "127.0.0.1", "zoo.cfg:3");
    let empty_count = loaded
        .warnings
        .iter()
        .filter(|text| text.contains("is empty"));
    assert_eq!(empty_count.count(), 3, "{:?}", loaded.warnings);

    let provider = table::PROMETHEUS_PROVIDER_CLASS;
    let lines = format!("metricsProvider.className={provider}\nmetricsProvider.httpsPort=\n");
    assert!(load_error(&lines).contains("httpsPort=: expected"));
}
