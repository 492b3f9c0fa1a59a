//! The part of an upgrade that runs on every node.
//!
//! The daemon (`service`) verifies packages and keeps them in `store`. The installation itself is
//! the work of a second process (`installer`), a copy of the running daemon's binary, which still
//! works if the new version does not.
//!
//! - `admission`: the versions that a manager may request.
//! - `installation`: the package formats. `daemon`: restarts, with or without systemd.
//! - `command`: runs the programs that those two need.
//! - `host`: reboots the host, for `cluster reboot`.
//! - `self_test`: checks of the new version's helper processes.
//! - `unlock_key`: lets the new daemon of a manager with autolock unlock itself.
//!
//! Only `service` and `self_test` are asynchronous.

mod admission;
mod command;
mod daemon;
mod error;
mod host;
mod installation;
mod installer;
mod self_test;
mod service;
mod store;
mod unlock_key;

pub use error::NodeError;
pub use host::HostControl;
pub use installer::run_installer;
pub use service::server;
pub use unlock_key::{UnlockKeyHandover, inherited_unlock_key};
