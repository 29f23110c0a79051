//! Ensembles that are installed and secured with the commands of `tls-and-sasl.md`.
//!
//! All ports have TLS, the plain port is closed, and servers and clients must authenticate with
//! SASL. Commands of a [`GuidePage`] have the variables of the section "Connect". Other clients use
//! [`Ensemble::address`], which is then a [gateway](super::gateway).

use std::fs;
use std::time::Duration;

use super::gateway::SecureGateways;
use super::{Ensemble, EnsembleSettings};
use crate::{GuidePage, ServerKind};

/// The file is a symbolic link to `deploy/zoo.cfg`, so that `cargo package` includes it.
const SHIPPED_CONFIG: &str = include_str!("zoo.cfg");
const MEMBER_LINES: &str = "server.1=zk1:2888:3888
server.2=zk2:2888:3888
server.3=zk3:2888:3888
reconfigEnabled=true
quorumListenOnAllIPs=true
admin.serverAddress=0.0.0.0
";
/// The members share one machine, so none may listen on all interfaces.
const SECURE_ADDRESS_LINE: &str = "secureClientPortAddress=$host\n";

impl Ensemble {
    /// Installs all members, and secures those that do not join later. Starts no member.
    ///
    /// # Panics
    /// If a command of the page fails.
    #[must_use]
    pub fn new_secured(settings: &EnsembleSettings) -> Self {
        let mut ensemble = Self::new(settings);
        let has_apache = settings
            .members
            .iter()
            .any(|(kind, _)| *kind == ServerKind::Apache);
        for sid in ensemble.sids() {
            if has_apache {
                ensemble.add_settings_for_apache(sid);
            }
            ensemble.install_package(sid);
        }
        let sids = settings.initial_sids();
        let mut page = GuidePage::read("docs/operators/tls-and-sasl.md")
            .replace("openssl rand -hex 24 > super", "echo golden > super")
            .replace(MEMBER_LINES, &member_lines(settings, has_apache))
            .replace("enable zk-server && systemctl restart", "enable");
        if has_apache {
            // Apache's server expects the address from which a member connects.
            page = page.replace("DNS:$host", "DNS:$host,IP:127.0.0.1");
        }
        let hosts: Vec<_> = sids.iter().map(|sid| format!("zk{sid}")).collect();
        let mut page = page.replace("zk1 zk2 zk3", &hosts.join(" "));
        for heading in [
            "Before you begin",
            "Create the super user",
            "Create a CA",
            "Give each server its files",
            "Secure a new ensemble",
        ] {
            page.follow(heading, &mut ensemble);
        }
        let commands = page.commands("Connect");
        let variables = commands.first().expect("a section has commands");
        page.run(variables, &mut ensemble);
        let servers: Vec<_> = hosts.iter().map(|host| format!("{host}:2281")).collect();
        let export = format!("export ZK_SERVER={}", servers.join(","));
        page.run(&export, &mut ensemble);

        let addresses = ensemble.sids().into_iter();
        let addresses = addresses.map(|sid| ensemble.subnet.gateway_address(sid));
        let addresses: Vec<_> = addresses.collect();
        ensemble.gateways = Some(SecureGateways::start(&addresses, ensemble.directory()));
        ensemble
    }

    /// Starts a [secured](Self::new_secured) ensemble, and waits until it serves.
    ///
    /// # Panics
    /// If it does not serve within a minute.
    #[must_use]
    pub fn start_secured(settings: &EnsembleSettings) -> Self {
        let mut ensemble = Self::new_secured(settings);
        let sids = settings.initial_sids();
        ensemble.spawn_each(&sids);
        ensemble.wait_until_serving(&sids, Duration::from_secs(60));
        ensemble
    }

    /// Leaves the directory of a stopped member as the installation of the package does: with the
    /// shipped `zoo.cfg`, and without an id. The file also has the settings of the test, except for
    /// the members and the whitelist. The harness no longer writes it.
    ///
    /// # Panics
    /// If the member runs.
    pub fn install_package(&mut self, sid: u8) {
        let member = self.member_mut(sid);
        assert!(member.process.is_none(), "member {sid} runs");
        let settings = &mut member.settings;
        settings.keeps_config_file = true;
        let directory = &settings.data_dir;
        let mut config = SHIPPED_CONFIG.replace("/var/lib/zk-server", &directory.to_string_lossy());
        for line in &settings.lines {
            if !line.starts_with("server.") && !line.starts_with("4lw.") {
                config.extend([line, "\n"]);
            }
        }
        fs::remove_dir_all(directory).expect("the directory is ours");
        fs::create_dir(directory).expect("the directory is ours");
        fs::write(directory.join("zoo.cfg"), config).expect("the directory is ours");
    }

    /// Apache's server has TLS only with Netty, and reads the JAAS file only from a flag.
    fn add_settings_for_apache(&mut self, sid: u8) {
        let jaas = self.data_dir(sid).join("jaas.conf");
        let netty = "org.apache.zookeeper.server.NettyServerCnxnFactory";
        self.configure(sid, |settings| {
            settings
                .set("serverCnxnFactory", netty)
                .with_system_property("java.security.auth.login.config", &jaas.to_string_lossy())
        });
    }
}

fn member_lines(settings: &EnsembleSettings, has_apache: bool) -> String {
    let mut lines = SECURE_ADDRESS_LINE.to_owned();
    if settings.is_standalone {
        return lines;
    }
    for sid in settings.initial_sids() {
        lines += &format!("server.{sid}=zk{sid}:2888:3888\n");
    }
    if !has_apache {
        lines += "reconfigEnabled=true\n";
    }
    lines
}
