//! The quorum port: packets, and the snapshot that a leader may send between them.

use bytes::BytesMut;
use zk_proto::DecodeError;
use zk_proto::quorum::{FromLeader, Packet, split_packet};
use zk_server_core::{Input, QuorumInput, QuorumLink};
use zk_startup::ServerJob;
use zk_storage::StorageJob;

use super::SimServer;
use super::disk::StorageFailure;
use super::process::{ReceptionStage, RemotePeer, SnapshotReception};
use crate::check::CoveragePoint;
use crate::context::SimContext;
use crate::net::ConnNumber;
use crate::schedule::SimEvent;

const PACKET_BYTES_MAX: usize = 4 << 20;

impl SimServer {
    /// Passes all packets that have arrived to the core, up to a snapshot.
    pub(super) fn read_quorum_packets(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        loop {
            let Some(process) = &mut self.process else {
                return;
            };
            let Some(&end) = process.connections.get(&conn) else {
                return;
            };
            match process.incoming_snapshot {
                Some(receiving) if receiving.link == conn => {
                    match receiving.stage {
                        ReceptionStage::Receiving => self.feed_snapshot(ctx, conn),
                        ReceptionStage::Preparing | ReceptionStage::Ending => {}
                    }
                    return;
                }
                // The core has postponed the SNAP packet.
                _ if process.link_with_snapshot == Some(conn) => return,
                Some(_) | None => {}
            }
            let is_accepted = match end {
                RemotePeer::Leader => process.core.accepts_leader_packets(),
                _ => process.core.accepts_learner_packets(),
            };
            // The other simulations show that the core is also correct if its caller reads on.
            if !is_accepted && ctx.plan.has_short_memory() {
                process.paused_links.insert(conn);
                return;
            }
            let Some(input) = ctx.net.unread_bytes(conn, end.side()) else {
                return;
            };
            let link = QuorumLink(conn.into());
            let packets = match end {
                RemotePeer::Leader => {
                    let is_snap = |packet: &FromLeader| matches!(packet, FromLeader::Snap { .. });
                    split_packets(input, is_snap)
                        .map(|part| part.map(|packets| QuorumInput::FromLeader { link, packets }))
                }
                _ => split_packets(input, |_| false)
                    .map(|part| part.map(|packets| QuorumInput::FromLearner { link, packets })),
            };
            if let Ok(Some(QuorumInput::FromLeader { packets, .. })) = &packets
                && matches!(packets.last(), Some(FromLeader::Snap { .. }))
            {
                process.link_with_snapshot = Some(conn);
            }
            match packets {
                Ok(Some(packets)) => self.handle_input(ctx, Input::Quorum(packets)),
                Ok(None) => return,
                Err(error) => {
                    let id = self.id;
                    let text = format!("server {id} received an invalid packet: {error}");
                    ctx.checker.fail_check(ctx.now, "C1", text);
                    return;
                }
            }
        }
    }

    /// Continues to read from the links whose packets the core accepts again.
    pub(super) fn read_paused_links(&mut self, ctx: &mut SimContext) {
        if let Some(process) = &mut self.process {
            for conn in std::mem::take(&mut process.paused_links) {
                self.read_quorum_packets(ctx, conn);
            }
        }
    }

    fn feed_snapshot(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        let process = self.process.as_mut().expect("it is up");
        let Some(input) = ctx.net.unread_bytes(conn, RemotePeer::Leader.side()) else {
            return;
        };
        let bytes = input.split().freeze();
        if bytes.is_empty() {
            return;
        }
        if let Some(receiving) = &mut process.incoming_snapshot {
            receiving.advanced_at = ctx.now;
        }
        match process.disk.feed_snapshot(bytes) {
            Ok(None) => {}
            Ok(Some(rest)) => {
                *input = BytesMut::from(rest);
                self.finish_snapshot_reception(ctx, StorageJob::InstallSnapshot);
            }
            Err(error) => {
                let failure: StorageFailure = error.into();
                self.on_storage_failure(ctx, &failure);
            }
        }
    }

    /// Begins to pass the snapshot to the storage, which is ready now.
    pub(super) fn on_ready_for_snapshot(&mut self, ctx: &mut SimContext) {
        let process = self.process.as_mut().expect("it is up");
        let receiving = process
            .incoming_snapshot
            .as_mut()
            .expect("a snapshot was to come");
        let SnapshotReception {
            link, is_link_lost, ..
        } = *receiving;
        if is_link_lost {
            self.finish_snapshot_reception(ctx, StorageJob::AbandonSnapshot);
        } else {
            receiving.stage = ReceptionStage::Receiving;
            receiving.advanced_at = ctx.now;
            self.close_stalled_reception(ctx, link);
            self.feed_snapshot(ctx, link);
        }
    }

    /// Closes a link whose snapshot has paused for `initLimit`, as the server does. Otherwise the
    /// learner would wait forever for a leader that has lost power.
    pub(crate) fn close_stalled_reception(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        let process = self.process.as_ref().expect("it is up");
        let Some(receiving) = process.incoming_snapshot else {
            return;
        };
        if receiving.link != conn || receiving.stage != ReceptionStage::Receiving {
            return;
        }
        let deadline = receiving.advanced_at + ctx.plan.tick * ctx.plan.init_limit;
        if deadline <= ctx.now {
            self.close_connection(ctx, conn, false);
        } else {
            let check = SimEvent::ReceptionCheck(self.index, self.incarnation, conn);
            ctx.schedule.add(deadline, check);
        }
    }

    fn finish_snapshot_reception(&mut self, ctx: &mut SimContext, job: ServerJob) {
        let process = self.process.as_mut().expect("it is up");
        let receiving = process
            .incoming_snapshot
            .as_mut()
            .expect("a snapshot was to come");
        receiving.stage = ReceptionStage::Ending;
        process.disk.enqueue_job(job);
        self.begin_storage_jobs(ctx);
    }

    /// Gives up the snapshot that was expected on a link, because the link is gone.
    pub(super) fn abandon_snapshot(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(receiving) = process
            .incoming_snapshot
            .as_mut()
            .filter(|snapshot| snapshot.link == conn)
        else {
            return;
        };
        receiving.is_link_lost = true;
        if receiving.stage == ReceptionStage::Receiving {
            ctx.checker.record_coverage(CoveragePoint::SnapCutOff);
            self.finish_snapshot_reception(ctx, StorageJob::AbandonSnapshot);
        }
    }

    /// Handles the end of a change to the history on disk, even if the history is the same as
    /// before.
    pub(super) fn on_history_reloaded(&mut self, ctx: &mut SimContext, input: Input) {
        let process = self.process.as_mut().expect("it is up");
        let link = process
            .incoming_snapshot
            .take()
            .map(|receiving| receiving.link);
        process.link_with_snapshot = None;
        self.handle_input(ctx, input);
        if let Some(link) = link {
            self.read_quorum_packets(ctx, link);
        }
    }
}

/// Splits off the packets that have arrived completely, up to the first one that something else
/// follows.
fn split_packets<P: Packet>(
    input: &mut BytesMut,
    is_last: impl Fn(&P) -> bool,
) -> Result<Option<Vec<P>>, DecodeError> {
    let mut packets = Vec::new();
    while let Some(packet) = split_packet(input, PACKET_BYTES_MAX)? {
        let is_last = is_last(&packet);
        packets.push(packet);
        if is_last {
            break;
        }
    }
    Ok(Some(packets).filter(|packets| !packets.is_empty()))
}
