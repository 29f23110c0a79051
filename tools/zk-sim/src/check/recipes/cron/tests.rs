//! The check accepts the correction of a clock, and no other step back. The job runs each minute.

use super::*;

const HOUR: u64 = 60;
const YEAR: u64 = 365 * 24 * HOUR;

/// All times are minutes after this one.
const START_MINUTES: u64 = 28_000_000;

fn time(minutes: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_mins(START_MINUTES + minutes)
}

struct JobHistory {
    checker: CronChecker,
    status: CronStatus,
    app_minutes: u64,
}

impl JobHistory {
    /// A job that has completed the run for `minutes`, when the servers' clock showed that time.
    fn after_run_at(minutes: u64) -> Self {
        let mut history = Self {
            checker: CronChecker::default(),
            status: CronStatus::default(),
            app_minutes: 0,
        };
        history.write(0).unwrap();
        history.status.schedule = "every 1m".to_owned();
        history.move_next_time(0, 1).unwrap();
        history.run(minutes).unwrap();
        history
    }

    fn write(&mut self, server_minutes: u64) -> Verdict {
        self.checker.on_write(&StatusWrite {
            status: self.status.clone(),
            server_time: time(server_minutes),
            app_time: time(self.app_minutes),
        })
    }

    /// Reads the clock, and then writes the next time.
    fn move_next_time(&mut self, server_minutes: u64, next_minutes: u64) -> Verdict {
        if self.status.next_time.is_some() {
            self.write(server_minutes)?;
        }
        self.status.next_time = Some(time(next_minutes));
        self.write(server_minutes)
    }

    fn run(&mut self, minutes: u64) -> Result<(), String> {
        self.run_with_clock(minutes, minutes)
    }

    fn run_with_clock(&mut self, minutes: u64, server_minutes: u64) -> Result<(), String> {
        self.write(server_minutes)?;
        self.status.next_time = Some(time(minutes + 1));
        for result in ["running", "succeeded"] {
            let json = serde_json::json!({
                "scheduled_at": "1970-01-01T00:00:00Z", "host": "a", "attempt": 1, "result": result,
            });
            let mut run: LastRun = serde_json::from_value(json).unwrap();
            run.scheduled_at = time(minutes);
            self.status.last_run = Some(run);
            self.write(server_minutes)?;
        }
        self.checker.on_completion(minutes)
    }
}

#[test]
fn the_schedule_may_continue_at_the_present_after_a_clock_that_was_far_ahead() {
    for (ahead, next_run) in [(4 * HOUR, 11), (YEAR, 11), (YEAR, YEAR)] {
        let mut history = JobHistory::after_run_at(ahead);
        history.app_minutes = 10;
        let verdict = history.move_next_time(8, 11);
        assert_eq!(verdict, Ok(Some(CoveragePoint::RecipeClockCorrected)));
        history.run(next_run).unwrap();
        history.run(next_run + 1).unwrap();
        history.run(next_run).unwrap_err();
    }
}

#[test]
fn each_other_step_back_is_a_violation() {
    for (ahead, server_minutes, app_minutes, next_minutes, fault) in [
        (2 * HOUR, 10, 10, 11, "the step is short"),
        (YEAR, 10, 16, 17, "the servers' clock is not confirmed"),
        (YEAR, 10, YEAR, 11, "the servers' clock is behind"),
        (YEAR, 10, 10, 10, "the present runs again"),
        (
            YEAR,
            8,
            10,
            9,
            "a time runs again that is past for the instance",
        ),
        (YEAR, 10, 10, 12, "a time is left out"),
    ] {
        let mut history = JobHistory::after_run_at(ahead);
        history.app_minutes = app_minutes;
        let verdict = history.move_next_time(server_minutes, next_minutes);
        assert!(verdict.is_err(), "{fault}");
    }
    JobHistory::after_run_at(YEAR).run(11).unwrap_err();
}

#[test]
fn after_a_correction_no_run_is_early_or_in_the_past() {
    for (minutes, server_minutes, fault) in [(12, 11, "is early"), (10, 11, "follows")] {
        let mut history = JobHistory::after_run_at(YEAR);
        history.app_minutes = 10;
        history.move_next_time(10, 11).unwrap();
        let error = history.run_with_clock(minutes, server_minutes).unwrap_err();
        assert!(error.contains(fault), "{error}");
    }
}

#[test]
fn no_time_is_completed_twice() {
    let mut history = JobHistory::after_run_at(5);
    history.checker.on_completion(5).unwrap_err();
}
