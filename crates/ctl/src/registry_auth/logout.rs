//! `swarmctl logout`.

use anyhow::Result;
use clap::Args;
use tokio::task::spawn_blocking;

use super::credentials::CredentialStore;
use super::parse_host;
use crate::output;

#[derive(Args, Debug)]
pub struct LogoutFlags {
    /// Registry server (default: Docker Hub)
    #[arg(value_name = "SERVER", default_value = "", hide_default_value = true)]
    server: String,
}

impl LogoutFlags {
    /// Removes the user's stored credentials. Credentials stored with services in the cluster are
    /// not affected.
    pub async fn run(self) -> Result<()> {
        let registry = parse_host(&self.server)?;
        let name = registry.clone();
        let existed = spawn_blocking(move || CredentialStore::open()?.remove(&name)).await??;
        let message = if existed { "Removing login credentials for" } else { "Not logged in to" };
        Ok(output::line(format_args!("{message} {registry}"))?)
    }
}
