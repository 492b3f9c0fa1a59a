//! Sends ICMP echo requests from the calling thread's namespace. The target's kernel replies regardless of whether any
//! application is running.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};

/// Interval between retransmissions.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// ICMP echo request (RFC 792). The kernel sets the checksum and identifier.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 1];

/// Returns the addresses that respond within `timeout`. Returns early once all have responded.
pub fn ping_all(addresses: &[Ipv4Addr], timeout: Duration) -> io::Result<BTreeSet<Ipv4Addr>> {
    let (datagram, cloexec) = (SockType::Datagram, SockFlag::SOCK_CLOEXEC);
    let socket = socket(AddressFamily::Inet, datagram, cloexec, SockProtocol::Icmp)?;
    // An ICMP datagram socket has the same interface as a UDP socket.
    let socket = UdpSocket::from(socket);
    let (start, mut reachable) = (Instant::now(), BTreeSet::new());
    let mut pending: BTreeSet<Ipv4Addr> = addresses.iter().copied().collect();
    while !pending.is_empty() && start.elapsed() < timeout {
        for address in &pending {
            // Treat send errors as a missing response.
            let _ = socket.send_to(&ECHO_REQUEST, (*address, 0));
        }
        let sent_at = Instant::now();
        while let Some(remaining) =
            RETRY_INTERVAL.checked_sub(sent_at.elapsed()).filter(|remaining| !remaining.is_zero())
        {
            socket.set_read_timeout(Some(remaining))?;
            let Ok((_, from)) = socket.recv_from(&mut [0; 64]) else { continue };
            if let IpAddr::V4(from) = from.ip()
                && pending.remove(&from)
            {
                reachable.insert(from);
            }
            if pending.is_empty() {
                break;
            }
        }
    }
    Ok(reachable)
}
