//! Changed bytes never cause a panic, and a changed certificate is never accepted.

use std::fs;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use tempfile::NamedTempFile;
use zk_tls::{CertificateInfo, TlsContext};

use crate::support::*;

const CHAINS: &[&str] = &[
    "v1",
    "by-second-intermediate",
    "pss",
    "limited-inside",
    "acme-inside",
];
const STORES: &[&str] = &[
    "server.jks",
    "unprotected.p12",
    "sec1",
    "revokes-server.der",
];

/// Each edit replaces up to two bytes by up to two others.
fn edits() -> impl Strategy<Value = Vec<(Index, usize, Vec<u8>)>> {
    let bytes = prop::collection::vec(any::<u8>(), 0..3);
    prop::collection::vec((any::<Index>(), 0..3_usize, bytes), 1..4)
}

fn apply(mut content: Vec<u8>, edits: Vec<(Index, usize, Vec<u8>)>) -> Vec<u8> {
    for (index, removed, inserted) in edits {
        let start = index.index(content.len());
        content.splice(start..content.len().min(start + removed), inserted);
    }
    content
}

#[test]
fn every_bit_of_a_certificate_counts() {
    let (checker, leaf) = (load(config("server")), chain("v1").remove(0));
    for bit in 0..leaf.len() * 8 {
        let mut changed = leaf.to_vec();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(checker.verify_client(&[changed.into()]).is_err(), "{bit}");
    }
}

proptest! {
    #[test]
    fn a_changed_chain_is_refused(name in select(CHAINS), index: Index, edits in edits()) {
        let mut changed = chain(name);
        let certificate = index.get_mut(&mut changed);
        *certificate = apply(certificate.to_vec(), edits).into();
        _ = CertificateInfo::parse(certificate);
        let result = load(config("server")).verify_client(&changed);
        prop_assert_eq!(result.is_ok(), changed == chain(name));
    }

    #[test]
    fn a_changed_store_trusts_no_attacker(name in select(STORES), edits in edits()) {
        let file = NamedTempFile::new()?;
        fs::write(&file, apply(read(name), edits))?;
        let mut changed = store(name);
        changed.path = file.path().to_owned();
        let mut with_lists = config("server");
        with_lists.crl_file = Some(changed.path.clone());
        let with_keys = config("server").key_store(changed.clone());
        for config in [with_keys, config("server").trust_store(changed), with_lists] {
            if let Ok(context) = TlsContext::load(config) {
                prop_assert!(context.verify_client(&chain("other-client")).is_err());
            }
        }
    }
}
