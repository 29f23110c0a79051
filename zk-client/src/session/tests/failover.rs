//! Which failures a lease survives. The first tests are the table in the rustdoc of
//! `zk_recipes::LossPolicy`. The client knows one address, as behind a load balancer, or three.

use super::*;
use ServerBehavior::{Answers, Closes, Silent};

/// The resolution of the clock in these tests.
const STEP: Duration = Duration::from_millis(10);

/// The behaviour of the server of a connection at one moment.
#[derive(Debug, Clone, Copy)]
enum ServerBehavior {
    /// It answers everything that it has received so far.
    Answers,
    Silent,
    Closes,
}

/// A session with a lease and the default waits.
struct LeaseHolder {
    harness: SessionHarness,
    timeout: Duration,
    /// The number of attempts to connect since the failure.
    attempts: u32,
}

impl LeaseHolder {
    /// Returns a holder whose connection has worked for the time `age`.
    fn new(timeout: Duration, server_count: usize, age: Duration) -> Self {
        let harness = SessionHarness::new(SessionConfig {
            timeout,
            server_count,
            backoff: ms(50),
            max_backoff: ms(5000),
            ..config()
        });
        let mut holder = Self {
            harness,
            timeout,
            attempts: 0,
        };
        holder.advance_once(|_| Answers);
        holder.harness.session.add_lease(1);
        assert!(holder.stays_valid(age, |_, _| Answers));
        holder.attempts = 0;
        holder
    }

    /// Runs for `duration`. The arguments of `server` are the time since the start, and the number
    /// of the connection. The present connection has the number zero.
    fn stays_valid(
        &mut self,
        duration: Duration,
        server: impl Fn(Duration, u32) -> ServerBehavior,
    ) -> bool {
        let start = self.harness.now;
        while self.harness.now < start + duration {
            if self.harness.session.valid_until() <= Some(self.harness.now + STEP) {
                return false;
            }
            let elapsed = self.harness.now - start;
            self.advance_once(|connection| server(elapsed, connection));
        }
        true
    }

    fn advance_once(&mut self, server: impl Fn(u32) -> ServerBehavior) {
        let harness = &mut self.harness;
        harness.tick(STEP);
        if harness.take_actions().iter().any(is_connect) {
            self.attempts += 1;
            harness.session.on_connected(harness.now);
        }
        match (server(self.attempts), &harness.session.phase) {
            (Silent, _) => {}
            (Closes, _) => harness.lose_connection(),
            (Answers, ConnectionPhase::Handshake { .. }) => {
                harness.session.output_buffer().clear();
                let timeout_ms = i32::try_from(self.timeout.as_millis()).unwrap();
                harness.grant_session_with(7, |response| response.timeout_ms = timeout_ms);
            }
            (Answers, _) => {
                for (xid, request) in harness.take_requests() {
                    let response = match request {
                        Request::Sync { path } => Response::Path(path),
                        _ => Response::Stat(Stat::default()),
                    };
                    harness.reply(xid, 0, Ok(&response));
                }
            }
        }
    }
}

/// Whether a lease on an old connection survives the failure at every moment between two renewals.
fn survives(timeout_s: u64, server: impl Fn(Duration, u32) -> ServerBehavior) -> bool {
    let timeout = Duration::from_secs(timeout_s);
    [1, 3].into_iter().all(|server_count| {
        (0..20).all(|moment| {
            let age = timeout + timeout * moment / 120;
            LeaseHolder::new(timeout, server_count, age).stays_valid(timeout * 2, &server)
        })
    })
}

/// The server of the connection and those of the next `silent_attempts` never answer.
fn frozen_server(silent_attempts: u32) -> impl Fn(Duration, u32) -> ServerBehavior {
    move |_, connection| match connection {
        _ if connection <= silent_attempts => Silent,
        _ => Answers,
    }
}

/// The followers are silent until `noticed`, and close all connections until `elected`. Every
/// third attempt reaches the frozen leader.
fn frozen_leader(noticed: Duration, elected: Duration) -> impl Fn(Duration, u32) -> ServerBehavior {
    move |time, connection| match time {
        _ if time < noticed || connection % 3 == 1 => Silent,
        _ if time < elected => Closes,
        _ => Answers,
    }
}

