//! `swarmctl system dial-stdio`: the remote end of an `ssh://` connection.

use anyhow::{Context, Result};
use clap::Args;
use tokio::io::{AsyncWriteExt, copy, stdin, stdout};
use tokio::net::UnixStream;

use crate::client::target::DaemonTarget;

/// Options for `system dial-stdio` (none).
#[derive(Args, Debug)]
pub struct DialStdioFlags {}

impl DialStdioFlags {
    /// Copies data in both directions until the daemon or the client closes the connection.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        let path = target.local_socket()?;
        let daemon = UnixStream::connect(&path).await;
        let daemon = daemon.with_context(|| format!("failed to connect to {}", path.display()))?;
        let (mut reader, mut writer) = daemon.into_split();
        let upstream = async {
            let result = copy(&mut stdin(), &mut writer).await;
            writer.shutdown().await.and(result)
        };
        let downstream = async { copy(&mut reader, &mut stdout()).await };
        tokio::pin!(downstream);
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
