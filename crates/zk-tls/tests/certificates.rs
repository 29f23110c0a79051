//! The certificates of operators work, with Java's ids. Certificates that prove nothing fail.

use zk_tls::StoreFile;

use crate::support::*;

const NO_CA: &str = "is no CA for it";
const UNKNOWN_CA: &str = "has an unknown CA";
const UNSUPPORTED: &str = "unsupported algorithm";

#[tokio::test]
async fn each_certificate_has_the_same_result_on_both_sides() {
    for (shown, trusted, expected) in [
        ("server", "ca", ACCEPTED),
        ("v1", "ca", ACCEPTED),
        ("self-signed.jks", "self-signed", ACCEPTED),
        ("self-signed.jks", "self-signed.jks", ACCEPTED),
        ("req-x509", "req-x509", ACCEPTED),
        ("ca-true", "ca", ACCEPTED),
        ("any-usage", "ca", ACCEPTED),
        ("policies", "ca", ACCEPTED),
        ("server", "server.crt", ACCEPTED),
        ("expired", "expired", "has expired"),
        ("v1", "server.crt", UNKNOWN_CA),
        ("by-server", "server.crt", NO_CA),
        ("by-v1", "v1", NO_CA),
        ("by-self-signed", "self-signed", NO_CA),
        ("by-intermediate", "intermediate", ACCEPTED),
        ("by-second-intermediate", "ca", ACCEPTED),
        ("by-renewed-ca", "ca renewed-ca", ACCEPTED),
        ("server", "renewed-ca ca", ACCEPTED),
        ("by-renewed-ca", "ca", UNKNOWN_CA),
        ("by-v1-ca", "v1-ca", ACCEPTED),
        ("p384", "ca", ACCEPTED),
        #[cfg(feature = "aws-lc")]
        ("p521", "ca", ACCEPTED),
        ("ed25519", "ca", ACCEPTED),
        ("rsa", "ca", ACCEPTED),
        ("rsa-4096", "ca", ACCEPTED),
        ("by-p384", "ca", ACCEPTED),
        #[cfg(feature = "aws-lc")]
        ("by-p521", "ca", ACCEPTED),
        ("by-ed25519", "ca", ACCEPTED),
        ("by-rsa", "ca", ACCEPTED),
        ("pss", "ca", ACCEPTED),
        ("by-rsa-1024", "rsa-1024", UNSUPPORTED),
        ("sha1", "rsa", UNSUPPORTED),
        ("pss-long-salt", "rsa", UNSUPPORTED),
        ("no-signature", "ca", "needs digitalSignature"),
        ("by-other-ca", "ca", UNKNOWN_CA),
        ("expired", "ca", "has expired"),
        ("future", "ca", "is not valid yet"),
        ("by-server", "ca", NO_CA),
        ("by-v1", "ca", NO_CA),
        ("by-no-cert-sign", "ca", NO_CA),
        ("by-last-ca", "ca", ACCEPTED),
        ("by-too-deep-ca", "ca", NO_CA),
        ("by-expired-ca", "ca", "has expired"),
        ("unknown-critical", "ca", "unknown critical extension"),
    ] {
        let trusted = join(trusted);
        let trusted = StoreFile::new(trusted.path()).password("secret");
        let checker = config("server").trust_store(trusted);
        assert_both_sides(config(shown), checker, expected).await;
    }
}

#[tokio::test]
async fn usages_and_names_depend_on_the_side() {
    for (shown, as_server, as_client) in [
        ("server-only", ACCEPTED, "is not for this use"),
        ("client-only", "is not for this use", ACCEPTED),
        (
            "other-name",
            "[\"zk1.example\"], expected localhost",
            ACCEPTED,
        ),
    ] {
        for version in VERSIONS {
            let (peer, checker) = (load(config(shown)), load_for(version, config("server")));
            assert_result(handshake(&checker, &peer).await.client, as_server, shown);
            assert_result(handshake(&peer, &checker).await.server, as_client, shown);
        }
    }
}

#[tokio::test]
async fn ids_equal_those_of_java() {
    for line in String::from_utf8(read("ids.txt")).unwrap().lines() {
        let (file, id) = line.strip_suffix(']').unwrap().split_once(" [").unwrap();
        for version in VERSIONS {
            let peer = load_for(version, config(file));
            let Handshake { client, server } = handshake(&peer, &peer).await;
            assert_eq!([client.unwrap(), server.unwrap()], [id, id], "{file}");
        }
    }
}

#[test]
fn a_ca_signs_only_names_within_its_constraints() {
    let (checker, outside) = (load(config("server")), "a name that its CA may not sign");
    for (shown, expected) in [
        ("limited-inside", ACCEPTED),
        ("limited-person", ACCEPTED),
        ("limited-suffix", outside),
        ("limited-address", outside),
        ("limited-excluded", outside),
        ("limited-wildcard", outside),
        ("limited-common-name", outside),
        ("acme-inside", ACCEPTED),
        ("acme-outside", outside),
        ("acme-comma", outside),
        ("acme-admin", outside),
        ("acme-backslash", outside),
    ] {
        assert_result(checker.verify_client(&chain(shown)), expected, shown);
        assert_result(checker.verify_server(&chain(shown)), expected, shown);
    }
}

#[tokio::test]
async fn each_ca_of_a_chain_needs_a_current_list_without_the_certificate() {
    let (revoked, no_list) = ("is revoked", "without a current revocation list");
    let complete = "current.crl intermediate.crl";
    let revoking = "revokes-intermediate.crl intermediate.crl";
    for (shown, trusted, lists, expected) in [
        ("server", "ca", "current.crl", ACCEPTED),
        ("server", "ca", "expired.crl", no_list),
        ("server", "ca", "forged.crl", no_list),
        ("server", "ca", "revokes-server.crl", revoked),
        ("server", "ca", "revokes-server.der", revoked),
        ("server", "ca", "current.crl revokes-server.crl", revoked),
        ("server", "server.crt", "revokes-server.crl", revoked),
        ("v1", "ca", "revokes-server.crl", ACCEPTED),
        ("by-intermediate", "ca", complete, ACCEPTED),
        ("by-intermediate", "ca", "current.crl", no_list),
        ("by-intermediate", "ca", "intermediate.crl", no_list),
        ("by-intermediate", "ca", revoking, revoked),
        ("by-intermediate", "ca intermediate", revoking, revoked),
    ] {
        let (trusted, lists) = (join(trusted), join(lists));
        let mut checker = config("server").trust_store(trusted.path());
        checker.crl_file = Some(lists.path().to_owned());
        assert_both_sides(config(shown), checker, expected).await;
    }
}
