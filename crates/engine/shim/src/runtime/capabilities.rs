//! Process capabilities; see capabilities(7).

use std::io;

use crate::profile::ALL_CAPABILITIES;

/// `_LINUX_CAPABILITY_VERSION_3`, which stores each set in two 32-bit values.
const CAPABILITY_VERSION: u32 = 0x2008_0522;
/// Number of bits in a capability set.
const CAPABILITY_BITS: u32 = u64::BITS;

#[repr(C)]
struct Header {
    version: u32,
    pid: i32,
}

#[repr(C)]
struct CapData {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

impl CapData {
    fn effective_and_permitted(bits: u32) -> Self {
        Self { effective: bits, permitted: bits, inheritable: 0 }
    }
}

/// Converts capability names to a kernel bit mask.
pub fn to_mask(names: &[String]) -> u64 {
    let mut mask = 0;
    for name in names {
        if let Some(number) = ALL_CAPABILITIES.iter().position(|known| known == name) {
            mask |= 1 << number;
        }
    }
    mask
}

/// Sets the effective and permitted capabilities of this process.
pub fn set(mask: u64) -> io::Result<()> {
    // PID 0 selects the calling thread.
    let header = Header { version: CAPABILITY_VERSION, pid: 0 };
    let low_bits = mask as u32;
    let high_bits = (mask >> u32::BITS) as u32;
    let data = [low_bits, high_bits].map(CapData::effective_and_permitted);

    // SAFETY: `header` and `data` match the version 3 layout and outlive the call.
    let result =
        unsafe { libc::syscall(libc::SYS_capset, std::ptr::from_ref(&header), data.as_ptr()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Permanently drops all capabilities.
pub fn drop_all() {
    // Dropping capabilities cannot fail.
    let _ = set(0);
}

/// Restricts the bounding set to `mask` and clears the ambient set, so that this process and its
/// children cannot gain other capabilities.
pub fn restrict_bounding_set(mask: u64) {
    for number in (0..CAPABILITY_BITS).filter(|number| mask & (1 << number) == 0) {
        // SAFETY: the call takes only integers. Unknown capability numbers fail harmlessly.
        unsafe { libc::prctl(libc::PR_CAPBSET_DROP, number, 0, 0, 0) };
    }

    // SAFETY: the call takes only integers. It clears all ambient capabilities.
    unsafe { libc::prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0) };
}
