//! The times at which a job is due.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

#[cfg(feature = "cron")]
use super::expression::CronExpression;
use crate::error::{Error, Result};
use crate::support::arguments::{DURATION_MAX, invalid_argument};
use crate::support::clock::{from_unix_ms, to_unix_ms};

/// The times at which a [`CronJob`](crate::CronJob) is due.
///
/// In a configuration file, it is `{"every": "10m"}` or
/// `{"cron": "30 2 * * *", "zone": "Europe/Berlin"}`.
///
/// ```
/// # use {std::time::{Duration, UNIX_EPOCH}, zk_recipes::Schedule};
/// let hour = Duration::from_hours(1);
/// let schedule = Schedule::every(hour)?;
/// assert_eq!(schedule.next_after(UNIX_EPOCH + hour / 2), Some(UNIX_EPOCH + hour));
/// assert_eq!(schedule.to_string(), "every 1h");
/// # Ok::<(), zk_recipes::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "ScheduleFields", into = "ScheduleFields")]
pub struct Schedule(ScheduleKind);

#[derive(Debug, Clone, PartialEq)]
enum ScheduleKind {
    Every(Duration),
    #[cfg(feature = "cron")]
    Cron(Box<CronExpression>),
}

impl Schedule {
    /// The multiples of `period` since 1970-01-01 00:00 UTC. So all instances agree, whenever they
    /// start, and a period of an hour is due at each full hour.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] unless the period is whole milliseconds, from 1 ms to 100 years.
    pub fn every(period: Duration) -> Result<Self> {
        let is_whole_ms = period.subsec_nanos().is_multiple_of(1_000_000);
        if period.is_zero() || period > DURATION_MAX || !is_whole_ms {
            let expected = "whole milliseconds, from 1 ms to 100 years";
            return Err(invalid_argument("period", period, expected));
        }
        Ok(Self(ScheduleKind::Every(period)))
    }

    /// The times of a cron expression in a time zone, such as `Europe/Berlin` or `UTC`. This needs
    /// the feature `cron`.
    ///
    /// The fields are minute, hour, day of month, month and day of week, as in crontab(5). A sixth
    /// field before them is the second. A field is a number, a name such as `MON`, `*`, an
    /// ascending range, a list or a step. `L` is the last day of a month, `FRI#2` is its second
    /// Friday, and `@daily` means `0 0 * * *`. If neither the day of month nor the day of week is
    /// `*`, a day needs to match only one of them. With a `+` before the day of week, both must.
    ///
    /// This refuses what other schedulers read differently: a step beyond its field such as `*/90`,
    /// a numeric day of week after Quartz's `?`, and `*/2` in one of two restricted day fields.
    ///
    /// On the days on which daylight saving time begins or ends, a fixed time such as `30 2` or
    /// `30 2,14` is due once. If the clocks skip that time, it is due at the end of the missing
    /// hour. An expression with `*` or a step in the second, minute or hour follows the clock
    /// instead: it is not due in the missing hour, and is due in both passes of the hour that
    /// occurs twice. If the missing hour ends at midnight, as in `America/Nuuk`, a time in that
    /// hour is due only if the next day matches the expression too.
    ///
    /// The rules of the zone come from the system. The feature `cron` also adds a copy of the time
    /// zone database to the program, for container images that have none.
    ///
    /// ```
    /// # use zk_recipes::Schedule;
    /// let schedule = Schedule::cron("30 2 * * MON-FRI", "Europe/Berlin")?;
    /// assert_eq!(schedule.to_string(), "30 2 * * MON-FRI in Europe/Berlin");
    /// # Ok::<(), zk_recipes::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if a field or the zone is invalid, or if no date matches. The
    /// error names the field.
    #[cfg(feature = "cron")]
    pub fn cron(expression: &str, zone: &str) -> Result<Self> {
        let expression = CronExpression::parse(expression, zone)?;
        Ok(Self(ScheduleKind::Cron(Box::new(expression))))
    }

    /// The first scheduled time after `time`. `None` if the calendar ends before it.
    #[must_use]
    pub fn next_after(&self, time: SystemTime) -> Option<SystemTime> {
        match &self.0 {
            ScheduleKind::Every(period) => {
                let period_ms = to_unix_ms(UNIX_EPOCH + *period);
                let time_ms = to_unix_ms(time);
                let next_ms = (time_ms - time_ms % period_ms).checked_add(period_ms)?;
                Some(from_unix_ms(next_ms))
            }
            #[cfg(feature = "cron")]
            ScheduleKind::Cron(expression) => expression.next_after(time),
        }
    }

    /// The last scheduled time that is due at `now`, given that `first` is due. This is a binary
    /// search, so the number of times in between does not matter.
    pub(super) fn last_due(&self, first: SystemTime, now: SystemTime) -> SystemTime {
        let due_after = |time| self.next_after(time).filter(|next| *next <= now);
        // No time after `end` is due.
        let (mut last, mut end) = (first, now);
        while due_after(last).is_some() {
            let middle = last + end.duration_since(last).unwrap_or_default() / 2;
            match due_after(middle) {
                Some(later) => last = later,
                None => end = middle,
            }
        }
        last
    }
}

/// Shows the text by which instances compare their schedules.
impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            ScheduleKind::Every(period) => {
                write!(f, "every {}", humantime::format_duration(*period))
            }
            #[cfg(feature = "cron")]
            ScheduleKind::Cron(cron) => write!(f, "{} in {}", cron.text, cron.zone_name),
        }
    }
}

/// A schedule in a configuration file.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ScheduleFields {
    #[serde(with = "humantime_serde", skip_serializing_if = "Option::is_none")]
    every: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cron: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
}

impl TryFrom<ScheduleFields> for Schedule {
    type Error = String;

    fn try_from(fields: ScheduleFields) -> Result<Self, String> {
        let schedule: Result<Self, Error> = match (fields.every, fields.cron, fields.zone) {
            (Some(period), None, None) => Self::every(period),
            #[cfg(feature = "cron")]
            (None, Some(expression), Some(zone)) => Self::cron(&expression, &zone),
            #[cfg(not(feature = "cron"))]
            (None, Some(_), Some(_)) => return Err("enable the feature cron of zk-recipes".into()),
            _ => return Err("a schedule has either `every`, or `cron` and `zone`".into()),
        };
        schedule.map_err(|error| error.to_string())
    }
}

impl From<Schedule> for ScheduleFields {
    fn from(schedule: Schedule) -> Self {
        let mut fields = Self::default();
        match schedule.0 {
            ScheduleKind::Every(period) => fields.every = Some(period),
            #[cfg(feature = "cron")]
            ScheduleKind::Cron(expression) => {
                fields.cron = Some(expression.text);
                fields.zone = Some(expression.zone_name);
            }
        }
        fields
    }
}
