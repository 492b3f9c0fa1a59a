//! Capabilities of a process (capabilities(7)).

use crate::profile::ALL_CAPABILITIES;

/// `_LINUX_CAPABILITY_VERSION_3`, with two words for each set.
const CAPABILITY_VERSION: u32 = 0x2008_0522;
/// Bits in a set of capabilities.
const BITS: u32 = u64::BITS;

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

/// Converts names of capabilities to the kernel's bit mask.
pub fn mask(names: &[String]) -> u64 {
    let bit = |name: &String| ALL_CAPABILITIES.iter().position(|cap| cap == name);
    names.iter().filter_map(bit).fold(0, |mask, number| mask | 1 << number)
}

/// Sets the effective and permitted capabilities of this process.
pub fn set(mask: u64) -> Result<(), ()> {
    let header = Header { version: CAPABILITY_VERSION, pid: 0 };
    let cap_data = |bits: u32| CapData { effective: bits, permitted: bits, inheritable: 0 };
    let data = [cap_data(mask as u32), cap_data((mask >> u32::BITS) as u32)];
    // SAFETY: header and words have the layout of version 3 and outlive the call.
    let result =
        unsafe { libc::syscall(libc::SYS_capset, std::ptr::from_ref(&header), data.as_ptr()) };
    if result == 0 { Ok(()) } else { Err(()) }
}

/// Gives up all capabilities for good.
pub fn drop_all() {
    // The kernel never refuses fewer capabilities.
    let _ = set(0);
}

/// Makes sure that this process and its children can never get other capabilities than those in `mask`.
pub fn restrict_bounding_set(mask: u64) {
    for number in (0..BITS).filter(|number| mask & (1 << number) == 0) {
        // SAFETY: plain numbers. Numbers that the kernel does not know fail without harm.
        unsafe { libc::prctl(libc::PR_CAPBSET_DROP, number, 0, 0, 0) };
    }
    // SAFETY: plain numbers. The call clears all ambient capabilities.
    unsafe { libc::prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0) };
}
