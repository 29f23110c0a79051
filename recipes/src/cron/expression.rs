//! Cron expressions in time zones, through the crates `croner` and `jiff`.

use std::time::SystemTime;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};

use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use crate::error::{Error, Result};
use crate::support::arguments::invalid_argument;

/// The fields of an expression, with their valid values. The first one is optional.
const FIELDS: [(&str, &str); 6] = [
    ("second", "0 to 59, *, a range, a list or a step"),
    ("minute", "0 to 59, *, a range, a list or a step"),
    ("hour", "0 to 23, *, a range, a list or a step"),
    ("day of month", "1 to 31, L, *, a range, a list or a step"),
    ("month", "1 to 12, JAN to DEC, *, a range, a list or a step"),
    ("day of week", "0 to 7, SUN to SAT, *, a range or a list"),
];

/// The number of values of each field.
const STEPS_MAX: [u32; 6] = [60, 60, 24, 31, 12, 7];

/// A cron expression that matches some date, and its zone.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct CronExpression {
    /// The fields, separated by single spaces.
    pub(super) text: String,
    pub(super) zone_name: String,
    cron: Cron,
    zone: TimeZone,
}

impl CronExpression {
    pub(super) fn parse(text: &str, zone_name: &str) -> Result<Self> {
        let fields = Vec::from_iter(text.split_whitespace());
        if let Some(prefix) = fields.first().filter(|first| first.contains("TZ=")) {
            let expected = "only the fields; give the zone separately, with --zone for zk cron";
            return Err(invalid_argument("prefix", prefix, expected));
        }
        let zone = find_zone(zone_name)?;
        let expression = Self {
            text: fields.join(" "),
            zone_name: zone.iana_name().unwrap_or(zone_name).to_owned(),
            cron: parse_fields(&fields).ok_or_else(|| invalid_field(&fields))?,
            zone,
        };
        check_steps(&fields)?;
        check_days(&fields)?;
        // An expression has no year, so one that matches once matches again.
        if expression.next_after(SystemTime::UNIX_EPOCH).is_none() {
            let expected = "a day that exists in one of the months";
            return Err(invalid_argument("day of month in", text, expected));
        }
        Ok(expression)
    }

    pub(super) fn next_after(&self, time: SystemTime) -> Option<SystemTime> {
        let second = Timestamp::try_from(time).ok()?.as_second();
        let start = Timestamp::from_second(second).ok()?;
        let start = start.to_zoned_datetime(self.zone.clone());
        let next = self.cron.find_next_occurrence(&start, false).ok()?;
        next.timestamp().try_into().ok()
    }
}

fn parse_fields(fields: &[&str]) -> Option<Cron> {
    let parser = CronParser::builder()
        .year(Year::Disallowed)
        // Kubernetes accepts `0/10` for `*/10`.
        .sloppy_ranges(true)
        // As in Vixie cron, each time of `30 2,14 * * *` is due once when the clocks change.
        .fixed_time_rule(FixedTimeRule::NoWildcard);
    parser.build().parse(&fields.join(" ")).ok()
}

/// A step begins again in each hour or day. So `*/90` in the minutes would mean hourly.
fn check_steps(fields: &[&str]) -> Result<()> {
    let from_last = fields.iter().rev().zip(FIELDS.iter().zip(STEPS_MAX).rev());
    for (field, ((name, _), step_max)) in from_last {
        let mut steps = field.split(',').filter_map(|part| part.split_once('/'));
        if steps.any(|(_, step)| step.parse().is_ok_and(|step: u32| step > step_max)) {
            let expected = "a step that fits into the field; for a longer period, use \
                            Schedule::every, or @every with zk cron";
            return Err(invalid_argument(name, field, expected));
        }
    }
    Ok(())
}

/// Refuses the days that other schedulers read differently.
fn check_days(fields: &[&str]) -> Result<()> {
    let [.., day, _month, weekday] = *fields else {
        return Ok(());
    };
    // Quartz counts the days of the week from Sunday as 1, and cron(8) from Monday as 1.
    let mut weekdays = weekday
        .split(',')
        .filter_map(|part| part.split(['#', '/']).next());
    if day == "?" && weekdays.any(|days| days.contains(|digit: char| digit.is_ascii_digit())) {
        let expected =
            "the name of the day, such as MON, because Quartz numbers the days differently";
        return Err(invalid_argument("day of week", weekday, expected));
    }

    // For cron(8), both fields must match if one begins with `*`. For Kubernetes, one suffices.
    let restricts_both = [day, weekday]
        .iter()
        .all(|field| !matches!(*field, "*" | "?"));
    let has_star = day.starts_with('*') || weekday.starts_with('*');
    if restricts_both && has_star && !weekday.starts_with('+') {
        let expected = "a range in place of the * if either field suffices, as in 1-31/2 * MON, or \
                        a + before the day of week if both must match, as in */2 * +MON";
        return Err(invalid_argument(
            "days",
            format!("{day} and {weekday}"),
            expected,
        ));
    }
    Ok(())
}

/// Finds the field that the parser rejects, because its errors do not name one.
fn invalid_field(fields: &[&str]) -> Error {
    if let 5 | 6 = fields.len() {
        let names = FIELDS.iter().skip(FIELDS.len() - fields.len());
        for (index, (field, (name, expected))) in fields.iter().zip(names).enumerate() {
            let mut alone = vec!["*"; fields.len() - 1];
            alone.insert(index, field);
            if parse_fields(&alone).is_none() {
                return invalid_argument(name, field, expected);
            }
        }
    }
    let expected = "minute, hour, day of month, month and day of week, such as 30 2 * * *";
    invalid_argument("cron expression", fields.join(" "), expected)
}

/// Prefers the system's database, because it gets updates without a new build of the program.
fn find_zone(name: &str) -> Result<TimeZone> {
    let zone = TimeZone::get(name).or_else(|_| TimeZoneDatabase::bundled().get(name));
    zone.ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        let expected = "the name of a time zone, such as Europe/Berlin or UTC";
        invalid_argument("zone", name, expected)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_that_other_schedulers_read_differently_is_refused_with_the_remedy() {
        for (text, remedy) in [
            ("*/90 * * * *", "@every"),
            ("0 0,1-23/36 * * *", "@every"),
            ("*/61 * * * * *", "@every"),
            ("0 0 12 ? * 2", "name of the day"),
            ("0 0 12 ? * 6#3", "name of the day"),
            ("0 0 */2 * MON", "*/2 * +MON"),
            ("0 0 1 * */2", "1-31/2 * MON"),
            ("CRON_TZ=Asia/Shanghai 30 2 * * *", "--zone"),
        ] {
            let error = CronExpression::parse(text, "UTC").unwrap_err().to_string();
            assert!(error.contains(remedy), "{text}: {error}");
        }
    }

    #[test]
    fn the_unambiguous_spellings_give_their_days() {
        // 1970 began with a Thursday.
        for (text, days_after_new_year) in [
            ("0 0 1-31/2 * MON", 2),
            ("0 0 */2 * +MON", 4),
            ("0 0 0 ? * FRI#2", 8),
            ("0 0 0 */2 * ?", 2),
            ("*/60 */24 * * 5", 1),
            ("@daily", 1),
        ] {
            let expression = CronExpression::parse(text, "UTC").unwrap();
            let expected = std::time::Duration::from_secs(days_after_new_year * 86_400);
            let next = expression.next_after(SystemTime::UNIX_EPOCH);
            assert_eq!(next, Some(SystemTime::UNIX_EPOCH + expected), "{text}");
        }
    }
}
