//! New sessions get random passwords unless a member may be Apache's server (ADR 1).

use super::*;
use crate::SessionPasswords;
use crate::util::random::SplitMix64;

/// Time for an election, a synchronization and a ping.
const SETTLING_TIME: Duration = Duration::from_millis(1_500);

/// An ensemble whose servers are down, and have never seen each other.
fn stopped_ensemble(voters: i64, observers: i64) -> CoreEnsemble {
    let mut ensemble = CoreEnsemble::new(voters, observers);
    ensemble.lose_power();
    ensemble.core_config.session_passwords = SessionPasswords::default();
    ensemble.core_config.reconfig_enabled = true;
    ensemble.core_config.skip_acl = true;
    ensemble
}

impl CoreEnsemble {
    /// Tries to take over a new session of each of our running servers with Apache's formula.
    #[track_caller]
    fn assert_random_passwords(&mut self, expected: bool, case: &str) {
        self.run_for(SETTLING_TIME);
        for id in self.ids() {
            if self.is_up(id) && self.faults.poses_as_apache != Some(id) {
                let client = self.connect(id);
                assert_ne!(client.session, SessionId(0), "{case}: {id} does not serve");
                let is_random = self.resume(id, &client).session != client.session;
                assert_eq!(is_random, expected, "{case}: server {id}");
            }
        }
    }

    fn reconfigure(&mut self, request: Request) {
        let (_, mut client) = self.connect_to_leader();
        self.call_ok(&mut client, request);
    }
}

#[test]
fn passwords_are_random_once_every_member_has_been_ours() {
    let mut ensemble = stopped_ensemble(3, 2);
    let last = ServerId(5);
    ensemble.start_all(ensemble.ids_except(last));
    ensemble.assert_random_passwords(false, "a member was never seen");
    ensemble.start(last);
    ensemble.assert_random_passwords(true, "all were seen");
    ensemble.lose_power();
    ensemble.start_all([1, 2, 4].map(ServerId));
    ensemble.assert_random_passwords(true, "two are unseen since the start");
}

/// The new server votes before the reconfig, and not again.
#[test]
fn an_added_server_changes_the_passwords_only_if_it_is_apaches() {
    for (is_apache, is_running) in [(false, false), (false, true), (true, true)] {
        let case = format!("Apache's: {is_apache}, running: {is_running}");
        let (mut ensemble, added) = (stopped_ensemble(3, 1), ServerId(4));
        ensemble.start_all(ensemble.ids());
        ensemble.run_for(SETTLING_TIME);
        ensemble.kill(added);
        ensemble.reconfigure(remove_server_request(added));
        ensemble.lose_power();
        ensemble.start_all(ensemble.ids_except(added));
        ensemble.faults.poses_as_apache = is_apache.then_some(added);
        if is_running {
            ensemble.start(added);
        }
        ensemble.assert_random_passwords(true, &case);
        ensemble.reconfigure(reconfig_request(Some(&observer_line(added)), None));
        ensemble.assert_random_passwords(!is_apache, &case);
    }
}

#[test]
fn the_setting_for_the_way_back_ends_the_presumption() {
    let mut ensemble = stopped_ensemble(3, 0);
    ensemble.start_all(ensemble.ids());
    ensemble.assert_random_passwords(true, "at first");
    ensemble.core_config.session_passwords = SessionPasswords::APACHE_FOR_ALL;
    ensemble.restart_all();
    ensemble.assert_random_passwords(false, "with the setting");
    ensemble.lose_power();
    ensemble.core_config.session_passwords = SessionPasswords::default();
    ensemble.start_all([1, 2].map(ServerId));
    ensemble.assert_random_passwords(false, "the third may be Apache's now");
}

/// The oracle knows only the kind that each member had when it last ran.
#[test]
fn after_any_restarts_and_replacements_the_passwords_follow_the_last_kind_of_each_member() {
    let replaceable = ServerId(4);
    for seed in 0..6 {
        let mut random = SplitMix64::new(seed);
        let mut ensemble = stopped_ensemble(3, 1);
        ensemble.start_all(ensemble.ids());
        ensemble.run_for(SETTLING_TIME);
        let mut was_apache = false;
        for step in 0..12 {
            let voter = ServerId(1 + random.next_below(3).cast_signed());
            let down: Vec<_> = ensemble
                .ids()
                .into_iter()
                .filter(|&id| !ensemble.is_up(id))
                .collect();
            let down_voters = down.iter().copied().filter(|&id| id != replaceable);
            let action = random.next_below(6);
            match action {
                0 => {
                    ensemble.start_all(down_voters);
                    ensemble.run_for(SETTLING_TIME);
                    ensemble.kill(voter);
                }
                1 => ensemble.restart(ensemble.leader()),
                2 => {
                    ensemble.lose_power();
                    ensemble.start_all(
                        ensemble
                            .ids_except(replaceable)
                            .into_iter()
                            .filter(|&id| id != voter),
                    );
                }
                3 => ensemble.kill(replaceable),
                _ => {
                    // A voter that is down would keep its older knowledge.
                    ensemble.start_all(down_voters);
                    was_apache = action == 4;
                    ensemble.kill(replaceable);
                    ensemble.faults.poses_as_apache = was_apache.then_some(replaceable);
                    ensemble.start(replaceable);
                }
            }
            ensemble.assert_random_passwords(!was_apache, &format!("seed {seed}, step {step}"));
        }
    }
}

/// An observer receives no vote from the other observers, and the first regular ping is later.
#[test]
fn the_first_session_of_a_restarted_learner_has_a_random_password() {
    for has_masters in [false, true] {
        let mut ensemble = CoreEnsemble::with_settings(3, 2, |settings| {
            settings.has_observer_masters = has_masters
        });
        ensemble.run_for(TICK * 3);
        ensemble.core_config.session_passwords = SessionPasswords::default();
        for id in [ServerId(5), ensemble.followers()[0]] {
            ensemble.kill(id);
            ensemble.start(id);
            let client = loop {
                ensemble.run_for(Duration::from_millis(1));
                let client = ensemble.connect(id);
                if client.session != SessionId(0) {
                    break client;
                }
            };
            let guess = ensemble.resume(id, &client);
            guess.assert_no_session("the password follows from the id");
        }
    }
}
