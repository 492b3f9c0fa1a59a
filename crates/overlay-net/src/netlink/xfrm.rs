//! Reads the kernel's IPsec configuration.

use std::io;

use netlink_packet_core::NLM_F_DUMP;

use super::message::{Buffer, SINGLE_REQUEST, Socket, no_attributes};

/// From linux/xfrm.h.
const XFRM_MSG_GETPOLICY: u16 = 0x15;

/// Returns whether the calling thread's namespace has any IPsec policy.
pub(crate) fn has_policies() -> io::Result<bool> {
    let socket = match Socket::open_xfrm_in_current_ns() {
        // The kernel was built without IPsec.
        Err(error) if error.raw_os_error() == Some(libc::EPROTONOSUPPORT) => return Ok(false),
        socket => socket?,
    };

    let mut request = Buffer::default();
    request.netlink_message(XFRM_MSG_GETPOLICY, NLM_F_DUMP, SINGLE_REQUEST, no_attributes);

    let mut has_policies = false;
    socket.dump(&request, |_| has_policies = true)?;
    Ok(has_policies)
}
