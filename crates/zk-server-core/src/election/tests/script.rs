//! Elections as text files. Each line is a command, and the indented lines below it show what the
//! servers do then.
//!
//! ```text
//! ensemble 1 2 3:observer group=1:2 weight=1:0 version=5
//!                                     the members; must be the first command
//! next 1 2 4 version=6                a proposed membership, which servers created later know
//! server 1 2                          creates servers that have not begun an election; replaces
//!                                     servers with the same ids and loses their messages
//! begin 1 2.7 [3]                     1 begins an election with zxid 2.7 and epoch 3; without the
//!                                     last number, the epoch is that of the zxid
//! deliver                             delivers all messages, and all messages sent in response
//! deliver 1 2                         delivers only the messages that are in progress from 1 to 2
//! lose 1 2                            loses the messages that are in progress from 1 to 2
//! up 1 2, down 1 2, unreachable 1 2   reports the state of 1's link to 2
//! receive 1 from 2: looking 3 at 2.7 epoch 3 round 4 [version 0]
//!                                     1 receives this message, although 2 did not send it
//! wait 200                            lets 200 ms pass
//! synced 1 4                          1 serves clients in epoch 4
//! ```

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::quorum::{EnsembleConfig, Notification, ServerState};
use zk_proto::{ServerId, Zxid};

use crate::election::{CandidateHistory, Election, ElectionConfig, ElectionEffect};
use crate::membership::{KnownMemberships, MembershipState};

macro_rules! scripts {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            run(include_str!(concat!("scripts/", stringify!($name), ".txt")));
        }
    )*};
}

scripts! {
    a_higher_vote_within_the_wait_wins
    servers_that_still_look_receive_the_decision
    a_leader_without_support_steps_down
    a_later_round_is_entered_and_an_earlier_one_answered
    a_leader_is_replaced_without_a_wait
    a_leader_that_needs_one_more_follower_is_joined
    a_lone_voter_leads_at_once
    a_newer_membership_helps_to_find_the_leader
    a_later_round_does_not_end_an_agreement
    during_a_reconfig_quorums_of_both_memberships_elect
    a_quorum_waits_for_a_silent_voter
    a_returning_voter_finds_the_leader_during_a_reconfig
    a_restarted_leader_ignores_votes_from_before_the_restart
    a_settled_quorum_is_joined_even_if_its_votes_differ
    a_void_zxid_does_not_count
    a_vote_that_arrives_just_before_an_election_counts
    an_unreachable_candidate_is_not_elected_early
    a_vote_without_a_version_is_compared_without_its_epoch
    observers_find_the_leader
    a_vote_is_repeated_after_ever_longer_waits
    votes_of_non_voters_are_answered_but_not_counted
    three_servers_that_start_together_do_not_wait
    a_server_of_weight_zero_never_leads
    a_weight_in_a_newer_membership_counts_for_other_servers
}

#[track_caller]
fn run(script: &str) {
    let mut runner = ScriptRunner::default();
    let mut seen = String::new();
    for line in script.lines().filter(|line| !line.starts_with("  ")) {
        seen += line;
        seen.push('\n');
        if !line.is_empty() && !line.starts_with('#') {
            runner.run_command(line);
            for happened in runner.output_lines.drain(..) {
                seen += &format!("  {happened}\n");
            }
        }
    }
    assert!(
        seen == script,
        "the servers did something else than the script says:\n{seen}"
    );
}

#[derive(Default)]
struct ScriptRunner {
    now: Duration,
    ensemble: Option<EnsembleConfig>,
    proposed_config: Option<EnsembleConfig>,
    servers: BTreeMap<ServerId, (Election, MembershipState)>,
    in_flight: VecDeque<(ServerId, ServerId, Notification)>,
    output_lines: Vec<String>,
}

