//! The rules of a job in virtual time. Instances take turns, and share only the JSON of the status.

use std::time::UNIX_EPOCH;

use proptest::prelude::*;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const YEAR: Duration = Duration::from_hours(365 * 24);

struct Fleet {
    status: CronStatus,
    schedule: Schedule,
    options: CronOptions,
    now: SystemTime,
}

impl Fleet {
    /// Starts a job half a second after `start`.
    fn start(schedule: Schedule, options: CronOptions, start: SystemTime) -> Self {
        let mut fleet = Self {
            status: CronStatus::default(),
            schedule,
            options,
            now: start + SECOND / 2,
        };
        assert_eq!(fleet.elect_next_instance(), None);
        fleet
    }

    fn hourly(options: CronOptions) -> Self {
        Self::start(Schedule::every(HOUR).unwrap(), options, UNIX_EPOCH)
    }

    /// Returns the scheduled time and the number of the attempt that the instance begins.
    fn elect_next_instance(&mut self) -> Option<(SystemTime, u32)> {
        let json = serde_json::to_string(&self.status).unwrap();
        self.status = serde_json::from_str(&json).unwrap();
        let due = self
            .status
            .advance(&self.schedule, &self.options, "host", self.now)?;
        Some((due.scheduled_at, due.attempt))
    }

    /// Sets the ensemble's clock, and elects an instance whose own clock shows `own_now`.
    fn set_clocks(&mut self, now: SystemTime, own_now: SystemTime) {
        self.now = now;
        assert_eq!(self.elect_next_instance(), None);
        self.status
            .follow_clock_correction(&self.schedule, now, own_now);
    }

    fn wait_for_attempt(&mut self) -> (SystemTime, u32) {
        self.now = self.status.next_event_time().unwrap().max(self.now);
        self.elect_next_instance().unwrap()
    }

    fn succeed(&mut self) {
        self.status.succeed(self.now, Duration::ZERO);
    }

    fn fail(&mut self, error: impl Into<JobError>) {
        self.status
            .fail(self.now, None, &error.into(), &self.options);
    }

    fn result(&self) -> RunResult {
        self.status.last_run.as_ref().unwrap().result
    }
}

#[test]
fn the_backoff_grows_until_the_third_attempt_has_failed() {
    let mut fleet = Fleet::hourly(CronOptions::default());
    for (attempt, seconds) in [(1, 0), (2, 10), (3, 30)] {
        assert_eq!(fleet.wait_for_attempt(), (UNIX_EPOCH + HOUR, attempt));
        assert_eq!(fleet.now, UNIX_EPOCH + HOUR + seconds * SECOND);
        fleet.fail("é".repeat(10_000));
        assert_eq!(fleet.elect_next_instance(), None);
    }
    assert_eq!(fleet.result(), RunResult::Failed);
    assert!(serde_json::to_vec(&fleet.status).unwrap().len() < 2000);
    assert_eq!(fleet.wait_for_attempt(), (UNIX_EPOCH + 2 * HOUR, 1));
}

#[test]
fn crashes_count_as_attempts_and_shutdowns_do_not() {
    let mut fleet = Fleet::hourly(CronOptions::default());
    for _shutdown in 0..5 {
        assert_eq!(fleet.wait_for_attempt().1, 1);
        fleet.status.interrupt(fleet.now, SECOND);
    }
    for attempt in 1..=3 {
        assert_eq!(fleet.elect_next_instance(), Some((fleet.now, attempt)));
    }
    assert_eq!(fleet.elect_next_instance(), None);
    assert_eq!(fleet.result(), RunResult::Failed);
}

#[test]
fn a_handler_can_name_the_delay_or_give_up() {
    let mut fleet = Fleet::hourly(CronOptions::default());
    let (time, _) = fleet.wait_for_attempt();
    fleet.fail(JobError::retry_after(HOUR / 2, "busy"));
    assert_eq!(fleet.wait_for_attempt(), (time, 2));
    assert_eq!(fleet.now, time + HOUR / 2);
    fleet.fail(JobError::permanent("hopeless"));
    assert_eq!(fleet.wait_for_attempt(), (time + HOUR, 1));

    // A newer time replaces the retry.
    fleet.fail(JobError::retry_after(Duration::MAX, "busy"));
    assert_eq!(fleet.wait_for_attempt(), (time + 2 * HOUR, 1));
}

#[test]
fn a_run_that_snoozes_uses_no_attempt() {
    let mut fleet = Fleet::hourly(CronOptions::default().max_attempts(2));
    let mut time = UNIX_EPOCH + HOUR;
    for attempt in [1, 2] {
        for _snooze in 0..2 {
            assert_eq!(fleet.wait_for_attempt(), (UNIX_EPOCH + HOUR, attempt));
            fleet.fail(JobError::snooze(SECOND));
        }
        assert_eq!(fleet.wait_for_attempt(), (UNIX_EPOCH + HOUR, attempt));
        assert_eq!(fleet.now, time + 2 * SECOND);
        fleet.fail("broken");
        time = fleet.now + fleet.options.backoff;
    }
    assert_eq!(fleet.result(), RunResult::Failed);
}

#[test]
fn a_postponed_attempt_is_no_failure_for_a_reader_of_the_first_format() {
    let mut fleet = Fleet::hourly(CronOptions::default());
    let errors = [JobError::snooze(SECOND), "broken".into()];
    for (error, failures) in errors.iter().cycle().zip([0, 1, 1, 2, 2]) {
        fleet.wait_for_attempt();
        fleet.status.fail(fleet.now, None, error, &fleet.options);
        let json = serde_json::to_value(&fleet.status.last_run).unwrap();
        let number = |name| json[name].as_u64().unwrap();
        assert_eq!(number("attempt") - number("interruptions"), failures);
    }
}

