//! Capabilities of the host's CPU.

use std::sync::LazyLock;

/// The 32-bit execution domain of personality(2).
const PER_LINUX32: libc::c_ulong = 8;

/// Returns whether the CPU runs the 32-bit programs of its family. Many arm64 server CPUs do not.
pub fn supports_32_bit() -> bool {
    // The execution domain is a thread attribute, so the probe runs on a separate thread.
    static SUPPORTED: LazyLock<bool> = LazyLock::new(|| {
        let probe = std::thread::Builder::new().spawn(enter_32_bit_domain);
        probe.is_ok_and(|thread| thread.join().unwrap_or(false))
    });
    *SUPPORTED
}

/// The kernel rejects the 32-bit execution domain if the CPU does not support it.
fn enter_32_bit_domain() -> bool {
    // SAFETY: the call takes no pointers and affects only the calling thread.
    unsafe { libc::personality(PER_LINUX32) != -1 }
}
