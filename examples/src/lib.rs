//! Code that the example programs share. It starts a server if the arguments name none, and it
//! merges the output of several processes into one timeline.

mod timeline;

pub use timeline::{OutputLine, ProcessTimeline};

use tracing_subscriber::filter::LevelFilter;
use zk_testkit::TestServer;

/// The servers that an example uses.
#[derive(Debug)]
pub struct ExampleServers {
    /// The addresses of the servers, in the form that clients expect.
    pub addresses: String,
    _own_server: Option<TestServer>,
}

/// Parses the arguments `[SERVERS [ROLE…]]` of an example. The role determines the part that this
/// process plays. It is empty for the process that runs the whole example. Without servers, this
/// function starts one in this process. That server stops when the returned value is dropped.
///
/// # Errors
/// An error if the server does not start.
pub async fn parse_arguments() -> anyhow::Result<(ExampleServers, Vec<&'static str>)> {
    let mut args = std::env::args().skip(1);
    let servers = match args.next() {
        Some(addresses) => ExampleServers {
            addresses,
            _own_server: None,
        },
        None => {
            let server = TestServer::start().await?;
            ExampleServers {
                addresses: server.connect_string(),
                _own_server: Some(server),
            }
        }
    };
    // The roles live as long as the process, so leaking them does no harm.
    let role = args.map(|arg| &*arg.leak()).collect::<Vec<_>>();
    if !role.is_empty() {
        timeline::end_with_parent()?;
    }
    Ok((servers, role))
}

/// Prints the warnings of the client and the recipes, in a form that fits a timeline.
pub fn print_warnings() {
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::WARN)
        .with_target(false)
        .with_ansi(false)
        .without_time()
        .init();
}
