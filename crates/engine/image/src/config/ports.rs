//! Exposed ports of an image.

use super::{Empty, ImageConfig};

impl ImageConfig {
    /// Exposes a port or port range: `80`, `53/udp` or `8000-8010/tcp`. As in Docker, a host address and host port
    /// before it are ignored.
    pub fn expose(&mut self, port: &str) -> Result<(), String> {
        self.exposed_ports.extend(parse_ports(port)?.map(|port| (port, Empty {})));
        Ok(())
    }
}

/// Expands a port or port range into `port/protocol` keys.
fn parse_ports(text: &str) -> Result<impl Iterator<Item = String>, String> {
    let invalid = || {
        format!("invalid containerPort: {text}: expected a value such as 80, 53/udp or 8000-8010")
    };
    let container_port = text.rsplit(':').next().unwrap_or(text);
    let (range, protocol) = container_port.split_once('/').unwrap_or((container_port, ""));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let parse_port = |text: &str| text.parse::<u16>().map_err(|_| invalid());
    let (first, last) = (parse_port(first)?, parse_port(last)?);
    let protocol = if protocol.is_empty() { "tcp" } else { protocol }.to_ascii_lowercase();
    if first > last || !["tcp", "udp", "sctp"].contains(&protocol.as_str()) {
        return Err(invalid());
    }
    Ok((first..=last).map(move |port| format!("{port}/{protocol}")))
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
