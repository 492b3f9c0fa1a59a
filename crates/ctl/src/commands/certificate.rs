//! `swarmctl certificate`: shows and renews the certificates of routes.

mod ca;
mod inspect;
mod ls;
mod renew;
mod summary;

use anyhow::Result;
use clap::Subcommand;

use crate::client::Client;

/// Subcommands of `swarmctl certificate`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum CertificateCommand {
    /// Print the certificate of the cluster's CA for routes, for clients to trust
    Ca(ca::CaFlags),
    /// Display detailed information on certificates
    Inspect(inspect::InspectFlags),
    /// List the certificates of routes
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Renew certificates now, or retry a failed issuance
    Renew(renew::RenewFlags),
}

impl CertificateCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ca(flags) => flags.run(client).await,
            Self::Inspect(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Renew(flags) => flags.run(client).await,
        }
    }
}
