//! The loaded files of one side, and its handshakes.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, sink};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsStream};

use crate::error::describe_problem;
use crate::files::FileContents;
use crate::java::open_connections::OpenConnections;
use crate::java::own_keys::OwnKeys;
use crate::java::store::StoreEntries;
use crate::java::verify::{ClientVerifier, PeerRole, RevocationList, ServerVerifier, TrustStore};
use crate::protocols::{select_cipher_suites, versions_of};
use crate::provider::built_in_or_installed_provider;
use crate::{
    CertificateInfo, ClientAuth, DistrustedPeer, MaybeTlsStream, StoreFile, TlsConfig, TlsError,
    explain, handshake,
};

/// How long a refused client has to read the alert that names the reason.
const ALERT_TIMEOUT: Duration = Duration::from_secs(1);
const NOTHING_TRUSTED: &str = "it has no trusted certificate. In PKCS12, only entries with Java's \
    attribute count, which openssl does not write: use the CA's PEM file, or keytool -importcert";

/// Makes handshakes with the files of a [`TlsConfig`], by Java's rules.
///
/// Sessions are never resumed, so each connection is checked against the current files.
pub struct TlsContext {
    config: TlsConfig,
    provider: Arc<CryptoProvider>,
    stores: Mutex<Arc<LoadedStores>>,
    connections: OpenConnections,
}

struct LoadedStores {
    /// The number of reloads that have led to this content.
    generation: u64,
    contents: FileContents,
    keys: Arc<OwnKeys>,
    trust_store: Arc<TrustStore>,
    revocation_lists: Option<Arc<[RevocationList]>>,
}

impl TlsContext {
    /// Reads all files. This blocks, for up to a few tenths of a second with encrypted stores.
    ///
    /// # Errors
    /// [`TlsError`] names the file, the setting or the missing provider, and the remedy.
    pub fn load(config: TlsConfig) -> Result<Self, TlsError> {
        let provider = select_cipher_suites(built_in_or_installed_provider()?, &config)?;
        let stores = parse_files(&config, &provider, FileContents::read(&config)?, 0)?;
        Ok(Self {
            provider: Arc::new(provider),
            stores: Mutex::new(Arc::new(stores)),
            connections: OpenConnections::default(),
            config,
        })
    }

