//! Errors of files and handshakes, in words that name the remedy.

use std::io;
use std::path::{Path, PathBuf};

use rustls::{AlertDescription, CertificateError, Error};

use crate::provider::PROVIDER_ADVICE;

/// The reason why settings or files cannot be used. It never contains a secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The settings allow no connection.
    #[error("{0}")]
    Settings(String),
    /// A file cannot be read or used.
    #[error("{}: {problem}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong, and what the operator can do.
        problem: String,
    },
}

impl TlsError {
    pub(crate) fn file(path: &Path, problem: impl std::fmt::Display) -> Self {
        Self::File {
            path: path.to_owned(),
            problem: problem.to_string(),
        }
    }
}

/// Rewrites an error of a TLS stream, so that it names the cause. Other errors stay as they are.
///
/// In TLS 1.3, a client learns only with its first read that the server has refused it.
#[must_use]
pub fn explain(error: io::Error) -> io::Error {
    let text = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(problem)) => {
            format!("the peer's certificate {}", describe_problem(problem))
        }
        Some(Error::AlertReceived(alert)) => describe_alert(*alert),
        Some(Error::NoCertificatesPresented) => {
            format!("the peer has presented no certificate{PROVIDER_ADVICE}")
        }
        Some(Error::InvalidMessage(_)) => "the peer does not speak TLS on this port".to_owned(),
        Some(Error::PeerIncompatible(detail)) => {
            format!("no common TLS version, cipher suite or key type ({detail:?}){PROVIDER_ADVICE}")
        }
        // rustls looks for a key before it compares the cipher suites.
        Some(Error::General(text)) if text.starts_with("no server certificate") => {
            "no common cipher suite or key type, or no key store".to_owned()
        }
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}

/// Completes a sentence that begins with "the certificate".
pub(crate) fn describe_problem(problem: &CertificateError) -> String {
    match problem {
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            let expected = expected.to_str();
            return format!("has the wrong name: it names {presented:?}, expected {expected}");
        }
        // Our verifier puts a text into an `io::Error`. rustls reports only a code.
        CertificateError::Other(other) if other.0.is::<io::Error>() => return other.0.to_string(),
        CertificateError::Other(other) => {
            return format!("breaks a rule of rustls ({other}): replace it, or try java_tls");
        }
        CertificateError::NotValidForName => "has the wrong name",
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet: check the clocks"
        }
        CertificateError::UnknownIssuer => "has an unknown CA: add its CA to the trust store",
        CertificateError::BadSignature => "does not fit the key or the CA that has signed",
        CertificateError::Revoked => "is revoked",
        CertificateError::UnknownRevocationStatus
        | CertificateError::ExpiredRevocationListContext { .. } => {
            "has a CA without a current revocation list"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is not for this use: it needs digitalSignature, and serverAuth or clientAuth"
        }
        CertificateError::UnhandledCriticalExtension => "has an unknown critical extension",
        CertificateError::BadEncoding => "is malformed",
        other => return format!("is refused: {other}"),
    }
    .to_owned()
}

fn describe_alert(alert: AlertDescription) -> String {
    let cause = match alert {
        AlertDescription::CertificateRequired => "it requires a client certificate",
        AlertDescription::CertificateExpired => "our certificate has expired or is not valid yet",
        AlertDescription::CertificateRevoked => "our certificate is revoked",
        AlertDescription::UnknownCA => {
            "our certificate has an unknown CA, or the peer's revocation list has expired"
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::DecryptError => "it does not accept our certificate, or requires one",
        AlertDescription::ProtocolVersion => "there is no common TLS version",
        _ => &format!(
            "check the TLS versions, the cipher suites, and the peer's log{PROVIDER_ADVICE}"
        ),
    };
    format!("the peer has refused the TLS handshake with {alert:?}: {cause}")
}
