//! Private network namespace for a test, in place of the machine's namespace.

use std::process::Command;

use nix::sched::{CloneFlags, unshare};

use crate::command::Outcome;

/// Moves the calling thread to a new network namespace with only a loopback interface. Labs,
/// threads and processes that it creates afterwards share the namespace, which has no route to
/// other networks.
///
/// Browser tests need this because Chromium aborts requests with `ERR_NETWORK_CHANGED` when an
/// interface or address changes, and concurrent tests add and remove interfaces in the machine's
/// namespace.
pub fn isolate_network() {
    unshare(CloneFlags::CLONE_NEWNET).expect("failed to create a network namespace; run as root");
    // Link-local addresses appear up to two seconds after an interface is created, which also
    // counts as a change.
    let ipv6 = std::path::Path::new("/proc/sys/net/ipv6/conf/default/disable_ipv6");
    if ipv6.exists() {
        std::fs::write(ipv6, "1").expect("failed to disable IPv6");
    }
    Outcome::run(Command::new("ip").args(["link", "set", "lo", "up"])).ok();
}
