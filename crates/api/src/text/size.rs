//! Parsing and formatting of byte sizes, following Docker: input units are binary (`64m` is 64
//! MiB), and output units are binary or decimal.
//!
//! In Docker:
//! <https://github.com/moby/moby/blob/v28.5.2/vendor/github.com/docker/go-units/size.go>.

/// Error returned for an invalid size.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid size \"{0}\": expected bytes or a number with b, k, m, g, t or p, such as 512m")]
pub struct SizeError(String);

const UNIT_PREFIXES: &str = "kmgtp";

/// Parses a size such as `64m`, `1.5GiB` or `64 MB` into bytes. All units are powers of 1024.
pub fn parse_ram(text: &str) -> Result<i64, SizeError> {
    let error = || SizeError(text.to_owned());
    let number_end =
        text.rfind(|c: char| c.is_ascii_digit() || c == '.' || c == ' ').ok_or_else(error)?;
    let (number, suffix) = text.split_at(number_end + 1);

    // A single space is allowed between the number and the unit.
    let number = number.strip_suffix(' ').unwrap_or(number);
    let number: f64 = number.parse().map_err(|_| error())?;
    if number < 0.0 {
        return Err(error());
    }

    let suffix = suffix.to_ascii_lowercase();
    if suffix.is_empty() || suffix == "b" {
        return Ok(number as i64);
    }

    let mut chars = suffix.chars();
    let prefix_index =
        chars.next().and_then(|prefix| UNIT_PREFIXES.find(prefix)).ok_or_else(error)?;
    if !matches!(chars.as_str(), "" | "b" | "ib") {
        return Err(error());
    }
    Ok((number * 1024f64.powi(prefix_index as i32 + 1)) as i64)
}

/// Formats a size with binary units and four significant digits, such as `2MiB`.
pub fn format_binary(bytes: u64) -> String {
    format_scaled(bytes, 1024.0, &["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"], 4)
}

/// Formats a size with decimal units and three significant digits, such as `1.05MB`.
pub fn format_decimal(bytes: u64) -> String {
    format_scaled(bytes, 1000.0, &["B", "kB", "MB", "GB", "TB", "PB", "EB"], 3)
}

fn format_scaled(bytes: u64, base: f64, units: &[&str], digits: usize) -> String {
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= base && unit + 1 < units.len() {
        value /= base;
        unit += 1;
    }
    format!("{}{}", format_significant(value, digits), units[unit])
}

/// Formats `value` with `digits` significant digits and no trailing zeros, like C's `%.Ng`.
fn format_significant(value: f64, digits: usize) -> String {
    let exponential = format!("{:.*e}", digits - 1, value);
    let (mantissa, exponent) = exponential.split_once('e').unwrap_or((&exponential, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);

    let precision = digits as i32;
    if exponent >= precision {
        return format!("{}e+{exponent:02}", trim_zeros(mantissa));
    }

    let decimals = usize::try_from(precision - 1 - exponent).unwrap_or(0);
    trim_zeros(&format!("{value:.decimals$}")).to_owned()
}

fn trim_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_powers_of_1024() {
        assert_eq!(parse_ram("64m"), Ok(67_108_864));
        assert_eq!(parse_ram("64MB"), Ok(67_108_864));
        assert_eq!(parse_ram("1.5 GiB"), Ok(1_610_612_736));
        assert_eq!(parse_ram("32"), Ok(32));
        assert_eq!(parse_ram("32b"), Ok(32));
    }

    #[test]
    fn rejects_invalid_sizes() {
        for text in ["", "lots", " 64 ", "64m b", "-1", "64x", "64bb", "64mib2x"] {
            assert!(parse_ram(text).is_err(), "{text}");
        }
    }

    #[test]
    fn formats_with_significant_digits() {
        assert_eq!(format_binary(2_097_152), "2MiB");
        assert_eq!(format_decimal(1_048_576), "1.05MB");
        assert_eq!(format_decimal(0), "0B");
        assert_eq!(format_binary(1_048_575), "1024KiB");
    }
}
