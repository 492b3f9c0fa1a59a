//! Sends ICMP echo requests from the calling thread's namespace. The target's kernel replies
//! regardless of whether any application is running.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, SockaddrIn, bind, socket};

use crate::probe_retry::{BATCH_INTERVAL, BATCH_SIZE, Retry};

/// ICMP echo request (RFC 792): type 8, code 0, and sequence number 1 in the last two bytes. The
/// kernel sets the checksum and the identifier.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 1];
const IP_HEADER_LEN: u32 = 20;
/// Size in bytes of the IP packet of a request without data.
pub(crate) const MIN_PING_SIZE: u32 = IP_HEADER_LEN + ECHO_REQUEST.len() as u32;

/// Returns the addresses that do not respond to several requests. Returns early once all have
/// responded.
pub fn find_unreachable(addresses: &[Ipv4Addr]) -> io::Result<BTreeSet<Ipv4Addr>> {
    find_unreachable_from(Ipv4Addr::UNSPECIFIED, addresses)
}

/// Like [`find_unreachable`], with the local address `source` instead of the kernel's choice.
pub fn find_unreachable_from(
    source: Ipv4Addr,
    addresses: &[Ipv4Addr],
) -> io::Result<BTreeSet<Ipv4Addr>> {
    find_unreachable_with_data(source, addresses, &[])
}

/// Like [`find_unreachable_from`], with `data` in each request.
pub(crate) fn find_unreachable_with_data(
    source: Ipv4Addr,
    addresses: &[Ipv4Addr],
    data: &[u8],
) -> io::Result<BTreeSet<Ipv4Addr>> {
    let request = [&ECHO_REQUEST, data].concat();
    let socket = socket(
        AddressFamily::Inet,
        SockType::Datagram,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::Icmp,
    )?;
    bind(socket.as_raw_fd(), &SockaddrIn::from(SocketAddrV4::new(source, 0)))?;

    // An ICMP datagram socket has the same interface as a UDP socket.
    let socket = UdpSocket::from(socket);
    socket.set_write_timeout(Some(BATCH_INTERVAL))?;

    let pending = addresses.iter().map(|address| (*address, None)).collect();
    let mut ping = Ping { socket, request, pending, retry: Retry::default() };
    while !ping.pending.is_empty() && ping.retry.next_attempt() {
        let addresses: Vec<Ipv4Addr> = ping.pending.keys().copied().collect();
        for batch in addresses.chunks(BATCH_SIZE) {
            for address in batch {
                ping.send(*address);
            }
            ping.receive(BATCH_INTERVAL)?;
        }
        ping.receive(ping.retry.timeout())?;
    }

    Ok(ping.pending.into_keys().collect())
}

struct Ping {
    socket: UdpSocket,
    request: Vec<u8>,
    /// The addresses that have not responded, each with the time of its first request.
    pending: BTreeMap<Ipv4Addr, Option<Instant>>,
    retry: Retry,
}

impl Ping {
    fn send(&mut self, address: Ipv4Addr) {
        let Some(sent_at) = self.pending.get_mut(&address) else { return };
        sent_at.get_or_insert_with(Instant::now);
        // Treat send errors as a missing response.
        let no_port = 0;
        let _ = self.socket.send_to(&self.request, (address, no_port));
    }

    /// Receives responses until none is missing or `timeout` expires.
    fn receive(&mut self, timeout: Duration) -> io::Result<()> {
        let deadline = Instant::now() + timeout;
        while !self.pending.is_empty() {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                break;
            }

            self.socket.set_read_timeout(Some(remaining))?;
            // Only the sender of a response matters, not its content.
            let Ok((_, from)) = self.socket.recv_from(&mut [0; 64]) else { continue };
            if let IpAddr::V4(from) = from.ip()
                && let Some(Some(sent_at)) = self.pending.remove(&from)
            {
                self.retry.record_response(sent_at.elapsed());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::netns::{self, NetNs};
    use crate::kernel::sysctl;
    use crate::netlink::link::Links;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn finds_one_unreachable_address_among_more_than_fit_the_receive_buffer() {
        let dir = tempfile::tempdir().unwrap();
        let pin = dir.path().join("ns");
        let ns = NetNs::create(&pin).await.unwrap();
        netns::delete(&pin).unwrap();
        Links::open(&ns).await.unwrap().set_up("lo").await.unwrap();
        ns.run(sysctl::configure_current_sandbox).await.unwrap().unwrap();
        let unreachable = Ipv4Addr::new(192, 0, 2, 1);
        let loopback = (0..2000).map(|n| Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + n));
        let addresses: Vec<_> = loopback.chain([unreachable]).collect();
        let found = ns.run(move || find_unreachable(&addresses)).await.unwrap().unwrap();
        assert_eq!(found, BTreeSet::from([unreachable]));
    }
}
