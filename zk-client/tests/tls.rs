//! TLS against real servers, and the warnings for operators. The crypto provider and the subscriber
//! belong to the whole process, so only one test installs each.
#![expect(clippy::unwrap_used, reason = "a test")]
#![expect(deprecated, reason = "the provider ring builds fastest")]

mod captured_log;

use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use captured_log::CapturedLog;
use tokio::sync::watch;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;
use zk_client::rustls::crypto::ring;
use zk_client::rustls::pki_types::pem::PemObject as _;
use zk_client::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zk_client::{
    ClientBuilder, ClientLogin, ErrorKind, HostPort, Resolve, TlsConfig, async_trait, rustls,
};
use zk_testkit::Ensemble;

#[tokio::test]
async fn the_application_chooses_the_crypto_provider() {
    let ensemble = Ensemble::builder(3).secured().start().await.unwrap();
    let mut config = ensemble.client_config();
    let files = config.java_tls.take().unwrap();
    let builder = ClientBuilder::from_config(config);

    let with_rustls = builder.clone().rustls_config(build_rustls_config(&files));
    assert_presents_certificate(with_rustls.clone()).await;
    let error = with_rustls.tls(files.clone()).connect().await.unwrap_err();
    assert!(error.to_string().contains("set only one of"), "{error}");

    let with_files = builder.tls(files);
    let error = with_files.clone().connect().await.unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::InvalidCredentials(_)));
    assert!(error.to_string().contains("install_default"), "{error}");
    ring::default_provider().install_default().unwrap();
    assert_presents_certificate(with_files).await;
}

fn build_rustls_config(files: &TlsConfig) -> rustls::ClientConfig {
    let ca_path = &files.trust_store.as_ref().unwrap().path;
    let ca = CertificateDer::from_pem_file(ca_path).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(ca).unwrap();

    let own_path = &files.key_store.as_ref().unwrap().path;
    let certificate = CertificateDer::from_pem_file(own_path).unwrap();
    let key = PrivateKeyDer::from_pem_file(own_path).unwrap();
    rustls::ClientConfig::builder_with_provider(ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate], key)
        .unwrap()
}

async fn assert_presents_certificate(builder: ClientBuilder) {
    let zk = builder.connect().await.unwrap();
    let identities = zk.who_am_i().await.unwrap();
    assert!(identities.iter().any(|identity| identity.id == "CN=client"));
}

/// The lease outlives the runtime, so the client must encrypt and send its last bytes without one.
#[tokio::test]
async fn the_end_of_the_runtime_closes_the_session_after_its_last_lease() {
    const HOUR: Duration = Duration::from_secs(3600);
    let servers = Ensemble::builder(3).settings(|config| config.core.session_timeout_max = HOUR);
    let ensemble = servers.secured().start().await.unwrap();
    let mut config = ensemble.client_config();
    config.session_timeout = HOUR;
    let files = config.java_tls.take().unwrap();
    let builder = ClientBuilder::from_config(config).rustls_config(build_rustls_config(&files));
    let observer = builder.clone().connect().await.unwrap();

    let work = async move {
        let builder = builder.runtime(tokio::runtime::Handle::current());
        let zk = builder.connect().await.unwrap();
        zk.create("/alive", "").ephemeral().await.unwrap();
        zk.session().lease()
    };
    let run = move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap().block_on(work)
    };
    drop(tokio::task::spawn_blocking(run).await.unwrap());

    let deleted = tokio::time::timeout(HOUR / 30, observer.wait_until_deleted("/alive"));
    deleted.await.expect("the session is closed").unwrap();
}

/// Finds each name except `unknown` at one address, and counts the lookups.
#[derive(Debug)]
struct CountingResolver {
    address: SocketAddr,
    lookups: watch::Sender<usize>,
}

#[async_trait]
impl Resolve for CountingResolver {
    async fn resolve(&self, name: &HostPort) -> io::Result<Vec<SocketAddr>> {
        self.lookups.send_modify(|count| *count += 1);
        match name.host.as_str() {
            "unknown" => Ok(Vec::new()),
            _ => Ok(vec![self.address]),
        }
    }
}

#[tokio::test]
async fn each_problem_is_logged_once_with_the_name_of_its_server() {
    let log = CapturedLog::default();
    let filter = Targets::new().with_target("zk_client", LevelFilter::WARN);
    let writer = Mutex::new(log.clone());
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(writer);
    subscriber.finish().with(filter).init();
    let assert_one_warning = |server: &str, reason: &str| {
        let text = log.read();
        let server = format!("server={server}");
        let is_warning = |line: &&str| line.contains(&server) && line.contains(reason);
        assert_eq!(text.lines().filter(is_warning).count(), 1, "{text}");
    };

    let mut ensemble = Ensemble::builder(3).secured().start().await.unwrap();
    let mut config = ensemble.client_config();
    let files = config.java_tls.take().unwrap();
    let address = ensemble.member(1).address();
    let (lookups, mut lookup_count) = watch::channel(0);
    let plain = ClientBuilder::from_config(config)
        .servers("localhost")
        .resolver(CountingResolver { address, lookups })
        .backoff(Duration::from_millis(1))
        .max_backoff(Duration::from_millis(5));
    let secure = plain.clone().java_tls(files.clone());

    // One server works. After each expiry, the client tries the other two before it.
    let builder = secure.clone().servers("localhost,misnamed,unknown");
    let zk = builder.connect().await.unwrap();
    for _ in 0..3 {
        let session = zk.live_session().await.unwrap();
        ensemble.expire_session(session.id()).await.unwrap();
        session.ended().await;
    }
    let _report = zk.close(Duration::ZERO).await;
    assert_one_warning("misnamed", "has the wrong name");
    assert_one_warning("unknown", "no address");
    assert!(!log.read().contains("server=localhost"), "{}", log.read());

    let mut without_keys = files;
    without_keys.key_store = None;
    let wrong_login = ClientLogin::digest_md5("client", "wrong");
    for (builder, reason) in [
        (plain.clone(), "expects TLS"),
        (plain.java_tls(without_keys), "a client certificate"),
        (secure.sasl(wrong_login), "refused the login"),
    ] {
        let enough = *lookup_count.borrow() + 4;
        tokio::select! {
            biased;
            _ = lookup_count.wait_for(|count| *count >= enough) => {}
            result = builder.connect() => panic!("{result:?}"),
        }
        assert_one_warning("localhost", reason);
    }
}
