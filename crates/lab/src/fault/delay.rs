//! Delays packets without netem, which not all kernels have. The packets wait in a netfilter queue,
//! and a helper process releases each one after the delay.
//!
//! A delay in milliseconds is also the packet mark and the number of its queue. The messages are
//! defined in `linux/netfilter/nfnetlink_queue.h`.

use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Read, Write};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket, sockopt,
};

use crate::error::LabError;
use crate::layout::Layout;
use crate::network::netns_command;
use crate::process::wait_until;
use crate::record::LabRecord;
use crate::tool::{run, spawn_error};

const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of delayed packets above which the kernel drops new ones.
const MAX_QUEUED_PACKETS: u32 = 16_384;
const RECEIVE_BUFFER_BYTES: usize = 16 << 20;

/// Passes bridged packets to iptables. Not all kernels can queue from nftables.
const ENABLE_BRIDGE_NETFILTER: &str = "cd /proc/sys/net/bridge && \
    echo 1 > bridge-nf-call-iptables && echo 1 > bridge-nf-call-ip6tables || \
    { echo 'delay requires the kernel module br_netfilter' >&2; exit 1; }";

const NFQNL_MSG_PACKET: u16 = 0x300;
const NFQNL_MSG_VERDICT: u16 = 0x301;
const NFQNL_MSG_CONFIG: u16 = 0x302;
const NFQA_VERDICT_HDR: u16 = 2;
const NFQA_CFG_CMD: u16 = 1;
const NFQA_CFG_PARAMS: u16 = 2;
const NFQA_CFG_QUEUE_MAXLEN: u16 = 3;
const NFQNL_CFG_CMD_BIND: u8 = 1;
const NFQNL_COPY_META: u8 = 1;
const NLM_F_REQUEST: u16 = 1;
const NF_ACCEPT: u32 = 1;
/// Size of the netlink header and the netfilter header.
const HEADER_LEN: usize = 20;
/// Size of the header of an attribute, and its alignment.
const ATTRIBUTE_HEADER_LEN: usize = 4;

/// Starts the helper for this delay unless it is running. It runs until the lab is removed.
pub(super) fn start(
    layout: &Layout,
    record: &LabRecord,
    milliseconds: u16,
) -> Result<(), LabError> {
    let pin = layout.bridge_pin();
    let number = milliseconds.to_string();
    if has_helper(layout, &number) {
        return Ok(());
    }

    run(netns_command(&pin, "sh").args(["-c", ENABLE_BRIDGE_NETFILTER]), "")?;
    for executable in ["iptables", "ip6tables"] {
        let rule = format!("-A FORWARD -m mark --mark {number} -j NFQUEUE --queue-num {number}");
        run(netns_command(&pin, executable).args(rule.split(' ')), "")?;
    }

    let mut helper = netns_command(&pin, "setsid");
    helper.arg("--fork").arg(&record.swarmctl).args(["lab", "delay-packets", &number]);
    helper.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    helper.status().map_err(|error| spawn_error(&helper, error))?;

    if wait_until(START_TIMEOUT, || has_helper(layout, &number)) {
        return Ok(());
    }
    let description = format!("{} did not start to delay packets", record.swarmctl.display());
    Err(LabError::Timeout { description, seconds: START_TIMEOUT.as_secs() })
}

fn has_helper(layout: &Layout, number: &str) -> bool {
    let mut list = netns_command(&layout.bridge_pin(), "cat");
    // The file does not exist until the first queue is created.
    let queues = run(list.arg("/proc/self/net/netfilter/nfnetlink_queue"), "").unwrap_or_default();
    queues.lines().any(|line| line.split_whitespace().next() == Some(number))
}

/// Runs the helper that delays packets, in the current network namespace. Returns only on failure.
pub fn delay_packets(milliseconds: u16) -> Result<Infallible, LabError> {
    receive_packets(milliseconds).map_err(LabError::system("delay packets"))
}

fn receive_packets(queue: u16) -> io::Result<Infallible> {
    let protocol = SockProtocol::NetlinkNetFilter;
    let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
    setsockopt(&socket, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES)?;
    let mut socket = File::from(socket);

    let settings: [(u16, &[u8]); 3] = [
        (NFQA_CFG_CMD, &[NFQNL_CFG_CMD_BIND, 0, 0, 0]),
        (NFQA_CFG_PARAMS, &[0, 0, 0, 0, NFQNL_COPY_META]),
        (NFQA_CFG_QUEUE_MAXLEN, &MAX_QUEUED_PACKETS.to_be_bytes()),
    ];
    for (attribute, value) in settings {
        socket.write_all(&message(NFQNL_MSG_CONFIG, queue, attribute, value))?;
    }

    let (sender, packets) = sync_channel(MAX_QUEUED_PACKETS as usize);
    let writer = socket.try_clone()?;
    std::thread::spawn(move || release_packets(writer, queue, &packets));

    let delay = Duration::from_millis(queue.into());
    let mut buffer = [0; 4096];
    loop {
        match socket.read(&mut buffer) {
            Ok(length) => {
                let Some(id) = packet_id(&buffer[..length]) else { continue };
                sender.send((Instant::now() + delay, id)).map_err(io::Error::other)?;
            }
            // The kernel has dropped packets, as a congested link does.
            Err(error) if error.raw_os_error() == Some(Errno::ENOBUFS as i32) => {}
            Err(error) => return Err(error),
        }
    }
}

fn release_packets(
    mut socket: File,
    queue: u16,
    packets: &Receiver<(Instant, [u8; 4])>,
) -> io::Result<()> {
    for (due, id) in packets {
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let verdict = [NF_ACCEPT.to_be_bytes(), id].concat();
        socket.write_all(&message(NFQNL_MSG_VERDICT, queue, NFQA_VERDICT_HDR, &verdict))?;
    }
    Ok(())
}

/// Returns the ID in a message about a queued packet, with which its first attribute starts.
fn packet_id(message: &[u8]) -> Option<[u8; 4]> {
    if message.get(4..6)? != NFQNL_MSG_PACKET.to_ne_bytes() {
        return None;
    }
    message.get(HEADER_LEN + ATTRIBUTE_HEADER_LEN..)?.first_chunk().copied()
}

/// Encodes a message with one attribute.
fn message(kind: u16, queue: u16, attribute: u16, value: &[u8]) -> Vec<u8> {
    let attribute_len = ATTRIBUTE_HEADER_LEN + value.len();
    let total_len = HEADER_LEN + attribute_len.next_multiple_of(ATTRIBUTE_HEADER_LEN);

    let mut bytes = Vec::with_capacity(total_len);
    bytes.extend((total_len as u32).to_ne_bytes());
    bytes.extend(kind.to_ne_bytes());
    bytes.extend(NLM_F_REQUEST.to_ne_bytes());
    // The sequence number, the port ID, the address family and the version.
    bytes.extend([0_u8; 10]);
    bytes.extend(queue.to_be_bytes());

    bytes.extend((attribute_len as u16).to_ne_bytes());
    bytes.extend(attribute.to_ne_bytes());
    bytes.extend(value);
    bytes.resize(total_len, 0);
    bytes
}
