//! The notifications of the binary for systemd. See `sd_notify(3)`.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::future::pending;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::{env, io};

use sd_notify::NotifyState;
use tracing::warn;
use zk_server::LivenessCheck;

/// Does nothing unless a unit with `Type=notify` or a watchdog has started the binary.
pub(crate) fn notify(state: &NotifyState<'_>) {
    if let Some(address) = env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send(&address, state)
    {
        warn!(%error, "cannot send a notification to systemd");
    }
}

/// Pings the watchdog of `WatchdogSec` for as long as the main loops of the servers answer.
pub(crate) async fn feed_watchdog(servers: Vec<LivenessCheck>) -> Infallible {
    let timeout = sd_notify::watchdog_enabled().unwrap_or_default();
    if timeout.is_zero() {
        pending::<()>().await;
    }
    loop {
        for server in &servers {
            server.wait_for_answer().await;
        }
        notify(&NotifyState::Watchdog);
        tokio::time::sleep(timeout / 2).await;
    }
}

/// `sd_notify::notify` cannot reach an abstract socket.
fn send(address: &OsStr, state: &NotifyState<'_>) -> io::Result<()> {
    let message = format!("{state}\n");
    let socket = UnixDatagram::unbound()?;
    // A manager that does not read must not stop the main loop. But the start fails without READY.
    socket.set_nonblocking(!matches!(state, NotifyState::Ready))?;
    socket.send_to_addr(message.as_bytes(), &parse_address(address)?)?;
    Ok(())
}

fn parse_address(address: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = address.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(address)
}
