//! Deterministic randomness for the simulator, provided by overriding the C library's `getrandom`.
//!
//! Hash map keys, the runtime's `select!` order, election timeouts and IDs all derive from this
//! function. A seeded thread reads a pseudorandom stream; other threads read from the kernel.

use std::cell::Cell;
use std::ffi::{c_uint, c_void};

thread_local! {
    static RNG_STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Seeds the current thread's randomness. Must be called before the thread uses any randomness.
pub fn seed(seed: u64) {
    RNG_STATE.set(Some(seed));
}

/// Advances a SplitMix64 generator.
fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Overrides the C library function of the same name.
///
/// # Safety
///
/// `buffer` must be valid for writes of `length` bytes.
// SAFETY: the signature and contract match the C library function that this symbol replaces.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    let Some(mut state) = RNG_STATE.get() else {
        // SAFETY: the arguments are forwarded unchanged, and the caller guarantees their validity.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize };
    };
    // SAFETY: the caller guarantees `length` writable bytes, and they are initialized before the
    // slice is created.
    let bytes = unsafe {
        std::ptr::write_bytes(buffer.cast::<u8>(), 0, length);
        std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length)
    };
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&next(&mut state).to_le_bytes()[..chunk.len()]);
    }
    RNG_STATE.set(Some(state));
    length as isize
}
