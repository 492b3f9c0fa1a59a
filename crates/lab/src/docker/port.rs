//! Ports of a lab that are published on the user's machine.

use std::fmt;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::num::NonZeroU16;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::LabError;

/// The only address on which ports are published, so that other machines cannot connect.
pub(super) const PUBLISHED_ADDRESS: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// A port on 127.0.0.1 that leads to a port of a host: `[LOCAL_PORT:]PORT[/tcp|/udp]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedPort {
    local: NonZeroU16,
    target: NonZeroU16,
    is_udp: bool,
}

impl PublishedPort {
    /// Returns whether both need the same port of the machine.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        self.local == other.local && self.is_udp == other.is_udp
    }

    /// Fails if a program on this machine uses the port. Other errors are left to Docker, which can
    /// bind ports that the user cannot.
    pub(super) fn check_available(&self) -> Result<(), LabError> {
        let address = (PUBLISHED_ADDRESS, self.local.get());
        let error = if self.is_udp {
            UdpSocket::bind(address).err()
        } else {
            TcpListener::bind(address).err()
        };

        if error.is_some_and(|error| error.kind() == ErrorKind::AddrInUse) {
            return Err(LabError::Invalid(format!(
                "port {} of {PUBLISHED_ADDRESS} is in use: select another one with --publish \
                 LOCAL_PORT:{}/{}",
                self.local,
                self.target,
                self.protocol()
            )));
        }
        Ok(())
    }

    fn protocol(&self) -> &'static str {
        if self.is_udp { "udp" } else { "tcp" }
    }

    fn parse(text: &str) -> Option<Self> {
        let (ports, is_udp) = match text.split_once('/') {
            None => (text, false),
            Some((ports, "tcp")) => (ports, false),
            Some((ports, "udp")) => (ports, true),
            Some(_) => return None,
        };

        let (local, target) = ports.split_once(':').unwrap_or((ports, ports));
        Some(Self { local: local.parse().ok()?, target: target.parse().ok()?, is_udp })
    }
}

impl FromStr for PublishedPort {
    type Err = LabError;

    fn from_str(text: &str) -> Result<Self, LabError> {
        Self::parse(text).ok_or_else(|| {
            let expected = "expected [LOCAL_PORT:]PORT[/tcp|/udp] with ports from 1 to 65535";
            LabError::Invalid(expected.into())
        })
    }
}

impl fmt::Display for PublishedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}/{}", self.local, self.target, self.protocol())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ports_but_no_addresses() {
        for (text, expected) in
            [("80", "80:80/tcp"), ("8080:80/tcp", "8080:80/tcp"), ("53/udp", "53:53/udp")]
        {
            assert_eq!(text.parse::<PublishedPort>().unwrap().to_string(), expected);
        }
        for text in ["", "0", ":80", "65536", "80/sctp", "80-90", "0.0.0.0:80:80"] {
            assert!(text.parse::<PublishedPort>().is_err(), "{text}");
        }
    }

    #[test]
    fn rejects_port_in_use() {
        let listener = TcpListener::bind((PUBLISHED_ADDRESS, 0)).unwrap();
        let text = format!("{}:80", listener.local_addr().unwrap().port());

        let error = text.parse::<PublishedPort>().unwrap().check_available().unwrap_err();
        assert!(error.to_string().ends_with("--publish LOCAL_PORT:80/tcp"), "{error}");
    }
}
