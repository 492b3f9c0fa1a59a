//! Parsing and formatting of durations in Go syntax (`1h0m0.5s`, `250ms`), as used by Docker flags
//! and Compose files.

use std::time::Duration;

/// Error returned for an invalid duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid duration \"{0}\": expected a number with a unit (ns, us, ms, s, m, h), such as 1m30s"
)]
pub struct DurationError(String);

/// Error returned for an invalid duration where days are allowed too.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}, or 30d")]
pub struct DurationWithDaysError(DurationError);

const NANOS_PER_UNIT: [(&str, f64); 8] = [
    ("ns", 1.0),
    ("us", 1e3),
    ("µs", 1e3),
    ("μs", 1e3),
    ("ms", 1e6),
    ("s", 1e9),
    ("m", 60e9),
    ("h", 3600e9),
];

/// Parses a possibly negative duration and returns it in nanoseconds.
pub fn parse_nanos(text: &str) -> Result<i64, DurationError> {
    let error = || DurationError(text.to_owned());
    let (sign, mut remaining) = match text.strip_prefix('-') {
        Some(rest) => (-1.0, rest),
        None => (1.0, text.strip_prefix('+').unwrap_or(text)),
    };
    if remaining == "0" {
        return Ok(0);
    }
    if remaining.is_empty() {
        return Err(error());
    }

    let mut total = 0.0;
    while !remaining.is_empty() {
        let number_len =
            remaining.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(error)?;
        let number: f64 = remaining[..number_len].parse().map_err(|_| error())?;
        remaining = &remaining[number_len..];

        let end =
            remaining.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(remaining.len());
        let (_, scale) =
            NANOS_PER_UNIT.iter().find(|(unit, _)| *unit == &remaining[..end]).ok_or_else(error)?;

        total += number * scale;
        remaining = &remaining[end..];
    }

    // Go rejects durations that overflow an `i64`; 2^63 is about 9.22e18.
    if total >= 9.2e18 {
        return Err(error());
    }
    Ok((sign * total).round() as i64)
}

/// Parses a non-negative duration.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    let nanos = parse_nanos(text)?;
    u64::try_from(nanos).map(Duration::from_nanos).map_err(|_| DurationError(text.to_owned()))
}

/// Like [`parse`], but also accepts a number of days such as `30d`.
pub fn parse_with_days(text: &str) -> Result<Duration, DurationWithDaysError> {
    match text.strip_suffix('d').and_then(|days| days.parse::<u32>().ok()) {
        Some(days) => Ok(Duration::from_secs(24 * 3600) * days),
        None => parse(text).map_err(DurationWithDaysError),
    }
}

/// Formats a duration like Go: `1m30s`, `250ms`, `0s`.
pub fn format(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    if nanos == 0 {
        return "0s".into();
    }
    if nanos < 1_000 {
        return format!("{nanos}ns");
    }
    if nanos < 1_000_000 {
        return format!("{}µs", format_decimal(nanos, 1_000));
    }
    if nanos < 1_000_000_000 {
        return format!("{}ms", format_decimal(nanos, 1_000_000));
    }

    let minutes = nanos / 60_000_000_000;
    let seconds = format_decimal(nanos % 60_000_000_000, 1_000_000_000);
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{seconds}s"),
        (0, m) => format!("{m}m{seconds}s"),
        (h, m) => format!("{h}h{m}m{seconds}s"),
    }
}

/// Formats `nanos / unit` as a decimal without trailing zeros.
fn format_decimal(nanos: u128, unit: u128) -> String {
    let width = unit.ilog10() as usize;
    let text = format!("{}.{:0width$}", nanos / unit, nanos % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_go_syntax() {
        assert_eq!(parse_nanos("1h0m0.5s"), Ok(3_600_500_000_000));
        assert_eq!(parse_nanos("250ms"), Ok(250_000_000));
        assert_eq!(parse_nanos("-1.5s"), Ok(-1_500_000_000));
        assert_eq!(parse_nanos("0"), Ok(0));
    }

    #[test]
    fn rejects_missing_or_unknown_unit() {
        for text in ["", "10", "1w", "s", "1..2s", "-", "1 s"] {
            assert!(parse_nanos(text).is_err(), "{text}");
        }
        assert!(parse("-1s").is_err());
    }

    #[test]
    fn formats_like_go() {
        for text in ["0s", "1m30s", "250ms", "1h0m0.5s", "5s", "15ns", "2h0m0s"] {
            assert_eq!(format(parse(text).unwrap()), text);
        }
    }
}
