//! Options, prompts and progress output of the commands that use [`swarm_provision`].

pub mod login;
pub mod progress;

use std::path::PathBuf;

use anyhow::{Context, Error, Result, anyhow};
use clap::Args;
use swarm_provision::{Host, Packages};
use tokio_util::sync::CancellationToken;

use crate::error::EXIT_INTERRUPTED;
use crate::output;

// The options that select the package.
#[derive(Args, Debug, Default)]
pub struct PackageFlags {
    /// Package to install (deb, rpm or tar), or a release directory from which one is selected for
    /// each host (default: the binaries or packages next to swarmctl)
    #[arg(long, value_name = "FILE|DIR")]
    pub package: Option<PathBuf>,
    /// Do not verify the signature of the package
    #[arg(long)]
    pub allow_unsigned: bool,
}

impl PackageFlags {
    /// Lists the packages that the option refers to.
    pub fn find(&self) -> Result<Packages> {
        let executable = std::env::current_exe().context("failed to locate swarmctl")?;
        let dir = executable.parent().context("failed to locate swarmctl")?;

        let mut packages = match &self.package {
            Some(path) => Packages::find(path)
                .with_context(|| format!("invalid --package {}", path.display()))?,
            None => Packages::from_installation(dir),
        };
        if !self.allow_unsigned {
            packages.require_signature(dir)?;
        }
        Ok(packages)
    }
}

/// Rolls back the changes and returns `error`, extended with the resulting state of the host.
pub async fn roll_back(host: Host, error: Error) -> Error {
    let outcome = host.roll_back().await;
    anyhow!("{error:#} ({outcome})")
}

/// Returns a token that the first Ctrl-C cancels, so that the command can clean up. The second one
/// exits immediately.
pub fn cancel_on_interrupt() -> CancellationToken {
    let cancel = CancellationToken::new();
    let trigger = cancel.clone();
    tokio::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            trigger.cancel();
            output::diagnostic("Rolling back the changes; press Ctrl-C again to exit immediately.");
            let _ = tokio::signal::ctrl_c().await;
            std::process::exit(EXIT_INTERRUPTED.into());
        }
    });
    cancel
}
