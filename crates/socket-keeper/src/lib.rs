//! Listening sockets that outlive the daemon. A container that has bind-mounted a socket has that very socket: were it made
//! anew at each start of the daemon, the container would be cut off for good. So a small process, `swarmd-sockets`, has a copy of
//! each, and a new daemon takes them over. Who connects meanwhile waits in the kernel's queue.
//!
//! - [`protocol`]: what the daemon and the process say to each other.
//! - [`client`]: the daemon's end.
//! - [`process`]: the process.
#![forbid(unsafe_code)]

pub mod client;
pub mod process;
mod protocol;