#[test]
fn only_the_latest_second_of_a_missed_year_runs() {
    let mut schedules = vec![Schedule::every(SECOND).unwrap()];
    #[cfg(feature = "cron")]
    schedules.push(Schedule::cron("* * * * * *", "Europe/Berlin").unwrap());
    for schedule in schedules.drain(..) {
        let mut fleet = Fleet::start(schedule, CronOptions::default(), UNIX_EPOCH);
        fleet.now += YEAR;
        assert_eq!(fleet.elect_next_instance(), Some((UNIX_EPOCH + YEAR, 1)));
        fleet.succeed();
        assert_eq!(fleet.elect_next_instance(), None);
    }
}

#[test]
fn the_starting_deadline_skips_only_an_old_first_attempt() {
    let mut fleet = Fleet::hourly(CronOptions::default().starting_deadline(SECOND));
    fleet.now = UNIX_EPOCH + 5 * HOUR + 2 * SECOND;
    assert_eq!(fleet.elect_next_instance(), None);
    let time = UNIX_EPOCH + 6 * HOUR;
    fleet.now = time + SECOND;
    assert_eq!(fleet.elect_next_instance(), Some((time, 1)));
    fleet.fail("busy");
    assert_eq!(fleet.wait_for_attempt(), (time, 2));
}

/// An hourly job that has just completed the run for this time.
fn fleet_after_run_at(time: SystemTime) -> Fleet {
    let mut fleet = Fleet::hourly(CronOptions::default());
    fleet.now = time;
    assert_eq!(fleet.wait_for_attempt(), (time, 1));
    fleet.succeed();
    fleet
}

#[test]
fn the_schedule_continues_after_a_clock_that_was_far_ahead() {
    let now = UNIX_EPOCH + YEAR;
    for step in [YEAR, 4 * HOUR] {
        let mut fleet = fleet_after_run_at(now + step);
        fleet.set_clocks(now, now + 60 * SECOND);
        assert_eq!(fleet.status.last_success, Some(now));
        assert_eq!(fleet.wait_for_attempt(), (now + HOUR, 1));
    }
}

#[test]
fn a_new_schedule_after_a_correction_does_not_wait_for_the_last_run() {
    let now = UNIX_EPOCH + YEAR;
    let mut fleet = fleet_after_run_at(now + YEAR);
    fleet.set_clocks(now, now);
    fleet.schedule = Schedule::every(2 * HOUR).unwrap();
    fleet.set_clocks(now, now);
    assert_eq!(fleet.wait_for_attempt(), (now + 2 * HOUR, 1));
}

#[test]
fn a_short_step_back_or_a_clock_that_is_wrongly_behind_repeats_no_run() {
    let time = UNIX_EPOCH + 2 * YEAR;
    for (now, own_now) in [
        (time - 3 * HOUR, time - 3 * HOUR),
        (time - YEAR, time),
        (time - YEAR, time - 5 * HOUR),
        (time, time - YEAR),
    ] {
        let mut fleet = fleet_after_run_at(time);
        fleet.set_clocks(now, own_now);
        assert_eq!(fleet.wait_for_attempt(), (time + HOUR, 1));
    }
}

#[cfg(feature = "cron")]
#[test]
fn a_daily_job_runs_once_on_each_day_of_a_year() {
    let start = humantime::parse_rfc3339("2030-01-01T00:00:00Z").unwrap();
    let schedule = Schedule::cron("30 2 * * *", "Europe/Berlin").unwrap();
    let mut fleet = Fleet::start(schedule, CronOptions::default(), start);
    let mut times = Vec::new();
    // An instance is elected every ten minutes, so also within the hour that is repeated.
    while fleet.now < start + YEAR {
        if let Some((time, _)) = fleet.elect_next_instance() {
            times.push(format_rfc3339(time).to_string());
            fleet.succeed();
        }
        fleet.now += HOUR / 6;
    }
    assert_eq!(times.len(), 365);
    for (day, expected) in [
        (88, "2030-03-30T01:30:00Z"),
        (89, "2030-03-31T01:00:00Z"),
        (90, "2030-04-01T00:30:00Z"),
        (299, "2030-10-27T00:30:00Z"),
        (300, "2030-10-28T01:30:00Z"),
    ] {
        assert_eq!(times[day], expected);
    }
}

proptest! {
    /// The servers' clock also goes back.
    #[test]
    fn two_schedules_side_by_side_run_no_time_twice_or_early(
        steps in prop::collection::vec((2_u32..4, 0_u32..12), 100),
    ) {
        let start = UNIX_EPOCH + YEAR;
        let schedule = Schedule::every(SECOND).unwrap();
        let mut fleet = Fleet::start(schedule, CronOptions::default(), start);
        let mut last_time = UNIX_EPOCH;
        for (period, step) in steps {
            let schedule = Schedule::every(period * SECOND).unwrap();
            let is_change = schedule != fleet.schedule;
            fleet.schedule = schedule;
            fleet.now = fleet.now + step * SECOND - 4 * SECOND;
            if let Some((time, _)) = fleet.elect_next_instance() {
                prop_assert!(!is_change && last_time < time && time <= fleet.now);
                prop_assert_eq!(fleet.schedule.next_after(time - SECOND), Some(time));
                last_time = time;
                fleet.succeed();
            }
        }
    }
}
