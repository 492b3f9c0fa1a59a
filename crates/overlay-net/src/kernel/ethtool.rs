//! Turns off the offloads of a link.

use std::io;
use std::net::UdpSocket;
use std::os::fd::AsRawFd;

/// From linux/ethtool.h.
const ETHTOOL_STXCSUM: u32 = 0x17;

/// `struct ifreq` with the `ifr_data` member.
#[repr(C)]
pub struct IfReq {
    name: [u8; libc::IFNAMSIZ],
    data: *mut [u32; 2],
    /// Fills the struct's 24-byte union.
    padding: [u8; 16],
}

nix::ioctl_write_ptr_bad!(ethtool, libc::SIOCETHTOOL, IfReq);

/// Makes the kernel complete the checksums of the packets that it sends on the link `name` of the
/// calling thread's namespace.
pub(crate) fn disable_checksum_offload(name: &str) -> io::Result<()> {
    let mut command_and_value = [ETHTOOL_STXCSUM, 0];
    let mut request = IfReq { name: [0; _], data: &raw mut command_and_value, padding: [0; _] };
    for (slot, byte) in request.name[..libc::IFNAMSIZ - 1].iter_mut().zip(name.bytes()) {
        *slot = byte;
    }

    let socket = UdpSocket::bind("0.0.0.0:0")?;
    // SAFETY: `request` has the size of `struct ifreq`, and points to a `struct ethtool_value`.
    unsafe { ethtool(socket.as_raw_fd(), &request) }?;
    Ok(())
}
