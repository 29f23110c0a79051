//! The options that all commands share, and the client settings that follow from them.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use zk_client::__private::ConnectString;
use zk_client::ClientConfig;

use crate::acl::{AclArgument, parse_acl_argument};
use crate::client_config::ClientProperties;
use crate::credentials::{check_login, parse_auth, read_logins};
use crate::error::CliError;
use crate::local_server;
use crate::parse::parse_zkcli_duration;
use crate::security::{Connector, SecurityOptions};

/// Options of every command. Global ones can stand before or after the command. `--auth`, which can
/// be repeated, and `-r`, which some commands use for themselves, must stand before it.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Common options")]
pub(crate) struct GlobalOptions {
    /// Servers, and optionally a path that is the root of all others: host:port,host:port/path
    #[arg(
        long,
        global = true,
        env = "ZK_SERVER",
        default_value = local_server::default_address(),
        value_name = "LIST"
    )]
    pub(crate) server: String,
    /// Print JSON, one document per line. Zxids and session ids are text, such as "0x1f"
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// The session timeout, such as 10s. It also limits the wait for a server and for each reply. A
    /// number without a unit is in milliseconds
    #[arg(
        long,
        global = true,
        default_value = "30s",
        value_parser = parse_zkcli_duration,
        value_name = "D"
    )]
    pub(crate) timeout: Duration,
    /// Authenticate with this identity, such as digest:user:password. Can be repeated. Other users
    /// of this machine can read it while zk starts, so prefer --auth-file or the variable ZK_AUTH
    #[arg(
        id = "logins",
        long = "auth",
        global = true,
        value_parser = parse_auth,
        value_name = "SCHEME:AUTH"
    )]
    pub(crate) auth: Vec<(String, String)>,
    /// Authenticate with the identities in this file, one SCHEME:AUTH per line
    #[arg(long, global = true, env = "ZK_AUTH_FILE", value_name = "FILE")]
    pub(crate) auth_file: Option<PathBuf>,
    /// Where recipes try first to keep their markers, instead of /.zk-markers
    #[arg(long, global = true, env = "ZK_MARKER_DIRECTORY", value_name = "PATH")]
    pub(crate) marker_directory: Option<String>,
    /// The ACL of new znodes, such as auth::cdrw,sasl:app:r. Without it, recipes copy the ACL of
    /// their path, and other znodes are open
    #[arg(
        long,
        global = true,
        env = "ZK_DEFAULT_ACL",
        value_parser = parse_acl_argument,
        value_name = "ACL"
    )]
    pub(crate) default_acl: Option<AclArgument>,
    /// The result of [`Self::logins`]. The file may be a pipe, which zk can read only once.
    #[arg(skip)]
    pub(crate) known_logins: Arc<OnceLock<Vec<(String, String)>>>,
    /// Also connect to a read-only server, which has lost its quorum
    #[arg(short, long)]
    pub(crate) read_only: bool,
    /// A file with client settings for zkCli, such as zookeeper.client.secure=true. zk also reads
    /// the -D flags in CLIENT_JVMFLAGS and JVMFLAGS
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) client_configuration: Option<PathBuf>,
    /// Wait for a server for up to --timeout even if none is running. `lock` and `elect` always do
    #[arg(long, global = true)]
    pub(crate) waitforconnection: bool,
    /// Send only the requests of Apache ZooKeeper. ClickHouse Keeper needs this option
    #[arg(long, global = true)]
    pub(crate) no_extensions: bool,
    /// The value of `--disconnect-timeout`, which only the commands for locks have.
    #[arg(skip)]
    pub(crate) disconnect_timeout: Option<Duration>,
    /// Whether the wait for the first session has no time limit, as for `cron`.
    #[arg(skip)]
    pub(crate) waits_forever: bool,
    #[command(flatten)]
    pub(crate) security: SecurityOptions,
}

impl GlobalOptions {
    /// The settings of a client with these options.
    pub(crate) fn client_config(&self) -> Result<ClientConfig, CliError> {
        let mut config = ClientConfig::default();
        config.session_timeout = self.timeout;
        config.disconnect_timeout = self.disconnect_timeout;
        config.connect_timeout = if self.waits_forever {
            Duration::MAX
        } else {
            self.timeout
        };
        config.request_timeout = Some(self.timeout);
        config.read_only = self.read_only;
        config.extensions = !self.no_extensions;
        if let Some(directory) = &self.marker_directory {
            config.marker_directory.clone_from(directory);
        }
        let properties = self.client_properties()?;
        self.security.apply(properties, &mut config)?;
        if config.sasl.is_some() {
            self.check_tls_for_login()?;
        }
        Ok(config)
    }

    fn client_properties(&self) -> Result<ClientProperties, CliError> {
        let defaults = local_server::properties_for(&self.server);
        ClientProperties::read(defaults, self.client_configuration.as_deref())
    }

    /// The logins of `--auth`, of the variable and of the file.
    pub(crate) fn logins(&self) -> Result<Vec<(String, String)>, CliError> {
        if let Some(logins) = self.known_logins.get() {
            return Ok(logins.clone());
        }
        for (scheme, auth) in &self.auth {
            check_login(scheme, auth)
                .map_err(|error| CliError::Usage(format!("--auth: {error}")))?;
        }
        let logins = [self.auth.clone(), read_logins(self.auth_file.as_deref())?].concat();
        if !logins.is_empty() {
            self.check_tls_for_login()?;
        }
        Ok(self.known_logins.get_or_init(|| logins).clone())
    }

    /// Refuses a login in plain text, if the settings suggest that the user expects TLS.
    pub(crate) fn check_tls_for_login(&self) -> Result<(), CliError> {
        let properties = self.client_properties()?;
        if properties.suggests_tls() && !self.security.uses_tls() {
            let text = "refusing to authenticate without TLS, because there are TLS settings: set \
                        zookeeper.client.secure to true or false";
            return Err(CliError::Usage(text.to_owned()));
        }
        Ok(())
    }

    /// Opens connections with the TLS settings of a client.
    pub(crate) fn connector(&self) -> Result<Connector, CliError> {
        Connector::new(self.client_config()?.java_tls)
    }

    /// The servers and the path below which to work.
    pub(crate) fn servers(&self) -> Result<ConnectString, CliError> {
        let servers = self.server.parse();
        servers.map_err(|error| CliError::Usage(format!("--server: {error}")))
    }
}
