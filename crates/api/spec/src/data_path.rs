//! Settings for the data path, which carries traffic between containers on different nodes.

use std::ops::RangeInclusive;

/// Default UDP port of the data path: the VXLAN port from RFC 7348.
pub const DEFAULT_PORT: u16 = 4789;
/// Allowed port range. Matches Docker.
const ALLOWED_PORTS: RangeInclusive<u16> = 1024..=49151;

/// Error returned for a data path port outside the allowed range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "data path port {0} is out of range: expected a number from {min} to {max}",
    min = ALLOWED_PORTS.start(),
    max = ALLOWED_PORTS.end()
)]
pub struct PortOutOfRange(u32);

/// Validates a configured data path port. A value of 0 selects [`DEFAULT_PORT`].
pub fn resolve_port(configured: u32) -> Result<u16, PortOutOfRange> {
    match u16::try_from(configured) {
        Ok(0) => Ok(DEFAULT_PORT),
        Ok(port) if ALLOWED_PORTS.contains(&port) => Ok(port),
        _ => Err(PortOutOfRange(configured)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_out_of_range_port() {
        assert_eq!(
            [resolve_port(0), resolve_port(1024), resolve_port(49151)],
            [Ok(4789), Ok(1024), Ok(49151)]
        );
        for invalid in [1, 1023, 49152, 65536 + 4789] {
            let expected = format!(
                "data path port {invalid} is out of range: expected a number from 1024 to 49151"
            );
            assert_eq!(resolve_port(invalid).unwrap_err().to_string(), expected);
        }
    }
}