impl ScriptRunner {
    fn run_command(&mut self, line: &str) {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let words: Vec<&str> = rest.split(' ').filter(|word| !word.is_empty()).collect();
        let pair = || (parse_id(words[0]), parse_id(words[1]));
        let now = self.now;
        match verb {
            "ensemble" => self.ensemble = Some(parse_ensemble(&words)),
            "next" => self.proposed_config = Some(parse_ensemble(&words)),
            "server" => words
                .iter()
                .for_each(|word| self.create_server(parse_id(word))),
            "begin" => self.begin_election(&words),
            "deliver" if words.is_empty() => self.deliver_all(),
            "deliver" => self.deliver(pair()),
            "lose" => {
                let (from, to) = pair();
                self.in_flight
                    .retain(|(sender, target, _)| (*sender, *target) != (from, to));
            }
            "up" => self.with_server(pair().0, |server, membership| {
                server.on_connected(membership, now, pair().1)
            }),
            "down" => self.with_server(pair().0, |server, membership| {
                server.on_disconnected(membership, pair().1)
            }),
            "unreachable" => self.with_server(pair().0, |server, membership| {
                server.on_unreachable(membership, now, pair().1)
            }),
            "receive" => self.receive_notification(&words),
            "wait" => self.advance_time(Duration::from_millis(rest.parse().unwrap())),
            "synced" => self.with_server(pair().0, |server, _| server.on_synced(pair().1.0)),
            _ => panic!("{line}"),
        }
    }

    fn create_server(&mut self, id: ServerId) {
        let ensemble = self.ensemble.clone().unwrap();
        let known = KnownMemberships::new(ensemble, self.proposed_config.clone());
        let election = Election::new(ElectionConfig::new(id));
        let server = (election, MembershipState::new(known, true));
        if self.servers.insert(id, server).is_some() {
            self.in_flight
                .retain(|(from, to, _)| *from != id && *to != id);
        }
    }

    fn begin_election(&mut self, words: &[&str]) {
        let zxid = parse_zxid(words[1]);
        let epoch = match words.get(2) {
            Some(epoch) => epoch.parse().unwrap(),
            None => i64::from(zxid.epoch()),
        };
        let now = self.now;
        let candidate = CandidateHistory { zxid, epoch };
        let id = parse_id(words[0]);
        if !self.servers.contains_key(&id) {
            self.create_server(id);
        }
        self.with_server(id, |server, membership| {
            server.begin(membership, now, candidate)
        });
    }

    fn receive_notification(&mut self, words: &[&str]) {
        let [
            to,
            "from",
            from,
            state,
            leader,
            "at",
            at,
            "epoch",
            epoch,
            "round",
            round,
            version @ ..,
        ] = words
        else {
            panic!("{words:?}");
        };
        let notification = Notification {
            history: None,
            state: match *state {
                "looking" => ServerState::Looking,
                "following" => ServerState::Following,
                "leading" => ServerState::Leading,
                "observing" => ServerState::Observing,
                _ => panic!("{state}"),
            },
            leader: parse_id(leader),
            zxid: parse_zxid(at),
            round: round.parse().unwrap(),
            peer_epoch: epoch.parse().unwrap(),
            version: match version {
                ["version", version] => version.parse().unwrap(),
                _ => 2,
            },
            config: match version {
                ["config"] => Some(self.proposed_config.as_ref().unwrap().to_string()),
                _ => None,
            },
        };
        let (now, from) = (self.now, parse_id(from.trim_end_matches(':')));
        self.with_server(parse_id(to), |server, membership| {
            server.on_notification(membership, now, from, &notification, None)
        });
    }

    fn deliver_all(&mut self) {
        for deliveries in 0.. {
            assert!(deliveries < 10_000, "the servers answer each other forever");
            let Some((from, to, notification)) = self.in_flight.pop_front() else {
                return;
            };
            let now = self.now;
            if self.servers.contains_key(&to) {
                self.with_server(to, |server, membership| {
                    server.on_notification(membership, now, from, &notification, None)
                });
            }
        }
    }

    fn deliver(&mut self, (from, to): (ServerId, ServerId)) {
        let is_picked = |(sender, target, _): &(ServerId, ServerId, Notification)| {
            (*sender, *target) == (from, to)
        };
        let under_way = core::mem::take(&mut self.in_flight);
        let (picked, rest): (Vec<_>, Vec<_>) = under_way.into_iter().partition(is_picked);
        self.in_flight = rest.into();
        for (_, _, notification) in picked {
            let now = self.now;
            self.with_server(to, |server, membership| {
                server.on_notification(membership, now, from, &notification, None)
            });
        }
    }

