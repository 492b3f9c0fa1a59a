//! TAP devices that connect encrypted networks to `swarmd-wireguard`. The devices are created here
//! and held open by that process. They persist without it, but pass no traffic.

use std::ffi::{c_int, c_short, c_uint};
use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;

const TUN_DEVICE_PATH: &str = "/dev/net/tun";

/// `struct ifreq` with the `ifr_flags` member.
#[repr(C)]
pub struct IfReq {
    name: [u8; libc::IFNAMSIZ],
    flags: c_short,
    /// Fills the struct's 24-byte union, of which `flags` takes two bytes.
    padding: [u8; 22],
}

/// Checksum offload and TCP segmentation offload.
const TCP_OFFLOADS: c_uint = libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6;
/// Offload sets to try, in order. UDP segmentation offload requires Linux 6.2 or later.
const OFFLOADS: [c_uint; 2] = [TCP_OFFLOADS | libc::TUN_F_USO4 | libc::TUN_F_USO6, TCP_OFFLOADS];

nix::ioctl_write_ptr_bad!(set_interface, libc::TUNSETIFF, IfReq);
nix::ioctl_write_int_bad!(set_persistent, libc::TUNSETPERSIST);
nix::ioctl_write_int_bad!(set_offload, libc::TUNSETOFFLOAD);

/// Opens the TAP device `name` in the calling thread's namespace, creating it if necessary. The
/// device persists after the file is closed.
pub(crate) fn open_or_create(name: &str) -> io::Result<OwnedFd> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(TUN_DEVICE_PATH)?;

    let flags = libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR;
    let mut request = IfReq { name: [0; _], flags: flags as c_short, padding: [0; _] };
    // Preserve the NUL terminator. Link names always fit (see `crate::naming`).
    for (slot, byte) in request.name[..libc::IFNAMSIZ - 1].iter_mut().zip(name.bytes()) {
        *slot = byte;
    }

    let fd = file.as_raw_fd();
    // SAFETY: `fd` is open, and `request` is initialized and has the size of `struct ifreq`.
    unsafe { set_interface(fd, &request) }?;
    // SAFETY: `fd` is open, and the argument is an integer.
    unsafe { set_persistent(fd, 1) }?;

    for offload in OFFLOADS {
        // SAFETY: as above.
        if unsafe { set_offload(fd, offload as c_int) }.is_ok() {
            return Ok(file.into());
        }
    }
    Err(io::Error::last_os_error())
}
