//! Installs and removes swarmd on remote hosts over SSH.
//!
//! Each [`Host`] has one SSH connection, on which a shell script runs as root and executes
//! requests. The script rolls back its changes unless it receives `commit`, so a failed host is
//! left unchanged even if the connection is lost.
//!
//! This crate neither prints nor prompts: the caller supplies the sudo password and receives
//! progress as [`Event`]s. `ssh` itself may prompt on the terminal.
#![forbid(unsafe_code)]

mod error;
mod facts;
mod host;
mod login;
mod package;
mod preflight;
pub mod script;
mod session;

pub use error::{PackageError, ProvisionError};
pub use facts::{Facts, Membership};
pub use host::{Event, Host, JoinOptions, RollbackOutcome};
pub use package::{Format, Packages};
pub use preflight::{MANAGEMENT_PORT, Ports};

/// Node label that records the SSH destination of the host, so that it can be uninstalled by name.
pub const DESTINATION_LABEL: &str = "swarm.ssh-destination";
