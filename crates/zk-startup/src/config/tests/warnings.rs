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
