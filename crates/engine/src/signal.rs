//! Signal names and numbers, as accepted by Docker.

use nix::sys::signal::Signal;
use swarm_image::excerpt;

/// First and last real-time signal as glibc numbers them. Images and clients assume these numbers with any C library.
const RT_MIN: i32 = 34;
const RT_MAX: i32 = 64;

/// Parses a signal number or name. The `SIG` prefix is optional.
pub fn parse_signal(text: &str) -> Result<i32, String> {
    let upper = text.to_ascii_uppercase();
    let number =
        text.parse().ok().or_else(|| from_name(upper.strip_prefix("SIG").unwrap_or(&upper)));
    let number = number.filter(|number| (1..=RT_MAX).contains(number));
    number.ok_or_else(|| format!("invalid signal: {}", excerpt(text)))
}

fn from_name(name: &str) -> Option<i32> {
    let offset = |prefix: &str| {
        let offset = name.strip_prefix(prefix)?.parse::<u8>().ok().map(i32::from);
        offset.filter(|offset| *offset <= RT_MAX - RT_MIN)
    };
    match name {
        "CLD" => Some(libc::SIGCHLD),
        "IOT" => Some(libc::SIGABRT),
        "POLL" => Some(libc::SIGIO),
        "RTMIN" => Some(RT_MIN),
        "RTMAX" => Some(RT_MAX),
        _ => offset("RTMIN+")
            .map(|offset| RT_MIN + offset)
            .or_else(|| offset("RTMAX-").map(|offset| RT_MAX - offset))
            .or_else(|| format!("SIG{name}").parse::<Signal>().ok().map(|signal| signal as i32)),
    }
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
            assert_eq!(parse_signal(text).unwrap_err(), format!("invalid signal: {text}"));
        }
        assert!(parse_signal(&"x".repeat(3 << 20)).unwrap_err().len() < 200);
    }
}
