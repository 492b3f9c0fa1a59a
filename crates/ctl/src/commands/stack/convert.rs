//! `swarmctl stack convert`, a hidden command with which `swarmctl ui` converts untrusted Compose
//! files in a subprocess.

use anyhow::Result;
use swarm_stack_source::Converter;

#[cfg(target_os = "linux")]
#[derive(clap::Args, Debug)]
pub struct ConvertFlags {}

#[cfg(target_os = "linux")]
impl ConvertFlags {
    /// Serves one request of a [`Converter`]. Does not require a daemon.
    pub async fn run(self) -> Result<()> {
        Ok(tokio::task::spawn_blocking(swarm_stack_source::convert::serve).await??)
    }
}

/// Returns a converter that runs this command.
pub fn converter() -> Result<Converter> {
    Ok(Converter::new(std::env::current_exe()?, &["stack", "convert"]))
}
