//! `swarmctl logout`.

use anyhow::Result;
use clap::Args;

use super::credentials::Credentials;
use super::{blocking, parse_host};
use crate::output;

/// Flags of `logout`.
#[derive(Args, Debug)]
pub struct LogoutFlags {
    /// Registry; Docker Hub if none is given
    #[arg(value_name = "SERVER", default_value = "")]
    server: String,
}

impl LogoutFlags {
    /// Removes this user's login. Logins that the cluster stores with services stay.
    pub async fn run(self) -> Result<()> {
        let registry = parse_host(&self.server)?;
        let name = registry.clone();
        let existed = blocking(move || Credentials::open()?.remove(&name)).await?;
        let message = if existed { "Removing login credentials for" } else { "Not logged in to" };
        Ok(output::line(format_args!("{message} {registry}"))?)
    }
}
