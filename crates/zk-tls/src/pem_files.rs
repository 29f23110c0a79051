//! Builds a client's configuration of rustls from PEM files. rustls parses and verifies everything.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

use crate::files::FileContents;
use crate::pem_blocks::extract_blocks;
use crate::protocols::{select_cipher_suites, versions_of};
use crate::provider::installed_provider;
use crate::{TlsConfig, TlsError};

const JAVA_ADVICE: &str = "use java_tls, with the feature java-tls of zk-client";

/// The settings of a client, and the last usable content of its files.
pub(crate) struct PemFiles {
    config: TlsConfig,
    provider: Arc<CryptoProvider>,
    loaded: Mutex<LoadedFiles>,
}

struct LoadedFiles {
    contents: FileContents,
    rustls_config: Arc<ClientConfig>,
}

impl PemFiles {
    pub(crate) fn load(config: TlsConfig) -> Result<Self, TlsError> {
        if !config.verifies_host_name {
            let text =
                format!("rustls always verifies the host: set server_name, or {JAVA_ADVICE}");
            return Err(TlsError::Settings(text));
        }
        let provider = Arc::new(select_cipher_suites(installed_provider()?, &config)?);

        let loaded = parse_files(&config, &provider, FileContents::read(&config)?)?;
        Ok(Self {
            config,
            provider,
            loaded: Mutex::new(loaded),
        })
    }

    pub(crate) fn reload(&self) -> Result<(), TlsError> {
        let contents = FileContents::read(&self.config)?;
        if contents != self.loaded().contents {
            let loaded = parse_files(&self.config, &self.provider, contents)?;
            *self.loaded() = loaded;
        }
        Ok(())
    }

    pub(crate) fn server_name(&self) -> Option<&str> {
        self.config.server_name.as_deref()
    }

    pub(crate) fn rustls_config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.loaded().rustls_config)
    }

    fn loaded(&self) -> MutexGuard<'_, LoadedFiles> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for PemFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PemFiles").field(&self.config).finish()
    }
}

fn parse_files(
    config: &TlsConfig,
    provider: &Arc<CryptoProvider>,
    contents: FileContents,
) -> Result<LoadedFiles, TlsError> {
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&versions_of(provider))
        .map_err(|error| TlsError::Settings(error.to_string()))?
        .with_webpki_verifier(build_verifier(config, provider, &contents)?);

    let mut rustls_config = match &config.key_store {
        None => builder.with_no_client_auth(),
        Some(store) => {
            let chain = parse_blocks(&contents, &store.path, "certificate")?;
            let key_path = store.key_file.as_ref().unwrap_or(&store.path);
            let mut keys: Vec<PrivateKeyDer<'_>> =
                parse_blocks(&contents, key_path, "unencrypted private key")?;
            let key = keys.remove(0);
            builder.with_client_auth_cert(chain, key).map_err(|error| {
                let problem = format!("cannot use its first certificate with the key: {error}");
                TlsError::file(&store.path, problem)
            })?
        }
    };
    // A resumed session would skip the check of the certificates.
    rustls_config.resumption = Resumption::disabled();
    Ok(LoadedFiles {
        contents,
        rustls_config: Arc::new(rustls_config),
    })
}

fn build_verifier(
    config: &TlsConfig,
    provider: &Arc<CryptoProvider>,
    contents: &FileContents,
) -> Result<Arc<WebPkiServerVerifier>, TlsError> {
    let roots = match &config.trust_store {
        Some(store) => parse_roots(contents, &store.path)?,
        None => load_system_roots()?,
    };
    let builder = WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(provider));
    match &config.crl_file {
        None => builder
            .build()
            .map_err(|error| TlsError::Settings(error.to_string())),
        Some(path) => builder
            .with_crls(parse_blocks(contents, path, "revocation list")?)
            .enforce_revocation_expiration()
            .build()
            .map_err(|error| TlsError::file(path, error)),
    }
}

fn parse_roots(contents: &FileContents, path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_blocks(contents, path, "certificate")? {
        roots
            .add(certificate)
            .map_err(|error| TlsError::file(path, error))?;
    }
    Ok(roots)
}

/// Leaves out the certificates that cannot be read. Many systems have a few of them.
fn load_system_roots() -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        let text = "the system has no readable CA: set a trust_store";
        return Err(TlsError::Settings(text.to_owned()));
    }
    Ok(roots)
}

/// Returns the blocks of one type in a file. There is at least one.
fn parse_blocks<T: PemObject>(
    contents: &FileContents,
    path: &Path,
    type_name: &str,
) -> Result<Vec<T>, TlsError> {
    let text = extract_blocks(path, contents.get(path));
    let text = text.map_err(|cause| TlsError::file(path, cause))?;
    let blocks: Result<Vec<T>, _> = T::pem_slice_iter(text.as_bytes()).collect();
    // The parser's error may quote a part of a key.
    let blocks = blocks.map_err(|_| TlsError::file(path, "it contains a malformed PEM block"))?;
    if blocks.is_empty() {
        let problem = format!("it has no {type_name} in PEM; for other formats, {JAVA_ADVICE}");
        return Err(TlsError::file(path, problem));
    }
    Ok(blocks)
}
