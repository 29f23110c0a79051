//! Takes the place of the module `java` in a build without that feature. No context can be loaded,
//! so a server refuses all TLS settings, and its code needs no conditional compilation.
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::must_use_candidate,
    reason = "the build with the feature documents these methods"
)]

use std::io;

use tokio::net::TcpStream;

use crate::{
    CertificateDer, CertificateInfo, ClientAuth, DistrustedPeer, MaybeTlsStream, TlsConfig,
    TlsError, TlsStream,
};

/// Has no values without the feature `java`.
#[derive(Debug)]
pub enum TlsContext {}

impl TlsContext {
    pub fn load(_: TlsConfig) -> Result<Self, TlsError> {
        let text = "this build has no TLS: enable the cargo feature tls of zk-server or zk-testkit";
        Err(TlsError::Settings(text.to_owned()))
    }

    pub fn reload(&self) -> Result<bool, TlsError> {
        match *self {}
    }

    pub fn generation(&self) -> u64 {
        match *self {}
    }

    pub fn close_distrusted(&self) -> Vec<DistrustedPeer> {
        match *self {}
    }

    pub async fn connect_tracked(&self, _: &str, _: TcpStream) -> io::Result<MaybeTlsStream> {
        match *self {}
    }

    pub async fn accept_tracked(&self, _: ClientAuth, _: TcpStream) -> io::Result<MaybeTlsStream> {
        match *self {}
    }

    pub async fn connect<S>(&self, _: &str, _: S) -> io::Result<TlsStream<S>> {
        match *self {}
    }

    pub async fn connect_for_probe<S>(&self, _: &str, _: S) -> io::Result<TlsStream<S>> {
        match *self {}
    }

    pub async fn accept<S>(&self, _: ClientAuth, _: S) -> io::Result<TlsStream<S>> {
        match *self {}
    }

    pub fn check_key_type(&self) -> Result<(), TlsError> {
        match *self {}
    }

    pub fn verify_client(&self, _: &[CertificateDer<'_>]) -> Result<(), String> {
        match *self {}
    }

    pub fn verify_server(&self, _: &[CertificateDer<'_>]) -> Result<(), String> {
        match *self {}
    }

    pub fn own_chain(&self) -> Vec<CertificateDer<'static>> {
        match *self {}
    }

    pub fn trusted_certificates(&self) -> Vec<CertificateInfo> {
        match *self {}
    }

    pub fn first_expiry_s(&self) -> Option<i64> {
        match *self {}
    }

    pub fn first_list_expiry_s(&self) -> Option<i64> {
        match *self {}
    }

    pub const fn config(&self) -> &TlsConfig {
        match *self {}
    }
}

impl CertificateInfo {
    /// Returns `None`, because the parser belongs to the feature `java`.
    pub const fn parse(_: &[u8]) -> Option<Self> {
        None
    }
}
