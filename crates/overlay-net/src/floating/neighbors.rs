//! Announces and probes for an address with ARP (RFC 5227) or neighbor discovery (RFC 4861), and
//! finds the machines that claim it.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrIn6, bind, recvmsg, send, sendto, setsockopt, sockopt,
};
use rustix::net::{AddressFamily, SocketFlags, SocketType, eth, ipproto, socket_with};

use super::interface::Interface;
use crate::netlink::link::Mac;

/// Socket receive buffer size in bytes. A lost response would look like a failed holder.
const RECV_BUFFER_SIZE: usize = 1 << 20;
/// Maximum number of packets that are read per step. It exceeds the number that fit in the buffer.
const MAX_PACKETS: usize = 8192;
/// Number of bytes that are read of each packet.
const MAX_PACKET_LEN: usize = 128;

const BROADCAST: Mac = [0xff; 6];
/// The EtherType of ARP, and the types and lengths of Ethernet and IPv4 addresses (RFC 826).
const ARP_HEADER: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];
// Offsets in an Ethernet frame.
const ARP_HEADER_OFFSET: usize = 12;
const ARP_SENDER_OFFSET: usize = 22;

const NEIGHBOR_SOLICITATION: u8 = 135;
const NEIGHBOR_ADVERTISEMENT: u8 = 136;
/// Flag that makes an advertisement replace the neighbors' cache entries.
const OVERRIDE: u8 = 0x20;
const SOURCE_MAC_OPTION: u8 = 1;
const TARGET_MAC_OPTION: u8 = 2;
// Offsets in a neighbor discovery message.
const TARGET_OFFSET: usize = 8;
const OPTIONS_OFFSET: usize = 24;
/// Hop limit of neighbor discovery. A packet that still has it was not forwarded by a router.
const HOP_LIMIT: i32 = 255;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Prefix of the multicast group that is completed by the last 24 bits of an address.
const SOLICITED_NODE: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);

/// A non-blocking socket for one address on one interface.
#[derive(Debug)]
pub(super) struct NeighborSocket {
    socket: OwnedFd,
    address: IpAddr,
    link: u32,
    mac: Mac,
}

impl NeighborSocket {
    pub fn open(interface: &Interface, address: IpAddr) -> io::Result<Self> {
        let (family, protocol) = match address {
            IpAddr::V4(_) => (AddressFamily::PACKET, eth::ARP),
            IpAddr::V6(_) => (AddressFamily::INET6, ipproto::ICMPV6),
        };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(family, SocketType::RAW, flags, Some(protocol))?;
        setsockopt(&socket, sockopt::RcvBufForce, &RECV_BUFFER_SIZE)?;

        if address.is_ipv4() {
            bind(socket.as_raw_fd(), &interface.link_addr)?;
        } else {
            setsockopt(&socket, sockopt::BindToDevice, &OsString::from(&interface.name))?;
            setsockopt(&socket, sockopt::Ipv6MulticastHops, &HOP_LIMIT)?;
            setsockopt(&socket, sockopt::Ipv6RecvHopLimit, &true)?;
        }
        Ok(Self { socket, address, link: interface.index, mac: interface.mac })
    }

    /// Asks the machines that have the address to respond, without claiming it.
    pub fn probe(&self) -> io::Result<()> {
        match self.address {
            IpAddr::V4(address) => self.send_arp(Ipv4Addr::UNSPECIFIED, address),
            IpAddr::V6(address) => {
                let group = SOLICITED_NODE.to_bits() | (address.to_bits() & 0xff_ffff);
                let message = self.discovery(NEIGHBOR_SOLICITATION, 0, address, SOURCE_MAC_OPTION);
                self.send_multicast(Ipv6Addr::from_bits(group), &message)
            }
        }
    }

    /// Makes the neighbors send the traffic for the address to this interface.
    pub fn announce(&self) -> io::Result<()> {
        match self.address {
            IpAddr::V4(address) => self.send_arp(address, address),
            IpAddr::V6(address) => {
                let message =
                    self.discovery(NEIGHBOR_ADVERTISEMENT, OVERRIDE, address, TARGET_MAC_OPTION);
                self.send_multicast(ALL_NODES, &message)
            }
        }
    }

