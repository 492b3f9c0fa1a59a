//! Port filters, such as `80`, `80/udp` and `8000-8080/tcp`.

use std::ops::RangeInclusive;

use crate::error::{Error, Result};

/// A set of port ranges with their protocols.
#[derive(Debug, Default, PartialEq)]
pub struct PortFilter(Vec<(RangeInclusive<u32>, String)>);

impl PortFilter {
    /// Parses the values of the filter `key`.
    pub fn parse(key: &str, values: &[String]) -> Result<Self> {
        let mut ranges = Vec::new();
        for text in values {
            let Some(range) = parse_range(text) else {
                return Err(Error::invalid(format!(
                    "invalid filter '{key}={text}': expected PORT or START-END, optionally \
                     followed by /tcp, /udp or /sctp"
                )));
            };
            ranges.push(range);
        }
        Ok(Self(ranges))
    }

    /// Returns whether the filter has no values.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the port matches the filter.
    pub fn matches(&self, port: u32, protocol: &str) -> bool {
        self.0.iter().any(|(range, proto)| range.contains(&port) && proto == protocol)
    }

    /// Returns whether a port in the form `80/tcp` matches the filter.
    pub fn matches_port_key(&self, port_key: &str) -> bool {
        let Some((port, protocol)) = port_key.split_once('/') else { return false };
        port.parse().is_ok_and(|port| self.matches(port, protocol))
    }
}

fn parse_range(text: &str) -> Option<(RangeInclusive<u32>, String)> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol.to_ascii_lowercase();
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let range = u32::from(first.parse::<u16>().ok()?)..=u32::from(last.parse::<u16>().ok()?);

    let is_supported = matches!(protocol.as_str(), "tcp" | "udp" | "sctp");
    (is_supported && !range.is_empty()).then_some((range, protocol))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_ports_ranges_and_protocols() {
        let filter = |text: &str| PortFilter::parse("publish", &[text.to_owned()]);
        let plain = filter("80").unwrap();
        assert!(plain.matches(80, "tcp") && !plain.matches(80, "udp") && !plain.matches(81, "tcp"));
        let range = filter("8000-8080/UDP").unwrap();
        assert!(range.matches_port_key("8080/udp") && !range.matches_port_key("8081/udp"));
        for invalid in ["", "x", "80/", "80/icmp", "90-80", "70000", "-1"] {
            assert!(filter(invalid).is_err(), "{invalid}");
        }
    }
}
