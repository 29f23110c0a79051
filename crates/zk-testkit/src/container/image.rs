//! One server as an image of `testcontainers`.

use std::borrow::Cow;
use std::net::Ipv4Addr;

use testcontainers::core::{
    CmdWaitFor, ContainerPort, ContainerState, ExecCommand, ImageSelection, WaitFor,
};
use testcontainers::{Image, TestcontainersError};

pub(super) const DEFAULT_NAME: &str = "zookeeper";
pub(super) const DEFAULT_TAG: &str = "3.9";

/// One server, as an [`Image`]. Its start completes when the server serves clients.
///
/// The image is `zookeeper:3.9`. `with_name` and `with_tag` choose another image with the same
/// variables and paths, and `with_env_var` sets these variables.
///
/// ```no_run
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// use zk_testkit::container::ZooKeeper;
/// use zk_testkit::container::testcontainers::{ImageExt, runners::AsyncRunner};
///
/// let server = ZooKeeper::default().with_name("zk-server").with_tag("latest").start().await?;
/// let host = server.get_host().await?;
/// let port = server.get_host_port_ipv4(ZooKeeper::CLIENT_PORT).await?;
/// let zk = zk_client::Client::connect(format!("{host}:{port}")).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Default)]
pub struct ZooKeeper {
    /// The address of a server in an ensemble. `testcontainers` cannot choose an address, so the
    /// container gets this one after its start. The server must not bind its ports before that.
    pub(super) fixed_address: Option<Ipv4Addr>,
}

impl ZooKeeper {
    /// The port for clients, inside the container.
    pub const CLIENT_PORT: u16 = 2181;
}

impl Image for ZooKeeper {
    fn name(&self) -> &str {
        DEFAULT_NAME
    }

    fn image_selection(&self) -> ImageSelection {
        ImageSelection::from_tag(DEFAULT_TAG)
    }

    fn expose_ports(&self) -> &[ContainerPort] {
        &[ContainerPort::Tcp(Self::CLIENT_PORT)]
    }

    fn entrypoint(&self) -> Option<&str> {
        self.fixed_address.map(|_| "sh")
    }

    fn cmd(&self) -> impl IntoIterator<Item = impl Into<Cow<'_, str>>> {
        self.fixed_address.into_iter().flat_map(|address| {
            let script = format!(
                "until grep -qwF {address} /proc/net/fib_trie; do sleep 0.1; done
                 exec /docker-entrypoint.sh zkServer.sh start-foreground"
            );
            ["-c".to_owned(), script]
        })
    }

    /// The images share no log line and no health check, so `exec_before_ready` waits instead.
    fn ready_conditions(&self) -> Vec<WaitFor> {
        Vec::new()
    }

    fn exec_before_ready(
        &self,
        _: ContainerState,
    ) -> Result<Vec<ExecCommand>, TestcontainersError> {
        // A server in an ensemble cannot serve clients before the other servers have started.
        if self.fixed_address.is_some() {
            return Ok(Vec::new());
        }
        let script = "until zkServer.sh status >/dev/null 2>&1; do sleep 0.1; done";
        let command = ExecCommand::new(["sh", "-c", script]);
        Ok(vec![
            command.with_cmd_ready_condition(CmdWaitFor::exit_code(0)),
        ])
    }
}