    /// Returns the machines that have claimed the address since the last call.
    pub fn receive_claims(&self) -> BTreeSet<Mac> {
        let mut claimants = BTreeSet::new();
        for _ in 0..MAX_PACKETS {
            match self.receive_claim() {
                Ok(claimant) => claimants.extend(claimant),
                Err(Errno::EAGAIN) => break,
                // The socket reports once that its link went down.
                Err(_) => {}
            }
        }
        claimants
    }

    /// Reads one packet, and returns its sender if it claims the address.
    fn receive_claim(&self) -> nix::Result<Option<Mac>> {
        let mut packet = [0; MAX_PACKET_LEN];
        let mut control = nix::cmsg_space!(i32);
        let mut parts = [IoSliceMut::new(&mut packet)];
        let message = recvmsg::<()>(
            self.socket.as_raw_fd(),
            &mut parts,
            Some(&mut control),
            MsgFlags::empty(),
        )?;

        let length = message.bytes.min(MAX_PACKET_LEN);
        let is_from_link = message
            .cmsgs()?
            .any(|item| matches!(item, ControlMessageOwned::Ipv6HopLimit(HOP_LIMIT)));
        Ok(match self.address {
            IpAddr::V4(address) => arp_claimant(&packet[..length], address),
            IpAddr::V6(address) if is_from_link => advertiser(&packet[..length], address),
            IpAddr::V6(_) => None,
        })
    }

    fn send_arp(&self, sender: Ipv4Addr, target: Ipv4Addr) -> io::Result<()> {
        let unknown_mac = [0; 6];
        let parts: [&[u8]; 8] = [
            &BROADCAST,
            &self.mac,
            &ARP_HEADER,
            &ARP_REQUEST,
            &self.mac,
            &sender.octets(),
            &unknown_mac,
            &target.octets(),
        ];
        send(self.socket.as_raw_fd(), &parts.concat(), MsgFlags::empty())?;
        Ok(())
    }

    /// Encodes a message with this interface's address in `option`. The kernel adds the checksum.
    fn discovery(&self, kind: u8, flags: u8, target: Ipv6Addr, option: u8) -> Vec<u8> {
        let mut message = vec![kind, 0, 0, 0, flags, 0, 0, 0];
        message.extend(target.octets());
        // The length of an option is in units of 8 bytes.
        message.extend([option, 1]);
        message.extend(self.mac);
        message
    }

    fn send_multicast(&self, group: Ipv6Addr, message: &[u8]) -> io::Result<()> {
        let to = SockaddrIn6::from(SocketAddrV6::new(group, 0, 0, self.link));
        sendto(self.socket.as_raw_fd(), message, &to, MsgFlags::empty())?;
        Ok(())
    }
}

/// Returns the sender of an ARP request or reply that comes from `address`.
fn arp_claimant(frame: &[u8], address: Ipv4Addr) -> Option<Mac> {
    let is_ipv4_arp = frame.get(ARP_HEADER_OFFSET..)?.starts_with(&ARP_HEADER);
    let (mac, sender) = frame.get(ARP_SENDER_OFFSET..)?.split_first_chunk::<6>()?;
    (is_ipv4_arp && sender.starts_with(&address.octets())).then_some(*mac)
}

/// Returns the MAC address in a neighbor advertisement for `address`.
fn advertiser(message: &[u8], address: Ipv6Addr) -> Option<Mac> {
    let is_advertisement = message.first() == Some(&NEIGHBOR_ADVERTISEMENT);
    let is_for_address = message.get(TARGET_OFFSET..)?.starts_with(&address.octets());
    let mac = message.get(OPTIONS_OFFSET..)?.strip_prefix(&[TARGET_MAC_OPTION, 1])?;
    (is_advertisement && is_for_address).then_some(*mac.first_chunk::<6>()?)
}