    /// Reads the files again, and returns whether their content has changed. This blocks. Only
    /// [`close_distrusted`](Self::close_distrusted) affects open connections.
    ///
    /// # Errors
    /// As [`load`](Self::load), and if an invalid own certificate would replace a valid one. The
    /// context then keeps the old content of all files.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let contents = FileContents::read(&self.config)?;
        if contents == self.stores().contents {
            return Ok(false);
        }
        let generation = self.generation() + 1;
        let stores = Arc::new(parse_files(
            &self.config,
            &self.provider,
            contents,
            generation,
        )?);
        if let Some(store) = &self.config.key_store
            && self.stores().keys.has_valid_certificate()
            && !stores.keys.has_valid_certificate()
        {
            let problem = "its certificate has expired or is not valid yet";
            return Err(TlsError::file(&store.path, problem));
        }
        *self.stores.lock().unwrap_or_else(PoisonError::into_inner) = stores;
        Ok(true)
    }

    /// The number of reloads that have found a change.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.stores().generation
    }

    /// Ends the tracked connections whose peers the present files do not trust: their reads and
    /// writes fail. A date that has passed since the handshake ends no connection. This blocks.
    ///
    /// Call it regularly. It also forgets closed connections, and a handshake that began before a
    /// reload can end after it.
    pub fn close_distrusted(&self) -> Vec<DistrustedPeer> {
        let stores = self.stores();
        self.connections
            .close_distrusted(&stores.trust_store, stores.generation)
    }

    /// Like [`connect`](Self::connect), for a connection that
    /// [`close_distrusted`](Self::close_distrusted) can end.
    ///
    /// # Errors
    /// As [`connect`](Self::connect).
    pub async fn connect_tracked(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> io::Result<MaybeTlsStream> {
        let generation = self.generation();
        let stream = self.connect(host, stream).await?.into();
        self.connections.add(&stream, PeerRole::Server, generation);
        Ok(stream)
    }

    /// Like [`accept`](Self::accept), for a connection that
    /// [`close_distrusted`](Self::close_distrusted) can end.
    ///
    /// # Errors
    /// As [`accept`](Self::accept).
    pub async fn accept_tracked(
        &self,
        client_auth: ClientAuth,
        stream: TcpStream,
    ) -> io::Result<MaybeTlsStream> {
        let generation = self.generation();
        let stream = self.accept(client_auth, stream).await?.into();
        self.connections.add(&stream, PeerRole::Client, generation);
        Ok(stream)
    }

    /// Makes a client's handshake with the server at `host`, which is a name or an address.
    ///
    /// # Errors
    /// The text names the cause, such as a wrong name or an unknown CA.
    ///
    /// Cancel safety: dropping the future closes the stream.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let verifier = ServerVerifier {
            trust_store: Arc::clone(&self.stores().trust_store),
            verifies_host_name: self.config.verifies_host_name,
        };
        let host = self.config.server_name.as_deref().unwrap_or(host);
        self.connect_with(verifier, host, stream).await
    }

    /// Connects a server to its own client port, or to that of a server with similar files. This
    /// also trusts the own chain and checks no name, so send no secret over the connection.
    ///
    /// # Errors
    /// As [`connect`](Self::connect).
    pub async fn connect_for_probe<S>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let stores = self.stores();
        let trusted = stores
            .trust_store
            .certificates()
            .chain(stores.keys.chains().flatten());
        let verifier = ServerVerifier {
            trust_store: Arc::new(TrustStore::new(trusted.cloned(), None)),
            verifies_host_name: false,
        };
        self.connect_with(verifier, host, stream).await
    }

    async fn connect_with<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        verifier: ServerVerifier,
        host: &str,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&versions_of(&self.provider))
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::<OwnKeys>::clone(&self.stores().keys));
        config.resumption = Resumption::disabled();
        handshake::connect(Arc::new(config), host, stream).await
    }

    /// Makes a server's handshake.
    ///
    /// # Errors
    /// The text names the cause, such as an expired certificate or a client without TLS.
    ///
    /// Cancel safety: dropping the future closes the stream.
    pub async fn accept<S>(&self, client_auth: ClientAuth, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let stores = self.stores();
        let has_trust_store = self.config.trust_store.is_some();
        let trust_store = has_trust_store.then(|| Arc::clone(&stores.trust_store));
        let verifier = ClientVerifier::new(trust_store.unwrap_or_default(), client_auth);
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&versions_of(&self.provider))
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::<OwnKeys>::clone(&stores.keys));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let accepting = TlsAcceptor::from(Arc::new(config)).accept(stream);
        match accepting.into_fallible().await {
            Ok(stream) => Ok(stream.into()),
            Err((error, mut stream)) => {
                // Closing a socket with unread input would discard the alert.
                _ = stream.shutdown().await;
                _ = timeout(ALERT_TIMEOUT, copy(&mut stream, &mut sink())).await;
                Err(explain(error))
            }
        }
    }

    /// Checks that [`accept`](Self::accept) has a cipher suite for one of the own keys.
    ///
    /// # Errors
    /// [`TlsError::Settings`] names the remedy.
    pub fn check_key_type(&self) -> Result<(), TlsError> {
        let suites = &self.provider.cipher_suites;
        let key = self.stores().keys.choose(|own| {
            suites
                .iter()
                .any(|suite| suite.usable_for_signature_algorithm(own.key.algorithm()))
        });
        let text = "no cipher suite fits the type of the key: in TLS 1.2, an RSA key needs a suite \
                    with ECDHE_RSA, and other keys need ECDHE_ECDSA";
        key.map(drop)
            .ok_or_else(|| TlsError::Settings(text.to_owned()))
    }

    /// Checks whether [`accept`](Self::accept) would trust a client with this chain.
    ///
    /// # Errors
    /// A text that completes a sentence that begins with "the certificate".
    pub fn verify_client(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        if self.config.trust_store.is_none() {
            return Err("is not trusted without a trust store".to_owned());
        }
        self.verify(chain, PeerRole::Client)
    }

    /// Checks whether [`connect`](Self::connect) would trust this chain, apart from its names.
    ///
    /// # Errors
    /// As [`verify_client`](Self::verify_client).
    pub fn verify_server(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        self.verify(chain, PeerRole::Server)
    }

    fn verify(&self, chain: &[CertificateDer<'_>], role: PeerRole) -> Result<(), String> {
        let (leaf, others) = chain.split_first().ok_or("is missing")?;
        let verified = self
            .stores()
            .trust_store
            .verify(leaf, others, role, UnixTime::now());
        verified.map_err(|problem| describe_problem(&problem))
    }

    /// The chain that a handshake would show now. It is empty without a key store.
    #[must_use]
    pub fn own_chain(&self) -> Vec<CertificateDer<'static>> {
        let key = self.stores().keys.choose(|_| true);
        key.map_or_else(Vec::new, |key| key.cert.clone())
    }

    /// The entries of the trust store. The CAs of the system are not among them.
    #[must_use]
    pub fn trusted_certificates(&self) -> Vec<CertificateInfo> {
        let stores = self.stores();
        let entries = stores.trust_store.certificates();
        let entries = entries.filter(|_| self.config.trust_store.is_some());
        entries
            .filter_map(|der| CertificateInfo::parse(der))
            .collect()
    }

    /// When the first own certificate or revocation list expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn first_expiry_s(&self) -> Option<i64> {
        let chain = self.own_chain();
        let own = chain.iter().filter_map(|der| CertificateInfo::parse(der));
        own.map(|info| info.not_after_s)
            .chain(self.first_list_expiry_s())
            .min()
    }

    /// When the first revocation list expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn first_list_expiry_s(&self) -> Option<i64> {
        let stores = self.stores();
        let lists = stores.revocation_lists.iter().flat_map(|lists| &**lists);
        lists.filter_map(RevocationList::next_update_s).min()
    }

    /// The settings.
    #[must_use]
    pub const fn config(&self) -> &TlsConfig {
        &self.config
    }

    fn stores(&self) -> Arc<LoadedStores> {
        Arc::clone(&self.stores.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl fmt::Debug for TlsContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TlsContext").field(&self.config).finish()
    }
}

