//! Supervision of the helper processes that keep running across daemon restarts: `swarmd-dns`,
//! `swarmd-wireguard`, `swarmd-proxy` and `swarmd-sockets`. All calls are blocking, so that a
//! helper process needs no async runtime.
//!
//! - [`ipc`]: JSON messages with file descriptors on a root-only Unix socket.
//! - [`Client`]: a control connection for a helper's [`Protocol`].
//! - [`Supervisor`]: adopts or starts processes, reports their exit and delays restarts.
//! - [`liveness`]: kills a hung process, which its owner then replaces as after a crash.
//! - [`Instance`]: a single process that is reconnected or restarted on demand.
//! - [`BinaryId`]: upgrade detection; [`socket_dir`]: the control sockets of a helper that is
//!   upgraded by a second process.
//! - [`socket_keeper`]: the `swarmd-sockets` helper.
//!
//! Container shims use a different protocol, because their connections also carry raw container
//! output.
#![forbid(unsafe_code)]

mod binary_id;
mod client;
mod instance;
pub mod ipc;
pub mod liveness;
pub mod socket_dir;
pub mod socket_keeper;
mod supervisor;

pub use binary_id::BinaryId;
pub use client::{Client, Protocol, is_disconnected};
pub use instance::Instance;
pub use supervisor::Supervisor;
