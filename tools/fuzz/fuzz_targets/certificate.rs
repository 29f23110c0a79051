//! Any chain of certificates. The verifier must refuse it, unless a golden file has its leaf.
#![no_main]

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use zk_tls::{CertificateDer, CertificateInfo, TlsConfig, TlsContext};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/tls");

static CONTEXT: LazyLock<TlsContext> =
    LazyLock::new(|| trusting(&Path::new(GOLDEN).join("ca.pem")));

/// The names and dates of all golden certificates in PEM.
static KNOWN: LazyLock<Vec<CertificateInfo>> = LazyLock::new(|| {
    let paths = fs::read_dir(GOLDEN)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|extension| extension == "pem"));
    paths
        .flat_map(|path| trusting(&path).trusted_certificates())
        .collect()
});

fuzz_target!(|input: &[u8]| {
    let chain = split_chain(input);
    let infos: Vec<_> = chain
        .iter()
        .map(|der| CertificateInfo::parse(der))
        .collect();
    for info in infos.iter().flatten() {
        for host in info.hosts().iter().take(4) {
            _ = info.names_host(host);
        }
    }
    match CONTEXT.verify_client(&chain) {
        Ok(()) => assert!(KNOWN.contains(infos[0].as_ref().unwrap()), "{infos:?}"),
        Err(problem) => assert!(!problem.is_empty()),
    }
});

fn trusting(path: &Path) -> TlsContext {
    TlsContext::load(TlsConfig::default().trust_store(path)).unwrap()
}

/// Each certificate follows its length of two bytes.
fn split_chain(mut input: &[u8]) -> Vec<CertificateDer<'_>> {
    let mut chain = Vec::new();
    while let Some((length, rest)) = input.split_first_chunk::<2>() {
        let length = usize::from(u16::from_be_bytes(*length)).min(rest.len());
        let (der, rest) = rest.split_at(length);
        chain.push(CertificateDer::from(der));
        input = rest;
    }
    chain
}
