//! A CA and certificates for development and tests.
#![expect(clippy::disallowed_methods, reason = "it writes the files")]

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::TlsConfig;

/// PEM files for servers and clients on this machine. The key of the CA is not kept.
///
/// ```
/// # let dir = tempfile::tempdir()?;
/// let files = zk_tls::GeneratedFiles::create_or_reuse(dir.path())?;
/// zk_tls::TlsContext::load(files.client_config())?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct GeneratedFiles {
    /// The certificate of the CA.
    pub ca: PathBuf,
    /// The key and the certificate for `localhost`, `127.0.0.1` and `::1`.
    pub server: PathBuf,
    /// The key and the certificate of the client `CN=client`.
    pub client: PathBuf,
}

impl GeneratedFiles {
    /// Creates the files in `dir`, unless all of them exist.
    ///
    /// # Errors
    /// If the files cannot be written.
    pub fn create_or_reuse(dir: &Path) -> io::Result<Self> {
        let paths = ["ca.pem", "server.pem", "client.pem"].map(|name| dir.join(name));
        if !paths.iter().all(|path| path.exists()) {
            fs::create_dir_all(dir)?;
            for (path, text) in paths.iter().zip(generate().map_err(io::Error::other)?) {
                let mut options = OpenOptions::new();
                #[cfg(unix)]
                std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
                let mut file = options.write(true).create(true).truncate(true).open(path)?;
                file.write_all(text.as_bytes())?;
            }
        }
        let [ca, server, client] = paths;
        Ok(Self { ca, server, client })
    }

    /// The settings of the client.
    #[must_use]
    pub fn client_config(&self) -> TlsConfig {
        TlsConfig::default()
            .trust_store(&self.ca)
            .key_store(&self.client)
    }

    /// The settings of a server.
    #[must_use]
    pub fn server_config(&self) -> TlsConfig {
        self.client_config().key_store(&self.server)
    }
}

fn generate() -> Result<[String; 3], rcgen::Error> {
    let describe = |name: &str, hosts: &[&str]| {
        let hosts: Vec<String> = hosts.iter().map(|&host| host.into()).collect();
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name.push(DnType::CommonName, name);
        Ok::<_, rcgen::Error>(params)
    };
    let mut ca = describe("CA for development", &[])?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;
    let issue = |name, hosts| {
        let key = KeyPair::generate()?;
        let certificate = describe(name, hosts)?.signed_by(&key, &ca)?;
        Ok::<_, rcgen::Error>(certificate.pem() + &key.serialize_pem())
    };
    let server = issue("server", &["localhost", "127.0.0.1", "::1"])?;
    Ok([ca.pem(), server, issue("client", &[])?])
}
