//! Healthy servers with round trips of 300 ms and syncs of 1 s cost no attempt and no connection.

use super::*;

/// The resolution of the clock in these tests.
const STEP: Duration = Duration::from_millis(20);
const ROUND_TRIP: Duration = Duration::from_millis(300);
/// Three round trips, the running sync of the disk, and the next one.
const WRITE: Duration = Duration::from_millis(2900);

/// A client with SASL, and its servers.
struct DistantClient {
    harness: SessionHarness,
    dial: Duration,
    /// The time for the request `sync`, which waits for the earlier writes of all clients.
    sync: Duration,
    attempts: u32,
    /// The replies, in order, and when each is due.
    replies: VecDeque<(Duration, Xid, Response)>,
}

impl DistantClient {
    fn connect(timeout_s: u64, server_count: usize, tls_round_trips: u32) -> Self {
        let harness = SessionHarness::with_config(|config| {
            config.timeout = Duration::from_secs(timeout_s);
            config.server_count = server_count;
        });
        let mut client = Self {
            harness,
            dial: ROUND_TRIP * (1 + tls_round_trips),
            sync: WRITE,
            attempts: 0,
            replies: VecDeque::new(),
        };
        while !client.harness.session.is_ready() {
            client.advance_once();
        }
        client
    }

    /// Returns whether the session was valid all the time.
    fn run_for(&mut self, duration: Duration) -> bool {
        let end = self.harness.now + duration;
        let mut is_valid = true;
        while self.harness.now < end {
            is_valid &= self.harness.session.valid_until() > Some(self.harness.now + STEP);
            self.advance_once();
        }
        is_valid
    }

    fn advance_once(&mut self) {
        let harness = &mut self.harness;
        harness.tick(STEP);
        if harness.take_actions().iter().any(is_connect) {
            self.attempts += 1;
            self.replies.clear();
        }
        let elapsed = harness.now - harness.session.attempt_began_at;
        match harness.session.phase {
            ConnectionPhase::Connecting { .. } if elapsed >= self.dial => {
                harness.session.on_connected(harness.now);
                harness.session.output_buffer().clear();
            }
            ConnectionPhase::Handshake { .. } if elapsed >= self.dial + WRITE + ROUND_TRIP * 2 => {
                let timeout_ms = i32::try_from(harness.session.timeout().as_millis()).unwrap();
                harness.grant_session_with(7, |response| response.timeout_ms = timeout_ms);
            }
            ConnectionPhase::Established(_) => self.answer_requests(),
            _ => {}
        }
    }

    fn answer_requests(&mut self) {
        let now = self.harness.now;
        for (xid, request) in self.harness.take_requests() {
            self.replies.push_back(match request {
                Request::Ping => (now + ROUND_TRIP, xid, Response::Empty),
                Request::Sync { path } => (now + self.sync, xid, Response::Path(path)),
                _ => (now + WRITE, xid, Response::Stat(Stat::default())),
            });
        }
        while let Some((_, xid, response)) = self.replies.pop_front_if(|(due, ..)| *due <= now) {
            self.harness.reply(xid, 0, Ok(&response));
        }
    }
}

fn clients_of_all_kinds() -> Vec<DistantClient> {
    let mut clients = Vec::new();
    for timeout_s in [10, 20] {
        for server_count in [1, 3, 5, 7] {
            for tls_round_trips in 0..=2 {
                clients.push(DistantClient::connect(
                    timeout_s,
                    server_count,
                    tls_round_trips,
                ));
            }
        }
    }
    clients
}

#[test]
fn the_first_attempt_opens_a_session() {
    for client in clients_of_all_kinds() {
        assert_eq!(client.attempts, 1, "{:?}", client.harness.session);
    }
}

#[test]
fn the_first_attempt_resumes_the_session() {
    for mut client in clients_of_all_kinds() {
        client.run_for(ms(5000));
        client.attempts = 0;
        client.harness.lose_connection();
        client.run_for(ms(20_000));
        assert_eq!(client.attempts, 1, "{:?}", client.harness.session);
        assert_eq!(client.harness.session.generation, 1);
    }
}

#[test]
fn a_holder_keeps_its_connection() {
    for mut client in clients_of_all_kinds() {
        client.attempts = 0;
        client.harness.session.add_lease(1);
        client.run_for(ms(60_000));
        assert_eq!(client.attempts, 0, "{:?}", client.harness.session);
    }
}

/// A write postpones the regular renewal.
#[test]
fn twenty_seconds_keep_a_lease_whenever_its_holder_writes() {
    for sync in [ROUND_TRIP * 3, WRITE] {
        for age in (0..100).map(|number| ms(200 * number)) {
            let mut client = DistantClient::connect(20, 3, 2);
            client.sync = sync;
            client.harness.session.add_lease(1);
            assert!(client.run_for(age), "{sync:?} {age:?}");
            client.harness.submit(1, set_data_request("/a"));
            assert!(client.run_for(ms(40_000)), "{sync:?} {age:?}");
            assert_eq!(client.attempts, 1, "{sync:?} {age:?}");
        }
    }
}

#[test]
fn thirty_seconds_keep_a_lease_whenever_its_server_is_killed() {
    for age in (0..100).map(|number| ms(400 * number)) {
        let mut client = DistantClient::connect(30, 7, 2);
        client.harness.session.add_lease(1);
        client.run_for(ms(30_000) + age);
        client.harness.lose_connection();
        assert!(client.run_for(ms(40_000)), "{age:?}");
    }
}

#[test]
fn a_close_waits_for_its_commit() {
    for DistantClient { mut harness, .. } in clients_of_all_kinds() {
        harness.session.close(harness.now, Duration::ZERO);
        harness.tick(WRITE);
        assert!(!harness.session.is_stopped());
        harness.tick(harness.session.timeout() / 2 - WRITE);
        assert!(harness.session.is_stopped());
    }
}

#[test]
fn a_slow_attempt_does_not_count_after_a_fast_reply_of_the_leader() {
    let mut client = DistantClient::connect(12, 3, 2);
    client.sync = Duration::ZERO;
    client.harness.session.add_lease(1);
    client.run_for(ms(3000));
    let session = &client.harness.session;
    assert_eq!(session.measured_attempt_timeout(), Duration::ZERO);
    assert_eq!(session.measured_probe_timeout(), Duration::ZERO);
}
