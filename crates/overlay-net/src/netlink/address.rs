//! Lists the IPv4 and IPv6 addresses of a namespace, and waits for them to change.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::NLM_F_DUMP;
use nix::sys::socket::SockProtocol;
use tokio::net::UdpSocket;

use super::message::{Buffer, SINGLE_REQUEST, Socket, find_attribute};
use super::watch::{self, Groups};
use crate::host_alias;

// Layout of `struct ifaddrmsg`.
const FLAGS_OFFSET: usize = 2;
const SCOPE_OFFSET: usize = 3;
const INDEX_OFFSET: usize = 4;
const HEADER_LEN: usize = 8;

/// An address that is assigned to a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkAddress {
    /// Index of the link.
    pub link: u32,
    pub address: IpAddr,
    /// Whether the address can identify the host. That excludes those that are not usable yet,
    /// IPv6 privacy addresses, and deprecated ones, such as the cluster's floating address. It also
    /// excludes the 172.17.0.1 that every node has for its containers.
    pub is_stable: bool,
}

/// Returns the addresses in the calling thread's namespace. Blocks only while the kernel processes
/// the request.
pub fn list() -> io::Result<Vec<LinkAddress>> {
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;
    let mut request = Buffer::default();
    request.netlink_message(libc::RTM_GETADDR, NLM_F_DUMP, SINGLE_REQUEST, |body| {
        body.raw(&[0; HEADER_LEN]);
    });

    let mut addresses = Vec::new();
    socket.dump(&request, |body| addresses.extend(parse(body)))?;
    Ok(addresses)
}

fn parse(body: &[u8]) -> Option<LinkAddress> {
    let (header, attributes) = body.split_at_checked(HEADER_LEN)?;
    // On a point-to-point link, `IFA_ADDRESS` is the other end.
    let bytes = find_attribute(attributes, libc::IFA_LOCAL)
        .or_else(|| find_attribute(attributes, libc::IFA_ADDRESS))?;
    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };

    // For IPv4, the bit of `IFA_F_TEMPORARY` only marks a second address in the same subnet.
    let temporary = if address.is_ipv6() { libc::IFA_F_TEMPORARY } else { 0 };
    let unstable = temporary | libc::IFA_F_DEPRECATED | libc::IFA_F_TENTATIVE;
    let is_alias = address == host_alias::ADDRESS && header[SCOPE_OFFSET] == libc::RT_SCOPE_HOST;
    Some(LinkAddress {
        link: u32::from_ne_bytes(header[INDEX_OFFSET..].try_into().ok()?),
        address,
        is_stable: u32::from(header[FLAGS_OFFSET]) & unstable == 0 && !is_alias,
    })
}

/// A subscription to the address changes in a namespace.
#[derive(Debug)]
pub struct AddressChanges(UdpSocket);

impl AddressChanges {
    /// Subscribes in the calling thread's namespace.
    pub fn subscribe() -> io::Result<Self> {
        let socket = watch::subscribe(Groups::ADDRESSES)?;
        // Only `recv` is used, which works on any datagram socket.
        Ok(Self(UdpSocket::from_std(socket.into())?))
    }

    /// Waits until an address has been added, removed or renewed since the previous call.
    pub async fn next(&self) {
        // An error is an overflow of the receive buffer, and therefore also a change.
        let _ = self.0.recv(&mut [0]).await;
        while self.0.try_recv(&mut [0]).is_ok() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deprecated_address_is_not_stable() {
        let message = |flags: u32| {
            let mut message = Buffer::default();
            message.raw(&[libc::AF_INET as u8, 32, flags as u8, 0]);
            message.raw(&7_u32.to_ne_bytes());
            message.attribute(libc::IFA_LOCAL, &[192, 0, 2, 1]);
            parse(message.bytes()).unwrap()
        };
        let address = IpAddr::from([192, 0, 2, 1]);
        assert_eq!(
            message(libc::IFA_F_SECONDARY),
            LinkAddress { link: 7, address, is_stable: true }
        );
        assert!(!message(libc::IFA_F_DEPRECATED).is_stable);
    }
}
