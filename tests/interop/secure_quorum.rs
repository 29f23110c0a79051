//! Ensembles that mix both servers work with TLS, DIGEST-MD5 and Kerberos between the members.

use std::fs;
use std::process::Command;

use zk_tests::ServerKind::{Apache, Ours};
use zk_tests::{Ensemble, EnsembleSettings, Kdc, RawClient, check_members};

use crate::common::{SESSION_TIMEOUT, WAIT_MAX, connect, create_persistent, run_command};

const DIGEST_JAAS: &str = r#"
    QuorumServer { org.apache.zookeeper.server.auth.DigestLoginModule required user_zk="q1"; };
    QuorumLearner {
        org.apache.zookeeper.server.auth.DigestLoginModule required username="zk" password="q1";
    };"#;

/// Gives each member a self-signed certificate of `keytool`, as Apache's guide does. Connections
/// within this machine come from 127.0.0.1, which Apache's server expects among the names.
fn require_tls(ensemble: &mut Ensemble) {
    let trust_store = ensemble.directory().join("trust.pem");
    let mut certificates = String::new();
    for sid in ensemble.sids() {
        let (store, ip) = (
            ensemble.directory().join(format!("{sid}.jks")),
            ensemble.address(sid).ip(),
        );
        let keytool = |arguments: &str| {
            let mut keytool = Command::new("keytool");
            keytool
                .args(["-storepass", "secret", "-alias", "zk", "-keystore"])
                .arg(&store);
            run_command(keytool.args(arguments.split(' ')), "").0
        };
        keytool(&format!(
            "-genkeypair -keyalg EC -dname CN=zk{sid} -ext san=ip:{ip},ip:127.0.0.1"
        ));
        certificates += &keytool("-exportcert -rfc");
        ensemble.configure(sid, |settings| {
            settings
                .set("sslQuorum", "true")
                .set("ssl.quorum.keyStore.location", store.to_str().unwrap())
                .set("ssl.quorum.keyStore.password", "secret")
                .set(
                    "ssl.quorum.trustStore.location",
                    trust_store.to_str().unwrap(),
                )
        });
    }
    fs::write(trust_store, certificates).unwrap();
}

fn require_sasl(ensemble: &mut Ensemble, sid: u8, jaas: &str) {
    let file = ensemble.directory().join(format!("{sid}.jaas"));
    fs::write(&file, jaas).unwrap();
    ensemble.configure(sid, |settings| {
        settings
            .set("quorum.auth.enableSasl", "true")
            .set("quorum.auth.learnerRequireSasl", "true")
            .set("quorum.auth.serverRequireSasl", "true")
            .with_system_property("java.security.auth.login.config", file.to_str().unwrap())
    });
}

fn require_digest_md5(ensemble: &mut Ensemble) {
    for sid in ensemble.sids() {
        require_sasl(ensemble, sid, DIGEST_JAAS);
    }
}

fn mixed_ensemble() -> Ensemble {
    Ensemble::new(&EnsembleSettings::new(&[Ours, Apache, Ours]))
}

/// Lets each kind of server lead, and write through each member.
fn check_both_leaders(mut ensemble: Ensemble) {
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    for leader in [2, 1] {
        let write =
            |address| create_persistent(&mut connect(address), &format!("/to-{leader}"), None);
        ensemble.force_leader(leader, WAIT_MAX, write);
        for sid in ensemble.sids() {
            let mut client = connect(ensemble.address(sid));
            create_persistent(&mut client, &format!("/{leader}-{sid}"), None);
            // Apache's server would refuse a random password.
            _ = ensemble.move_session(&client, 2);
        }
    }
    check_members(&ensemble, &[]);
}

#[test]
fn a_mixed_ensemble_works_with_tls() {
    let mut ensemble = mixed_ensemble();
    require_tls(&mut ensemble);
    check_both_leaders(ensemble);
}

#[test]
fn a_mixed_ensemble_works_with_digest_md5() {
    let mut ensemble = mixed_ensemble();
    require_digest_md5(&mut ensemble);
    check_both_leaders(ensemble);
}

#[test]
fn a_mixed_ensemble_works_with_kerberos() {
    let (mut ensemble, kdc) = (mixed_ensemble(), Kdc::start());
    for sid in ensemble.sids() {
        let mut jaas = String::new();
        for (section, service) in [("QuorumServer", "zkquorum"), ("QuorumLearner", "learner")] {
            let principal = format!("{service}/{}", ensemble.address(sid).ip());
            let keytab = format!("{service}{sid}");
            kdc.add_key(&principal, &keytab);
            jaas += &kdc.jaas_section(section, &principal, &keytab);
        }
        require_sasl(&mut ensemble, sid, &jaas);
        ensemble.configure(sid, |settings| {
            let krb5_conf = kdc.path("krb5.conf");
            settings
                .set("quorum.auth.kerberos.servicePrincipal", "zkquorum/_HOST")
                .with_system_property("java.security.krb5.conf", krb5_conf.to_str().unwrap())
        });
    }
    check_both_leaders(ensemble);
}

#[test]
fn a_session_with_a_random_password_survives_the_way_back_to_apache() {
    let mut ensemble = Ensemble::new(&EnsembleSettings::new(&[Ours; 3]));
    require_digest_md5(&mut ensemble);
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let has_apaches_password = |client: &RawClient| {
        let response = client.session();
        response.password == zk_proto::session_password(response.session_id)[..]
    };
    let mut client = connect(ensemble.address(3));
    zk_tests::wait_until("passwords are random", SESSION_TIMEOUT, || {
        client = connect(ensemble.address(3));
        !has_apaches_password(&client)
    });
    for sid in [1, 2] {
        ensemble.stop(sid);
        ensemble.configure(sid, |settings| {
            settings.set("sessionPasswords.apacheCompatible", "true")
        });
        ensemble.set_server_kind(sid, if sid == 1 { Ours } else { Apache });
        ensemble.spawn(sid);
        ensemble.wait_until_all_serve(WAIT_MAX);
        client = ensemble.move_session(&client, sid);
    }
    create_persistent(&mut client, "/a", None);
}
