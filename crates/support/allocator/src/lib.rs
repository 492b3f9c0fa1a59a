//! The allocator of the daemon. A program gets it with `use swarm_allocator as _`.
//!
//! `docs/adr/0106-allocator.md` has the reason for each option.

use std::ffi::{CStr, c_char};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The options are in the code, because `cargo install --git` does not read `.cargo/config.toml`.
const OPTIONS: &CStr = c"narenas:1,oversize_threshold:0,thp:never,dirty_decay_ms:1000,\
    tcache_max:1024,tcache_ncached_max:1-1024:16";

// SAFETY: jemalloc defines `const char *malloc_conf` as a weak symbol for programs to replace; see
// <https://jemalloc.net/jemalloc.3.html#tuning>. The pointer is to a string that never changes.
#[unsafe(export_name = "malloc_conf")]
#[used]
static MALLOC_CONF: &c_char = unsafe { &*OPTIONS.as_ptr() };
