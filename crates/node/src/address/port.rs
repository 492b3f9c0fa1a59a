//! Chooses the cluster port of a new node. Docker Swarm has the same default, and may share the host.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use swarm_overlay_net::{PortClaim, PortHolder, Protocol, find_port_holder};

use super::DEFAULT_PORT;
use super::listen::{MissingAddress, listen};
use crate::state::settings::RequestedAddresses;

/// Last port that is tried.
const LAST_PORT: u16 = 2399;
/// TCP port on which every node of a Docker Swarm listens, including a worker.
const DOCKER_GOSSIP_PORT: u16 = 7946;

/// Returns the program that listens on a TCP address, if it is visible.
pub async fn holder(address: SocketAddr) -> Option<PortHolder> {
    let claim = PortClaim::of_socket(Protocol::Tcp, address);
    tokio::task::spawn_blocking(move || find_port_holder(claim)).await.ok()?
}

/// Returns whether the user has chosen the port, in the `request` or in the daemon's `flags`.
pub fn is_chosen(request: &RequestedAddresses, flags: &RequestedAddresses) -> bool {
    let is_default_flag = flags.listen.parse() == Ok(any_address(DEFAULT_PORT));
    let effective = request.clone().with_fallback(flags);

    let uses_default_flag = request.listen.is_empty() && is_default_flag;
    has_port(&effective.advertise) || (has_port(&effective.listen) && !uses_default_flag)
}

/// Returns the first port that is free on `ip`, or the default if there is none.
pub async fn choose(ip: IpAddr) -> u16 {
    // A worker of Docker binds the default port only when it is promoted.
    let docker = PortHolder::Process(Some("dockerd".to_owned()));
    let has_docker_swarm = holder(any_address(DOCKER_GOSSIP_PORT)).await == Some(docker);
    let first = if has_docker_swarm { DEFAULT_PORT + 1 } else { DEFAULT_PORT };

    // Other errors are reported when the node binds the port.
    let is_taken = |port| {
        listen(SocketAddr::new(ip, port), MissingAddress::Reject)
            .is_err_and(|e| e.kind() == ErrorKind::AddrInUse)
    };
    (first..=LAST_PORT).find(|port| !is_taken(*port)).unwrap_or(DEFAULT_PORT)
}

/// Replaces or adds the port of an IP address or an interface name.
pub fn with_port(address: &str, port: u16) -> String {
    let ip = address.parse::<SocketAddr>().map(|socket| socket.ip()).or_else(|_| address.parse());
    match ip {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{address}:{port}"),
    }
}

fn has_port(address: &str) -> bool {
    address.contains(':') && address.parse::<IpAddr>().is_err()
}

fn any_address(port: u16) -> SocketAddr {
    (Ipv4Addr::UNSPECIFIED, port).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_port_counts_as_chosen() {
        let addresses = |listen: &str, advertise: &str| RequestedAddresses {
            listen: listen.into(),
            advertise: advertise.into(),
            data_path: String::new(),
        };
        for (listen, advertise, flag, expected) in [
            ("", "", "0.0.0.0:2377", false),
            ("eth0", "2001:db8::1", "0.0.0.0:2377", false),
            ("0.0.0.0:2377", "", "0.0.0.0:2377", true),
            ("", "192.0.2.1:2377", "0.0.0.0:2377", true),
            ("", "", "0.0.0.0:4000", true),
        ] {
            let actual = is_chosen(&addresses(listen, advertise), &addresses(flag, ""));
            assert_eq!(actual, expected, "{listen:?} {advertise:?} {flag:?}");
        }
    }

    #[test]
    fn sets_the_port_of_each_address_form() {
        let addresses = ["0.0.0.0:2377", "::", "eth0"].map(|address| with_port(address, 2378));
        assert_eq!(addresses, ["0.0.0.0:2378", "[::]:2378", "eth0:2378"]);
    }
}
