//! Installs and removes swarmd on remote hosts over SSH (ADR 65).
//!
//! Each host has one SSH connection, on which a shell script runs as root and executes requests. The script reverts its
//! changes unless it receives `commit`, so a failed host is left unchanged even if the connection is lost.
//!
//! - [`script`], [`session`]: the script, and the connection to it.
//! - [`login`]: logs in and obtains root privileges.
//! - [`facts`], [`preflight`]: the properties of a host, and the checks on them.
//! - [`package`]: selects the package for a host.
//! - [`host`]: the installation steps.
//! - [`progress`]: a status line for each host.

pub mod facts;
pub mod host;
pub mod login;
pub mod package;
pub mod preflight;
pub mod progress;
pub mod script;
mod session;

use tokio_util::sync::CancellationToken;

use crate::error::EXIT_INTERRUPTED;
use crate::output;

/// Node label that records the SSH destination of the host, for `node rm --uninstall`.
pub const DESTINATION_LABEL: &str = "swarm.ssh-destination";

/// Returns a token that the first Ctrl-C cancels, so that the command can clean up. The second one exits immediately.
pub fn cancel_on_interrupt() -> CancellationToken {
    let cancel = CancellationToken::new();
    let trigger = cancel.clone();
    tokio::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            trigger.cancel();
            output::diagnostic("Reverting the changes; press Ctrl-C again to exit immediately.");
            let _ = tokio::signal::ctrl_c().await;
            std::process::exit(EXIT_INTERRUPTED.into());
        }
    });
    cancel
}
