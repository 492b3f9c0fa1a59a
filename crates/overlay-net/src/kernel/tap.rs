//! TAP devices, by which encrypted networks reach `swarmd-wireguard`. They are made here, and that process holds them open.
//! Without it they still exist, and lead nowhere.

use std::ffi::{c_int, c_short, c_uint};
use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;

const DEVICE: &str = "/dev/net/tun";

/// `struct ifreq` with the flags of a device.
#[repr(C)]
pub struct IfReq {
    name: [u8; libc::IFNAMSIZ],
    flags: c_short,
    padding: [u8; 22],
}

/// Unfinished checksums and superframes of TCP.
const TCP_OFFLOADS: c_uint = libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6;
/// The offloads that are requested: those of UDP are unknown to kernels before 6.2.
const OFFLOADS: [c_uint; 2] = [TCP_OFFLOADS | libc::TUN_F_USO4 | libc::TUN_F_USO6, TCP_OFFLOADS];

nix::ioctl_write_ptr_bad!(set_interface, libc::TUNSETIFF, IfReq);
nix::ioctl_write_int_bad!(set_persistent, libc::TUNSETPERSIST);
nix::ioctl_write_int_bad!(set_offload, libc::TUNSETOFFLOAD);

/// Opens the device `name` in the namespace of the calling thread, and makes it if there is none. The device outlives the file.
pub(crate) fn open_or_create(name: &str) -> io::Result<OwnedFd> {
    let mut options = OpenOptions::new();
    let file = options.read(true).write(true).custom_flags(libc::O_NONBLOCK).open(DEVICE)?;
    let flags = libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR;
    let mut request = IfReq { name: [0; _], flags: flags as c_short, padding: [0; _] };
    // The last byte stays 0. Names of links are shorter than that (`crate::naming`).
    for (slot, byte) in request.name[..libc::IFNAMSIZ - 1].iter_mut().zip(name.bytes()) {
        *slot = byte;
    }
    let fd = file.as_raw_fd();
    // SAFETY: the file is open, and the request is as large as the kernel's and initialised.
    unsafe { set_interface(fd, &request) }?;
    // SAFETY: the file is open; the argument is a number.
    unsafe { set_persistent(fd, 1) }?;
    let mut offloads = OFFLOADS.into_iter();
    // SAFETY: as above.
    let is_set = offloads.any(|offload| unsafe { set_offload(fd, offload as c_int) }.is_ok());
    if is_set { Ok(file.into()) } else { Err(io::Error::last_os_error()) }
}
