//! `swarmctl system dial-stdio`: the remote end of an `ssh://` connection.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;
use tokio::io::{AsyncWriteExt, copy, stdin, stdout};
use tokio::net::UnixStream;

use crate::client::target::DaemonTarget;

#[derive(Args, Debug)]
pub struct DialStdioFlags {}

impl DialStdioFlags {
    /// Copies data in both directions until the daemon or the client closes the connection.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        let path = target.local_socket()?;
        let daemon = UnixStream::connect(&path).await;
        if daemon.as_ref().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
            reexec_with_sudo(&path);
        }
        let daemon = daemon.with_context(|| format!("failed to connect to {}", path.display()))?;

        let (mut reader, mut writer) = daemon.into_split();
        let upstream = async {
            let result = copy(&mut stdin(), &mut writer).await;
            writer.shutdown().await.and(result)
        };
        let downstream = async { copy(&mut reader, &mut stdout()).await };
        tokio::pin!(downstream);

        // After the end of stdin, the remaining responses of the daemon are still forwarded.
        tokio::select! {
            result = &mut downstream => drop(result?),
            upstream = upstream => {
                upstream?;
                downstream.await?;
            }
        }
        Ok(())
    }
}

/// Replaces the process with the same command under sudo, which succeeds if the user may run it
/// without a password. Returns if sudo cannot be started, or if this process was already started by
/// it.
fn reexec_with_sudo(socket: &Path) {
    let Ok(program) = std::env::current_exe() else { return };
    if !nix::unistd::geteuid().is_root() {
        let host = format!("unix://{}", socket.display());
        let mut sudo = Command::new("sudo");
        let _ = sudo.arg("-n").arg(program).args(["--host", &host, "system", "dial-stdio"]).exec();
    }
}
