//! Carries out the effects of the cores.

use zk_proto::KeeperState;

use super::*;
use crate::{Effect, HaltReason, QuorumEffect, ResolvedHosts, ViewProgress};

impl CoreEnsemble {
    pub(super) fn perform_effects(&mut self, id: ServerId) {
        while let Some(core) = &mut self.servers.get_mut(&id).unwrap().core {
            let effects: Vec<_> = core.drain_effects().collect();
            if effects.is_empty() {
                return;
            }
            for effect in effects {
                self.perform_effect(id, effect);
            }
        }
    }

    pub(super) fn report_transfer(
        &mut self,
        id: ServerId,
        link: QuorumLink,
        progress: ViewProgress,
    ) {
        let view = self.transferred_views[&link];
        self.handle_input(id, Input::SnapshotProgress { view, progress });
    }

    fn perform_effect(&mut self, id: ServerId, effect: Effect) {
        let server = self.servers.get_mut(&id).unwrap();
        match effect {
            Effect::Accept { conn, response } => {
                server.sessions.insert(conn, response.session_id);
            }
            Effect::Reply {
                conn,
                header,
                response,
            } => server.replies.push((conn, header, response)),
            Effect::Notify { conn, notification }
                if notification.event.state == KeeperState::Disconnected =>
            {
                server.cancelled_disconnect_timeouts.extend([conn]);
            }
            Effect::Notify { conn, notification } => {
                server.events.push((conn, notification.event.path.clone()));
            }
            Effect::AwaitWritten(conn) => self.handle_input(id, Input::Written(conn)),
            Effect::Close { conn, .. } => {
                server.closed_conns.insert(conn);
            }
            Effect::SessionsExpired(sessions) => {
                self.expiry_reporters.extend(sessions.iter().map(|_| id));
            }
            Effect::Append { zxid, record } => self.append_to_log(id, zxid, record),
            Effect::Quorum(effect) => self.perform_quorum_effect(id, effect),
            Effect::Halt(HaltReason::HistoryConflict(conflict)) => {
                self.kill(id);
                self.stopped.insert(id, conflict);
            }
            Effect::Halt(reason) => panic!("{id}: {reason:?}"),
            _ => {}
        }
    }

    fn perform_quorum_effect(&mut self, id: ServerId, effect: QuorumEffect) {
        match effect {
            QuorumEffect::Vote { to, notification } => self.send_vote(id, to, notification),
            QuorumEffect::Heartbeat { to, heartbeat, .. } => {
                self.votes
                    .push_back((id, to, ElectionMessage::Heartbeat(heartbeat)));
            }
            QuorumEffect::DisconnectingClients(cause) => {
                let server = self.servers.get_mut(&id).unwrap();
                server.disconnect_causes.push(cause);
            }
            QuorumEffect::ResolveHosts { zxid, hosts } => {
                let mut resolved = ResolvedHosts::none(zxid);
                for host in hosts {
                    let address = host.as_str().replace("localhost", "127.0.0.1").parse().ok();
                    resolved
                        .addresses
                        .extend(address.map(|address| (host, address)));
                }
                self.handle_input(id, Input::HostsResolved(resolved));
            }
            QuorumEffect::Dial { to, port, attempt } => self.dial(id, to, port, attempt),
            QuorumEffect::Send { link, packets } => {
                self.send_on_link(link, id, LinkData::Packets(packets));
            }
            QuorumEffect::SendSnapshot { link, view } => {
                self.transferred_views.insert(link, view.id.unwrap());
                self.send_snapshot(id, link, view.zxid);
                if !self.faults.delays_snapshots {
                    self.report_transfer(id, link, ViewProgress::Dropped);
                }
            }
            QuorumEffect::Close(link) => self.close_link(link, id),
            QuorumEffect::AbandonTransfer(link) => {
                self.break_link(link);
                self.report_transfer(id, link, ViewProgress::Dropped);
            }
            QuorumEffect::PersistEpoch(promise) => self.write_epoch(id, &promise),
            QuorumEffect::PersistHistory(update) => {
                let status = &mut self.disk_mut(id).status;
                status.tag = update.tag.or(status.tag.take());
                status.is_incomplete |= update.is_incomplete;
            }
            QuorumEffect::PersistPresumption(presumes_ours) => {
                self.disk_mut(id).presumes_our_members = presumes_ours;
            }
            QuorumEffect::TruncateTail(target) => self.truncate_tail(id, target),
            QuorumEffect::Truncate { target, tree } => self.truncate(id, target, tree),
            QuorumEffect::ReadLog { link, after, .. } => self.read_log(id, link, after),
            QuorumEffect::SendLog { link, after, to } => self.send_log(id, link, after, to),
            QuorumEffect::PersistMembership {
                active_config,
                proposed,
            } => {
                let disk = self.disk_mut(id);
                (disk.config, disk.next_config) = (Some(active_config), proposed);
            }
            QuorumEffect::RoleLeft(reason) => {
                self.roles_left.push((id, self.now.monotonic, reason));
            }
            QuorumEffect::Warn(warning) => self.warnings.push((id, warning)),
            QuorumEffect::ReceiveSnapshot {
                lost_zxid,
                last_txn,
                tag,
                ..
            } => {
                self.disk_mut(id).snapshot_txn = last_txn;
                let disk = self.disk_mut(id);
                disk.lost_zxid = lost_zxid;
                disk.snapshot_tag = tag;
            }
            QuorumEffect::MembershipChanged(_) | QuorumEffect::StateChanged(_) => {}
        }
    }
}
