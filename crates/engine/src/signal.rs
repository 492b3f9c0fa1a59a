//! Signal names and numbers, as accepted by Docker.

use nix::sys::signal::Signal;
use swarm_image::excerpt;

/// First and last real-time signal as glibc numbers them. Images and clients assume these numbers
/// with any C library.
const RT_MIN: i32 = 34;
const RT_MAX: i32 = 64;

/// Text that is neither the name nor the number of a signal.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid signal: {}", excerpt(.0))]
pub struct InvalidSignal(String);

/// Parses a signal number or name. The `SIG` prefix is optional.
pub fn parse_signal(text: &str) -> Result<i32, InvalidSignal> {
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);

    match text.parse().ok().or_else(|| from_name(name)) {
        Some(number @ 1..=RT_MAX) => Ok(number),
        _ => Err(InvalidSignal(text.to_owned())),
    }
}

fn from_name(name: &str) -> Option<i32> {
    if let Some(offset) = name.strip_prefix("RTMIN+") {
        return Some(RT_MIN + parse_offset(offset)?);
    }
    if let Some(offset) = name.strip_prefix("RTMAX-") {
        return Some(RT_MAX - parse_offset(offset)?);
    }

    match name {
        "CLD" => Some(libc::SIGCHLD),
        "IOT" => Some(libc::SIGABRT),
        "POLL" => Some(libc::SIGIO),
        "RTMIN" => Some(RT_MIN),
        "RTMAX" => Some(RT_MAX),
        _ => format!("SIG{name}").parse::<Signal>().ok().map(|signal| signal as i32),
    }
}

/// Parses the distance of a real-time signal from one end of the range.
fn parse_offset(text: &str) -> Option<i32> {
    let offset = i32::from(text.parse::<u8>().ok()?);
    (offset <= RT_MAX - RT_MIN).then_some(offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_names_and_numbers() {
        for (text, number) in [
            ("SIGTERM", 15),
            ("kill", 9),
            ("2", 2),
            ("iot", 6),
            ("SIGRTMIN+3", 37),
            ("RTMAX-1", 63),
        ] {
            assert_eq!(parse_signal(text), Ok(number));
        }
    }

    #[test]
    fn rejects_unknown_and_out_of_range_signals() {
        for text in ["RTMIN+2147483647", "RTMIN+31", "RTMIN-1", "RTMIN+x", "0", "65", "SIG42"] {
            assert_eq!(
                parse_signal(text).unwrap_err().to_string(),
                format!("invalid signal: {text}")
            );
        }
        assert!(parse_signal(&"x".repeat(3 << 20)).unwrap_err().to_string().len() < 200);
    }
}
