//! Attaches a BPF program to a link as a traffic control filter. Unlike
//! [`Program::attach`], this waits for no RCU grace period, and the filter outlives this process.

use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL};
use nix::sys::socket::SockProtocol;

use super::message::{Buffer, SINGLE_REQUEST, Socket};
use crate::kernel::bpf::Program;

// From linux/pkt_sched.h and linux/pkt_cls.h.
const TC_H_CLSACT: u32 = 0xffff_fff1;
const CLSACT_HANDLE: u32 = 0xffff_0000;
const CLSACT_INGRESS: u32 = 0xffff_fff2;
const TCA_BPF_FD: u16 = 6;
const TCA_BPF_FLAGS: u16 = 8;
const TCA_BPF_FLAG_ACT_DIRECT: u32 = 1;

const CREATE: u16 = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
const FILTER_PRIORITY: u32 = 1;

/// Runs `program` on the IPv4 packets that a link of the calling thread's namespace receives. The
/// link must not have a filter yet.
pub(crate) fn add_ingress_filter(link: u32, program: &Program) -> io::Result<()> {
    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkRoute)?;

    let mut qdisc = Buffer::default();
    qdisc.netlink_message(libc::RTM_NEWQDISC, CREATE, SINGLE_REQUEST, |body| {
        body.raw(&header(link, CLSACT_HANDLE, TC_H_CLSACT, 0));
        body.string(libc::TCA_KIND, "clsact");
    });
    socket.send(&qdisc)?;
    socket.wait_for_ack(SINGLE_REQUEST)?;

    let priority_and_protocol = FILTER_PRIORITY << 16 | u32::from((libc::ETH_P_IP as u16).to_be());
    let mut filter = Buffer::default();
    filter.netlink_message(libc::RTM_NEWTFILTER, CREATE, SINGLE_REQUEST, |body| {
        body.raw(&header(link, 0, CLSACT_INGRESS, priority_and_protocol));
        body.string(libc::TCA_KIND, "bpf");
        body.nested(libc::TCA_OPTIONS, |options| {
            options.attribute(TCA_BPF_FD, &program.raw_fd().to_ne_bytes());
            options.attribute(TCA_BPF_FLAGS, &TCA_BPF_FLAG_ACT_DIRECT.to_ne_bytes());
        });
    });
    socket.send(&filter)?;
    socket.wait_for_ack(SINGLE_REQUEST)
}

/// Returns a `struct tcmsg`, which starts with an unused address family and padding.
fn header(link: u32, handle: u32, parent: u32, info: u32) -> Vec<u8> {
    [0, link, handle, parent, info].map(u32::to_ne_bytes).concat()
}
