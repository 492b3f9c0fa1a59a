//! Parses user-supplied addresses: an IP address or interface name with an optional port. `host`
//! reads the host's addresses, `node` selects this node's among them, `port` chooses the cluster
//! port, and `listen` binds it.

pub mod host;
pub mod listen;
pub mod node;
pub mod port;

use std::net::{IpAddr, SocketAddr};

pub use self::host::interface_addrs;

/// Default port for communication between nodes.
pub const DEFAULT_PORT: u16 = 2377;

/// Error returned when an address cannot be resolved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("\"{0}\" is neither an IP address nor a network interface of this host")]
    Unknown(String),
    #[error("interface {name} has {count} addresses: specify one of them")]
    AmbiguousInterface { name: String, count: usize },
    #[error("this host has no address reachable by other nodes: specify one with --advertise-addr")]
    NoAddress,
    #[error(
        "this host has multiple addresses ({0}) and no default route: specify one with --advertise-addr"
    )]
    Ambiguous(String),
    #[error("invalid port in \"{0}\": expected a number from 1 to 65535")]
    InvalidPort(String),
    #[error("advertise address must be a non-zero IP address or network interface, not {0}")]
    Unspecified(IpAddr),
    #[error("data path address must be a non-zero IP address or network interface, not {0}")]
    InvalidDataPath(String),
}

/// Interface name and one of its addresses.
pub type InterfaceAddr = (String, IpAddr);

/// Parses an address with an optional port: `192.0.2.1`, `192.0.2.1:2377`, `eth0`,
/// `[2001:db8::1]:2377`.
pub fn parse(text: &str, interfaces: &[InterfaceAddr]) -> Result<SocketAddr, AddressError> {
    if let Ok(socket) = text.parse::<SocketAddr>() {
        return Ok(socket);
    }
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, DEFAULT_PORT));
    }

    let (name, port) = match text.split_once(':') {
        Some((name, port)) => {
            let port = port.parse().map_err(|_| AddressError::InvalidPort(text.to_owned()))?;
            (name, port)
        }
        None => (text, DEFAULT_PORT),
    };

    // An interface stands for its only address, or else for its only IPv4 address.
    let addrs: Vec<IpAddr> =
        interfaces.iter().filter(|(interface, _)| interface == name).map(|(_, ip)| *ip).collect();
    let v4: Vec<&IpAddr> = addrs.iter().filter(|ip| ip.is_ipv4()).collect();
    match (addrs.as_slice(), v4.as_slice()) {
        ([], _) => Err(AddressError::Unknown(text.to_owned())),
        ([ip], _) => Ok(SocketAddr::new(*ip, port)),
        (_, [ip]) => Ok(SocketAddr::new(**ip, port)),
        _ => Err(AddressError::AmbiguousInterface { name: name.to_owned(), count: addrs.len() }),
    }
}

/// Parses the address to advertise to other nodes. Its port defaults to `listen_port`.
pub fn parse_advertised(
    text: &str,
    listen_port: u16,
    interfaces: &[InterfaceAddr],
) -> Result<SocketAddr, AddressError> {
    let address = parse(text, interfaces)?;
    if address.ip().is_unspecified() {
        return Err(AddressError::Unspecified(address.ip()));
    }

    let has_port = text.parse::<SocketAddr>().is_ok();
    let port = if has_port { address.port() } else { listen_port };
    Ok(SocketAddr::new(address.ip(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> Vec<InterfaceAddr> {
        vec![
            ("eth0".into(), "192.0.2.1".parse().unwrap()),
            ("eth1".into(), "198.51.100.1".parse().unwrap()),
        ]
    }

    #[test]
    fn resolves_interface_name_to_address() {
        assert_eq!(parse("eth0", &host()).unwrap().to_string(), "192.0.2.1:2377");
        assert_eq!(parse("eth1:99", &host()).unwrap().to_string(), "198.51.100.1:99");
        assert!(matches!(parse("eth9", &host()), Err(AddressError::Unknown(_))));
    }

    #[test]
    fn advertised_address_uses_listen_port_and_rejects_wildcard() {
        let actual = parse_advertised("eth1", 4000, &host()).unwrap();
        assert_eq!(actual.to_string(), "198.51.100.1:4000");
        assert!(parse_advertised("0.0.0.0", 4000, &host()).is_err());
    }
}
