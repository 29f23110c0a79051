//! Golden files, and handshakes in memory.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::SigningKey;
use tempfile::NamedTempFile;
use tokio::io::duplex;
use zk_tls::{CertificateDer, CertificateInfo, ClientAuth, StoreFile, TlsConfig, TlsContext};

pub(crate) const VERSIONS: [&str; 2] = ["TLSv1.2", "TLSv1.3"];
pub(crate) const BUFFER_BYTES: usize = 1 << 16;
/// The expected text of a handshake that succeeds.
pub(crate) const ACCEPTED: &str = "accepted";

/// A name without an extension is that of a PEM file.
pub(crate) fn golden(name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/tls");
    let extension = if name.contains('.') { "" } else { ".pem" };
    dir.join(format!("{name}{extension}"))
}

pub(crate) fn read(name: &str) -> Vec<u8> {
    fs::read(golden(name)).unwrap()
}

pub(crate) fn store(name: &str) -> StoreFile {
    StoreFile::new(golden(name)).password("secret")
}

pub(crate) fn chain(name: &str) -> Vec<CertificateDer<'static>> {
    let certificates = CertificateDer::pem_file_iter(golden(name)).unwrap();
    certificates.map(Result::unwrap).collect()
}

pub(crate) fn key(name: &str) -> Arc<dyn SigningKey> {
    any_supported_type(&PrivateKeyDer::from_pem_file(golden(name)).unwrap()).unwrap()
}

/// Joins the files whose names are separated by blanks.
pub(crate) fn join(names: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, names.split(' ').flat_map(read).collect::<Vec<_>>()).unwrap();
    file
}

/// The settings of a peer that trusts `ca.pem`.
pub(crate) fn config(keys: &str) -> TlsConfig {
    TlsConfig::default()
        .key_store(store(keys))
        .trust_store(store("ca"))
}

pub(crate) fn load(config: TlsConfig) -> TlsContext {
    TlsContext::load(config).unwrap()
}

pub(crate) fn load_for(version: &str, mut config: TlsConfig) -> TlsContext {
    config.protocols = vec![version.to_owned()];
    load(config)
}

/// The result of a handshake for each side: the subject of its peer, or the error.
#[derive(Debug)]
pub(crate) struct Handshake {
    pub(crate) client: Result<String, String>,
    pub(crate) server: Result<String, String>,
}

pub(crate) async fn handshake(client: &TlsContext, server: &TlsContext) -> Handshake {
    let (near, far) = duplex(BUFFER_BYTES);
    let connecting = client.connect("localhost", near);
    let accepting = server.accept(ClientAuth::Need, far);
    // A refusing server waits until the client closes its stream.
    let (client, server) = tokio::join!(async { subject_of(connecting.await) }, accepting);
    let server = subject_of(server);
    Handshake { client, server }
}

fn subject_of<S>(stream: std::io::Result<zk_tls::TlsStream<S>>) -> Result<String, String> {
    let stream = stream.map_err(|error| error.to_string())?;
    let leaf = stream.get_ref().1.peer_certificates().unwrap().first();
    Ok(CertificateInfo::parse(leaf.unwrap()).unwrap().subject)
}

/// `expected` is [`ACCEPTED`] or a part of the error.
#[track_caller]
pub(crate) fn assert_result<T>(result: Result<T, impl ToString>, expected: &str, case: &str) {
    let text = result.map_or_else(|error| error.to_string(), |_| ACCEPTED.to_owned());
    assert!(text.contains(expected), "{case}: {text}, not {expected}");
}

/// Shows the keys of `shown` to `checker`, as a server and as a client, in both versions.
pub(crate) async fn assert_both_sides(shown: TlsConfig, checker: TlsConfig, expected: &str) {
    let case = format!("{:?} {:?}", shown.key_store, checker.trust_store);
    let shown = load(shown);
    for version in VERSIONS {
        let checker = load_for(version, checker.clone());
        let case = format!("{version} {case}");
        assert_result(handshake(&checker, &shown).await.client, expected, &case);
        assert_result(handshake(&shown, &checker).await.server, expected, &case);
    }
}