fn parse_files(
    config: &TlsConfig,
    provider: &CryptoProvider,
    contents: FileContents,
    generation: u64,
) -> Result<LoadedStores, TlsError> {
    let keys = match &config.key_store {
        Some(store) => OwnKeys::new(parse_store(store, &contents)?, provider)
            .map_err(|problem| TlsError::file(&store.path, problem))?,
        None => OwnKeys::default(),
    };
    let trusted = match &config.trust_store {
        Some(store) => Some(parse_store(store, &contents)?.trusted)
            .filter(|trusted| !trusted.is_empty())
            .ok_or_else(|| TlsError::file(&store.path, NOTHING_TRUSTED))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let parse_lists = |path: &PathBuf| {
        let lists = RevocationList::parse_all(path, contents.get(path));
        lists
            .map(Arc::from)
            .map_err(|error| TlsError::file(path, error))
    };
    let revocation_lists = config.crl_file.as_ref().map(parse_lists).transpose()?;
    Ok(LoadedStores {
        generation,
        contents,
        keys: Arc::new(keys),
        trust_store: Arc::new(TrustStore::new(trusted, revocation_lists.clone())),
        revocation_lists,
    })
}

fn parse_store(store: &StoreFile, contents: &FileContents) -> Result<StoreEntries, TlsError> {
    let read_password = |path: &PathBuf| {
        let text = zk_text::decode_exactly(contents.get(path));
        text.map_err(|_| TlsError::file(path, zk_text::UNDECODABLE))
    };
    let from_file = store
        .password_file
        .as_ref()
        .map(read_password)
        .transpose()?;
    let password = match &from_file {
        Some(text) => text.trim_end_matches(['\r', '\n']),
        None => &store.password,
    };
    let parse = |path: &Path| {
        let entries = StoreEntries::parse(path, contents.get(path), password);
        entries.map_err(|problem| TlsError::file(path, problem))
    };
    let mut entries = parse(&store.path)?;
    if let Some(path) = &store.key_file {
        entries.keys.extend(parse(path)?.keys);
    }
    Ok(entries)
}
