//! The schedule of a job: a cron expression in a time zone. Times are Unix times in milliseconds.
//!
//! The rules of the zones are part of the program, so a schedule means the same on all hosts.

#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use serde::{Deserialize, Serialize};

/// The maximum length of a schedule.
const BYTES_MAX: usize = 256;

/// A valid schedule. Its text has single spaces, and the zone last.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Schedule {
    text: String,
    cron: Box<Cron>,
    zone: TimeZone,
}

/// Why a text is not a schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// The text is above the limit.
    #[error("a schedule may have at most {BYTES_MAX} bytes")]
    TooLong,
    /// The library's reason.
    #[error(
        "expected the fields minute, hour, day, month and weekday, as in '0 3 * * *' or '0 3 * * * Europe/Berlin' ({0})"
    )]
    Expression(String),
    /// The name that was given.
    #[error("unknown time zone {0:?}; give a name such as Europe/Berlin or UTC")]
    Zone(String),
    /// The fields are valid, but no date has them.
    #[error("no date matches it; check the day and the month")]
    Never,
}

impl Schedule {
    /// Returns the first time after `time_ms`, unless that is beyond the calendar.
    pub fn after(&self, time_ms: u64) -> Option<u64> {
        to_ms(&self.cron.find_next_occurrence(&self.second_of(time_ms)?, false).ok()?)
    }

    /// Returns the last time that is not after `time_ms`.
    pub fn latest(&self, time_ms: u64) -> Option<u64> {
        to_ms(&self.cron.find_previous_occurrence(&self.second_of(time_ms)?, true).ok()?)
    }

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    fn second_of(&self, time_ms: u64) -> Option<ZonedDateTime> {
        let second = Timestamp::from_second(i64::try_from(time_ms / 1000).ok()?).ok()?;
        Some(second.to_zoned_datetime(self.zone.clone()))
    }
}

fn to_ms(time: &ZonedDateTime) -> Option<u64> {
    time.timestamp().as_millisecond().try_into().ok()
}

fn expression(fields: &[&str]) -> Result<Cron, Invalid> {
    // As in Vixie cron, a change of the clocks neither skips nor repeats a job that names its times of day.
    let parser = CronParser::builder().year(Year::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard);
    let parsed = parser.build().parse(&fields.join(" "));
    parsed.map_err(|error| Invalid::Expression(error.to_string().trim_end_matches('.').to_owned()))
}

/// Separates the fields from the name of the zone, which follows them or precedes them as `CRON_TZ=NAME`.
fn split<'a>(words: &'a [&'a str]) -> (&'a [&'a str], Option<&'a str>) {
    if let [first, fields @ ..] = words
        && let Some(("CRON_TZ" | "TZ", name)) = first.split_once('=')
    {
        return (fields, Some(name));
    }
    match words {
        [fields @ .., last]
            if last.starts_with(char::is_alphabetic)
                && expression(words).is_err()
                && (expression(fields).is_ok() || TimeZoneDatabase::bundled().get(last).is_ok()) =>
        {
            (fields, Some(last))
        }
        _ => (words, None),
    }
}

impl FromStr for Schedule {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Schedule, Invalid> {
        if text.len() > BYTES_MAX {
            return Err(Invalid::TooLong);
        }
        let words = Vec::from_iter(text.split_whitespace());
        let (fields, name) = split(&words);
        let cron = Box::new(expression(fields)?);
        let zone = match name {
            Some(name) => {
                let zone = TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown());
                zone.ok_or_else(|| Invalid::Zone(name.to_owned()))?
            }
            None => TimeZone::UTC,
        };
        let text = Vec::from_iter(fields.iter().copied().chain(name)).join(" ");
        let schedule = Schedule { text, cron, zone };
        schedule.after(0).ok_or(Invalid::Never)?;
        Ok(schedule)
    }
}

impl TryFrom<String> for Schedule {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Schedule, Invalid> {
        text.parse()
    }
}

impl From<Schedule> for String {
    fn from(schedule: Schedule) -> String {
        schedule.text
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}
