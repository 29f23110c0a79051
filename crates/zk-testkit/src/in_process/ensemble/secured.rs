//! The settings of an ensemble with mutual TLS and SASL.

use std::path::Path;

use zk_client::ClientConfig;
use zk_server::Config;
use zk_server::config::{ClientLogin, ServerLogin};
use zk_tls::GeneratedFiles;

use crate::Error;

/// The members keep a port without TLS for `Ensemble::expire_session`. No relay leads to it.
pub(super) fn secure(
    dir: &Path,
    server: &mut Config,
    client: &mut ClientConfig,
) -> Result<(), Error> {
    let files = GeneratedFiles::create_or_reuse(dir)?;
    server.use_tls(&files.server_config(), 0);
    server.core.auth.sasl_enabled = true;
    server.sasl.clients = Some(ServerLogin::digest_md5([("client", "client-password")]));
    server.sasl.peers = Some(ServerLogin::digest_md5([("server", "server-password")]));
    server.sasl.own_login = Some(ClientLogin::digest_md5("server", "server-password"));
    server.sasl.requires_peer_login = true;
    client.java_tls = Some(files.client_config());
    client.sasl = Some(ClientLogin::digest_md5("client", "client-password"));
    Ok(())
}
