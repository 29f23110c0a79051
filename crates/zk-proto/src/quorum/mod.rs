//! The protocols between the servers of an ensemble (`server/quorum`, 3.9.5).
//!
//! ```text
//! quorum port     learner ── FromLearner packets ──▶ leader    packets without frames; a snapshot
//!                 learner ◀── FromLeader packets ─── leader    follows FromLeader::Snap
//! election port   dialler ── InitialMessage, then frames ──▶   each frame contains one
//!                 dialler ◀────────────────── frames ───────   ElectionMessage
//! ```
//!
//! If servers authenticate each other, they first exchange [`AuthPacket`]s. [`EnsembleConfig`] is
//! the text that defines the members. Both ports and the znode `/zookeeper/config` use it.
//!
//! This module knows the layouts and the valid values. It does not know the order of the packets,
//! the definition of a quorum, or the addresses of host names.

mod address;
mod auth_packet;
mod ensemble_config;
mod from_leader;
mod from_learner;
mod heartbeat;
mod history;
mod initial_message;
mod java_order;
mod learner_info;
mod lineage;
mod notification;
mod packet;
mod server_line;

pub use address::{Address, Host};
pub use auth_packet::{AuthPacket, AuthStatus};
pub use ensemble_config::{EnsembleConfig, EnsembleConfigError, GroupId, Hierarchy};
pub use from_leader::{EnsembleKind, FromLeader, SNAPSHOT_SIGNATURE, put_inform, put_proposal};
pub use from_learner::FromLearner;
pub use heartbeat::{ElectionMessage, Heartbeat, HeartbeatEcho, PreVoteStance};
pub use history::{ClusterId, HistoryReport, HistoryStage, HistoryStatus, HistoryTag};
pub use initial_message::{
    INITIAL_TEXT_BYTES_MAX, InitialMessage, InitialMessageError, InitialMessageFormat,
};
pub use learner_info::{LearnerInfo, PROTOCOL_VERSION};
pub use lineage::{EpochStart, Lineage};
pub use notification::{NOTIFICATION_BYTES_MAX, NOTIFICATION_VERSION, Notification, ServerState};
pub use packet::{PACKET_IDS_MAX, Packet, missing_data_bytes, split_packet};
pub use server_line::{EnsembleServer, ServerAddress, ServerLineError, ServerRole};