#[test]
fn six_seconds_survive_a_killed_server_and_an_election_of_a_second() {
    assert!(survives(6, |time, _| match time {
        _ if time < ms(1000) => Closes,
        _ => Answers,
    }));
}

#[test]
fn six_seconds_survive_a_frozen_server_that_three_more_attempts_reach() {
    assert!(survives(6, frozen_server(3)));
}

#[test]
fn six_seconds_survive_a_server_that_is_isolated_from_the_quorum() {
    assert!(survives(6, |time, connection| match connection {
        0..=2 if time < ms(1500) => Silent,
        0..=2 => Closes,
        _ => Answers,
    }));
}

#[test]
fn six_seconds_survive_a_frozen_leader_that_is_replaced_quickly() {
    assert!(survives(6, frozen_leader(ms(600), ms(600))));
    // The election takes longer than the servers keep their connections.
    assert!(survives(6, frozen_leader(ms(1600), ms(2000))));
}

#[test]
fn a_frozen_leader_of_apache_needs_thirty_seconds() {
    assert!(survives(30, frozen_leader(ms(10_000), ms(11_000))));
    assert!(!survives(20, frozen_leader(ms(10_000), ms(11_000))));
}

/// A new connection and a write both leave less validity than regular renewals do.
#[test]
fn a_lease_survives_a_frozen_server_soon_after_a_handshake_or_a_write() {
    let timeout = ms(6000);
    for age in (0..60).map(|tenths| ms(100 * tenths)) {
        let mut holder = LeaseHolder::new(timeout, 1, age);
        assert!(holder.stays_valid(timeout, frozen_server(2)), "{age:?}");
        let mut holder = LeaseHolder::new(timeout, 1, age);
        holder.harness.submit(1, set_data_request("/a"));
        holder.advance_once(|_| Answers);
        assert!(holder.stays_valid(timeout, frozen_server(1)), "{age:?}");
    }
}

#[test]
fn a_lease_survives_servers_that_freeze_one_after_the_other() {
    assert!(survives(6, |time, connection| match time {
        _ if time < ms(4000) * connection => Answers,
        _ => Silent,
    }));
}

#[test]
fn a_holder_stays_at_a_silent_server_until_only_its_reserve_is_left() {
    let mut harness = SessionHarness::connected();
    harness.session.add_lease(1);
    while !harness.take_actions().iter().any(is_disconnect) {
        harness.tick_to_deadline();
    }
    assert_eq!(
        harness.session.valid_until(),
        Some(harness.now + SESSION_TIMEOUT / 4)
    );
}

#[test]
fn a_holder_stays_at_a_server_that_is_slow_but_answers() {
    let timeout = ms(6000);
    let mut holder = LeaseHolder::new(timeout, 3, timeout);
    // The client sends a renewal each second, and each reply takes 0.9 s.
    assert!(holder.stays_valid(timeout * 5, |time, _| {
        match time.subsec_millis() {
            900 => Answers,
            _ => Silent,
        }
    }));
    assert_eq!(holder.attempts, 0);
}

/// A server commits a transaction before it opens or resumes a session.
#[test]
fn the_time_limit_grows_for_a_slow_commit_before_the_session_expires() {
    for (server_count, has_lease) in [(1, true), (3, false), (3, true), (7, false), (7, true)] {
        let mut harness = SessionHarness::with_config(|config| config.server_count = server_count);
        harness.open_connection(7);
        if has_lease {
            harness.session.add_lease(1);
        }
        harness.lose_connection();
        loop {
            harness.take_actions();
            assert_eq!(harness.connect().session_id, SessionId(7));
            if harness.session.next_deadline() > Some(harness.now + SESSION_TIMEOUT * 3 / 10) {
                break;
            }
        }
        assert!(harness.now < SESSION_TIMEOUT, "{:?}", harness.now);
    }
}

/// The attempt after an election may reach the frozen leader.
#[test]
fn closed_connections_do_not_lengthen_the_time_limit() {
    let mut harness = SessionHarness::connected();
    for _ in 0..10 {
        harness.lose_connection();
        harness.take_actions();
        harness.connect();
    }
    let deadline = harness.now + SESSION_TIMEOUT / 6;
    assert_eq!(harness.session.next_deadline(), Some(deadline));
}
