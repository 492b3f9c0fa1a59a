//! Exposed ports of an image.

use super::{Empty, ImageConfig};

/// The text is neither a port nor a port range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid containerPort: {text}: expected a value such as 80, 53/udp or 8000-8010")]
pub struct InvalidPort {
    text: String,
}

impl ImageConfig {
    /// Exposes a port or port range: `80`, `53/udp` or `8000-8010/tcp`. As in Docker, a host
    /// address and host port before it are ignored.
    pub fn expose(&mut self, port: &str) -> Result<(), InvalidPort> {
        let keys = parse_ports(port).ok_or_else(|| InvalidPort { text: port.to_owned() })?;
        self.exposed_ports.extend(keys.map(|key| (key, Empty {})));
        Ok(())
    }
}

/// Expands a port or port range into `port/protocol` keys. Returns `None` if `text` is invalid.
fn parse_ports(text: &str) -> Option<impl Iterator<Item = String>> {
    let container_port = text.rsplit(':').next().unwrap_or(text);
    let (range, protocol) = container_port.split_once('/').unwrap_or((container_port, ""));

    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let first: u16 = first.parse().ok()?;
    let last: u16 = last.parse().ok()?;
    if first > last {
        return None;
    }

    let protocol = match protocol.to_ascii_lowercase().as_str() {
        "" | "tcp" => "tcp",
        "udp" => "udp",
        "sctp" => "sctp",
        _ => return None,
    };
    Some((first..=last).map(move |port| format!("{port}/{protocol}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exposes_ports_and_ranges() {
        let mut config = ImageConfig::default();
        for port in ["8080:80", "53/UDP", "90-91"] {
            config.expose(port).unwrap();
        }
        let ports: Vec<&str> = config.exposed_ports.keys().map(String::as_str).collect();
        assert_eq!(ports, ["53/udp", "80/tcp", "90/tcp", "91/tcp"]);
        config.expose("10000-20000/udp").unwrap();
        assert!(["http", "9-8", "1/x"].iter().all(|port| config.expose(port).is_err()));
    }
}