    fn advance_time(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let due = |(&id, (server, membership)): (&ServerId, &(Election, _))| {
                Some((server.next_deadline(membership)?, id))
            };
            match self.servers.iter().filter_map(due).min() {
                Some((at, id)) if at <= end => {
                    self.now = at.max(self.now);
                    let now = self.now;
                    self.with_server(id, |server, membership| server.on_tick(membership, now));
                }
                _ => break,
            }
        }
        self.now = end;
    }

    fn with_server(&mut self, id: ServerId, act: impl FnOnce(&mut Election, &mut MembershipState)) {
        let (server, membership) = self.servers.get_mut(&id).unwrap();
        act(server, membership);
        let known = membership.known().clone();
        let effects: Vec<ElectionEffect> = server.drain_effects().collect();
        let mut sent: Option<(Notification, Vec<ServerId>)> = None;
        for effect in effects {
            if let ElectionEffect::Send { to, notification } = effect {
                self.in_flight.push_back((id, to, notification.clone()));
                match &mut sent {
                    Some((before, targets)) if *before == notification => targets.push(to),
                    _ => {
                        self.print_sent_vote(id, sent.take());
                        sent = Some((notification, [to].into()));
                    }
                }
                continue;
            }
            self.print_sent_vote(id, sent.take());
            let at = self.now.as_millis();
            self.output_lines.push(match effect {
                ElectionEffect::Send { .. } => continue,
                ElectionEffect::Decided(decision) => format!(
                    "{id} decides at {at}: {} {}, by {}",
                    state_name(decision.state),
                    decision.vote.leader,
                    format_ids(decision.supporters.iter())
                ),
                ElectionEffect::MembershipChanged(change) if change.is_durable() => {
                    format!("{id} activates version {:x}", known.active().version().0)
                }
                ElectionEffect::MembershipChanged(_) => {
                    let config = known.announced().unwrap();
                    let voters = config.participants().map(|(id, _)| id).collect::<Vec<_>>();
                    format!(
                        "{id} uses announced version {:x}: {}",
                        config.version().0,
                        format_ids(voters.iter())
                    )
                }
                ElectionEffect::SupportLost => format!("{id} loses its support"),
            });
        }
        self.print_sent_vote(id, sent.take());
    }

    fn print_sent_vote(&mut self, from: ServerId, sent: Option<(Notification, Vec<ServerId>)>) {
        let Some((vote, targets)) = sent else {
            return;
        };
        let name = if vote.leader.0 == i64::MIN {
            "nobody".to_string()
        } else {
            let (epoch, counter) = (vote.zxid.epoch(), vote.zxid.counter());
            format!(
                "{} at {epoch}.{counter} epoch {}",
                vote.leader, vote.peer_epoch
            )
        };
        self.output_lines.push(format!(
            "{from} to {}: {} {name} round {}",
            format_ids(targets.iter()),
            state_name(vote.state),
            vote.round
        ));
    }
}

fn state_name(state: ServerState) -> &'static str {
    match state {
        ServerState::Looking => "looking",
        ServerState::Following => "following",
        ServerState::Leading => "leading",
        ServerState::Observing => "observing",
    }
}

fn format_ids<'a>(ids: impl Iterator<Item = &'a ServerId>) -> String {
    let ids: Vec<String> = ids.map(ToString::to_string).collect();
    ids.join(" ")
}

fn parse_id(word: &str) -> ServerId {
    ServerId(word.trim_end_matches(',').parse().unwrap())
}

/// Parses `epoch.counter`, or `void` for the zxid of a vote that must not count.
fn parse_zxid(word: &str) -> Zxid {
    if word == "void" {
        return Zxid(-1);
    }
    let (epoch, counter) = word.split_once('.').unwrap();
    let counter: i64 = counter.parse().unwrap();
    Zxid(Zxid::of_epoch(epoch.parse().unwrap()).0 + counter)
}

pub(super) fn parse_ensemble(words: &[&str]) -> EnsembleConfig {
    let mut text = String::new();
    let mut groups = 0;
    for word in words {
        text += &match (word.split_once('='), word.split_once(':')) {
            (Some(("group", members)), _) => {
                groups += 1;
                format!("group.{groups}={members}\n")
            }
            (Some(("weight", weight)), _) => format!("weight.{}\n", weight.replace(':', "=")),
            (Some(("version", version)), _) => format!("version={version}\n"),
            (_, Some((id, role))) => format!("server.{id}=host{id}:2888:3888:{role}\n"),
            _ => format!("server.{word}=host{word}:2888:3888\n"),
        };
    }
    text.parse().unwrap()
}
