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
        let zone = find_zone(zone_name)?;
        let expression = Self {
            text: fields.join(" "),
            zone_name: zone.iana_name().unwrap_or(zone_name).to_owned(),
            cron: parse_fields(&fields).ok_or_else(|| invalid_field(&fields))?,
            zone,
        };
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
