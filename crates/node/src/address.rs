//! Parses user-supplied addresses: an IP address or interface name with an optional port. If no
//! address is specified, the host's only address is used.

pub mod node;

use std::net::{IpAddr, SocketAddr};

use nix::ifaddrs::getifaddrs;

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
    #[error("this host has multiple addresses ({0}): specify one with --advertise-addr")]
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

/// Returns the host's addresses, excluding loopback and link-local addresses.
pub fn interface_addrs() -> Vec<InterfaceAddr> {
    let Ok(list) = getifaddrs() else { return Vec::new() };

    let mut addrs = Vec::new();
    for interface in list {
        let Some(address) = interface.address else { continue };
        let ip = if let Some(v4) = address.as_sockaddr_in() {
            IpAddr::V4(v4.ip())
        } else if let Some(v6) = address.as_sockaddr_in6() {
            IpAddr::V6(v6.ip())
        } else {
            continue;
        };

        if !ip.is_loopback() && !is_link_local(ip) {
            addrs.push((interface.interface_name, ip));
        }
    }
    addrs
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

/// Returns the source address of the IPv4 route to `remote` (`HOST:PORT`), unless it is a loopback
/// address. No packet is sent to `remote`.
pub async fn source_addr(remote: &str) -> Option<IpAddr> {
    let remote = tokio::net::lookup_host(remote).await.ok()?.find(SocketAddr::is_ipv4)?;

    // Connecting a UDP socket only selects a route and a source address.
    let socket = tokio::net::UdpSocket::bind("0.0.0.0:0").await.ok()?;
    socket.connect(remote).await.ok()?;

    let source = socket.local_addr().ok()?.ip();
    if source.is_loopback() { None } else { Some(source) }
}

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

/// Returns the address to advertise to other nodes: `explicit` if set, otherwise the listen address
/// unless it is a wildcard, otherwise the host's only address.
pub fn advertise_addr(
    explicit: Option<&str>,
    listen: SocketAddr,
    interfaces: &[InterfaceAddr],
) -> Result<SocketAddr, AddressError> {
    if let Some(text) = explicit {
        let address = parse(text, interfaces)?;
        if address.ip().is_unspecified() {
            return Err(AddressError::Unspecified(address.ip()));
        }

        let has_port = text.parse::<SocketAddr>().is_ok();
        let port = if has_port { address.port() } else { listen.port() };
        return Ok(SocketAddr::new(address.ip(), port));
    }

    if !listen.ip().is_unspecified() {
        return Ok(listen);
    }

    let candidates: Vec<IpAddr> =
        interfaces.iter().map(|(_, ip)| *ip).filter(IpAddr::is_ipv4).collect();
    match candidates.as_slice() {
        [] => Err(AddressError::NoAddress),
        [ip] => Ok(SocketAddr::new(*ip, listen.port())),
        multiple => {
            let list: Vec<String> = multiple.iter().map(IpAddr::to_string).collect();
            Err(AddressError::Ambiguous(list.join(", ")))
        }
    }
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
    fn autodetection_requires_exactly_one_address() {
        let any = "0.0.0.0:2377".parse().unwrap();
        assert!(matches!(advertise_addr(None, any, &host()), Err(AddressError::Ambiguous(_))));
        let one = advertise_addr(None, any, &host()[..1]).unwrap();
        assert_eq!(one.to_string(), "192.0.2.1:2377");
        assert_eq!(advertise_addr(None, any, &[]), Err(AddressError::NoAddress));
    }

    #[test]
    fn advertised_address_uses_listen_port_and_rejects_wildcard() {
        let any = "0.0.0.0:4000".parse().unwrap();
        let actual = advertise_addr(Some("eth1"), any, &host()).unwrap();
        assert_eq!(actual.to_string(), "198.51.100.1:4000");
        assert!(advertise_addr(Some("0.0.0.0"), any, &host()).is_err());
    }
}
