//! The messages between zk and the [monitor](super::monitor) of its command.
//!
//! zk first sends its standard input and a [`CommandPlan`], and then [`Order`]s. The monitor sends
//! [`Report`]s. Each message is a line of JSON. Both ends run the same binary, so the format has no
//! versions. Points in time are values of `time_since_boot`.

use std::ffi::OsString;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::cmsg_space;
use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};

use super::Interruption;

/// The command, and the times within which it must end.
///
/// The command is no argument of the helper processes, because `pkill -f` with its name would kill
/// them too.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CommandPlan {
    pub(super) command: Vec<OsString>,
    pub(super) json: bool,
    /// The command gets SIGTERM at this time, unless zk renews the lease.
    pub(super) lease_end: Duration,
    /// The time between SIGTERM and SIGKILL after a loss.
    pub(super) loss_grace: Duration,
    /// After a signal, the other processes may outlast the command itself by this time.
    pub(super) signal_grace: Duration,
    /// The command gets SIGTERM when it has run for this time.
    pub(super) timeout: Option<Duration>,
    /// After a signal or the timeout, the command itself gets SIGKILL after this time.
    pub(super) kill_delay: Option<Duration>,
}

/// A message from zk. The end of the stream means that zk has died or has given up.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Order {
    SetLeaseEnd(Duration),
    /// Sends SIGTERM, and SIGKILL after the grace period.
    Terminate(Interruption),
    /// Passes on a signal that zk has received.
    Signal(i32),
    /// Sends SIGTERM, and SIGKILL after the grace period of a signal.
    HandOver,
    Stop,
    Continue,
}

/// A message from the monitor, which prints nothing because a write can block.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The monitor has begun to end the command. A later reason replaces an earlier one.
    Interrupted(Interruption),
    Problem(String),
    /// The exit code of the command. If it was interrupted, its other processes have ended too.
    Ended(u8),
}

pub(super) fn encode_line(message: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(message).expect("a message has no maps");
    line.push(b'\n');
    line
}

/// A socket takes the place of a helper's standard input, so the real one arrives through it.
pub(super) fn send_stdin(socket: impl AsFd, stdin: impl AsFd) -> io::Result<()> {
    let descriptors = [stdin.as_fd()];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let fits = control.push(SendAncillaryMessage::ScmRights(&descriptors));
    assert!(fits, "the buffer has room for one descriptor");
    let data = [IoSlice::new(&[0])];
    match sendmsg(socket, &data, &mut control, SendFlags::empty()) {
        // A signal has ended the receiver, and its exit status shows that.
        Ok(_) | Err(rustix::io::Errno::PIPE) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns `None` if the sender has died or has given up.
pub(super) fn receive_stdin() -> io::Result<Option<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    let mut data = [IoSliceMut::new(&mut byte)];
    retry_on_intr(|| recvmsg(io::stdin(), &mut data, &mut control, RecvFlags::empty()))?;
    let received = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    // Unlike the received descriptor, its copy does not stay open in the command.
    received.map(|stdin| stdin.try_clone()).transpose()
}
