//! `swarmctl certificate`: shows and renews the certificates of routes.

mod inspect;
mod ls;
mod renew;
mod summary;

use anyhow::{Result, ensure};
use clap::Subcommand;

use crate::client::Client;
use crate::commands::cluster::get_cluster;
use crate::output;

/// Subcommands of `swarmctl certificate`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum CertificateCommand {
    /// Print the certificate of the cluster's CA for routes, for clients to trust
    Ca,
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
            Self::Ca => {
                let settings = get_cluster(client).await?.certificates;
                let pem = settings.map(|settings| settings.ca_pem).unwrap_or_default();
                ensure!(
                    !pem.is_empty(),
                    "the cluster has no CA for routes until all managers are upgraded"
                );
                Ok(output::multiline(&pem)?)
            }
            Self::Inspect(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Renew(flags) => flags.run(client).await,
        }
    }
}
