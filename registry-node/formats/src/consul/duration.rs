//! Reads durations in the syntax of Go's `time.ParseDuration`, such as `1m30s` or `1.5h`.

use std::time::Duration;

/// The units, in nanoseconds. Go accepts both the micro sign and the Greek letter mu.
const UNITS: [(&str, u128); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Further digits of a fraction are worth less than a nanosecond in every unit.
const FRACTION_DIGITS_MAX: usize = 18;

/// Why a text is not a duration. The message follows the name of the field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A number or a unit is missing or unknown.
    #[error("is not a duration; write numbers with the units ns, us, ms, s, m or h, such as 10s or 1m30s")]
    Syntax,
    /// Go allows negative durations, but no field or parameter does.
    #[error("is negative; use a duration such as 10s")]
    Negative,
    /// The duration does not fit in Go's 63 bits of nanoseconds.
    #[error("is too long; the longest duration is 2562047h")]
    TooLong,
}

/// Parses a duration. Only `0` may omit the unit.
pub fn parse(text: &str) -> Result<Duration, Error> {
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut total = 0;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c)).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let (_, unit) = UNITS.iter().find(|(name, _)| *name == unit).ok_or(Error::Syntax)?;
        total += nanoseconds(number, *unit)?;
        let nanos = i64::try_from(total).map_err(|_| Error::TooLong)?;
        match tail {
            "" if nanos > 0 && text.starts_with('-') => return Err(Error::Negative),
            "" => return Ok(Duration::from_nanos(nanos.unsigned_abs())),
            _ => rest = tail,
        }
    }
}

/// Multiplies `number`, which consists of digits and dots, by `unit`.
fn nanoseconds(number: &str, unit: u128) -> Result<u128, Error> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
        return Err(Error::Syntax);
    }
    let value = |digits: &str| match digits {
        "" => Ok(0),
        _ => digits.parse::<u64>().map(u128::from).map_err(|_| Error::TooLong),
    };
    let fraction = &fraction[..fraction.len().min(FRACTION_DIGITS_MAX)];
    Ok(value(whole)? * unit + value(fraction)? * unit / 10u128.pow(fraction.len() as u32))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_follow_go() {
        let cases = [
            ("0", Ok(0)),
            ("-0s", Ok(0)),
            ("+5s", Ok(5_000_000_000)),
            ("1m30s", Ok(90_000_000_000)),
            ("120000ms", Ok(120_000_000_000)),
            ("1.5h", Ok(5_400_000_000_000)),
            (".5s1.us", Ok(500_001_000)),
            ("1\u{b5}s1\u{3bc}s1ns", Ok(2_001)),
            ("0.3333333333333333333333333333333333333333333h", Ok(1_199_999_999_999)),
            ("9223372036854775807ns", Ok(i64::MAX as u128)),
            ("9223372036854775807ns1ns", Err(Error::TooLong)),
            ("99999999999999999999999h", Err(Error::TooLong)),
            ("-1s", Err(Error::Negative)),
        ];
        for (text, nanos) in cases {
            assert_eq!(parse(text).map(|duration| duration.as_nanos()), nanos, "{text}");
        }
        for text in ["", "-", "10", "s", ".s", "1.2.3s", "1d", "10S", "1 s", " 1s", "1m30", "1e3s", "1s-1s"] {
            assert_eq!(parse(text), Err(Error::Syntax), "{text}");
        }
    }

    proptest! {
        #[test]
        fn terms_add_up(hours in 0u64..1000, seconds in 0u64..1000, millis in 0u64..1000) {
            let expected = Duration::from_millis((hours * 3600 + seconds) * 1000 + millis);
            prop_assert_eq!(parse(&format!("{hours}h{seconds}.{millis:03}s")), Ok(expected));
        }
    }
}
