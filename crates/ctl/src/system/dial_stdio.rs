//! `swarmctl system dial-stdio`: what `swarmctl` on another machine runs here by ssh.

use anyhow::{Context, Result};
use clap::Args;
use tokio::io::{AsyncWriteExt, copy, stdin, stdout};
use tokio::net::UnixStream;

use crate::target::Target;

/// It has no flags.
#[derive(Args, Debug)]
pub struct DialStdioFlags {}

impl DialStdioFlags {
    /// Passes bytes on until the daemon, or whoever asks, has ended.
    pub async fn run(self, target: &Target) -> Result<()> {
        let path = target.socket()?;
        let daemon = UnixStream::connect(&path).await;
        let daemon = daemon.with_context(|| format!("connect to {}", path.display()))?;
        let (mut reader, mut writer) = daemon.into_split();
        let upstream = async {
            let copied = copy(&mut stdin(), &mut writer).await;
            writer.shutdown().await.and(copied)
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
