//! `swarmctl node add`: installs swarmd on hosts over SSH and joins them to the cluster.
//!
//! A host joins as a paused worker. It receives tasks only after its network is verified, and is
//! promoted only after its changes are committed, so that a failed host affects neither services
//! nor the quorum.

mod hostnames;
mod installer;
mod network_check;

use anyhow::{Result, bail};
use clap::Args;
use futures::{StreamExt, stream};
use swarm_client::ssh::Destination;

use crate::client::Client;
use crate::commands::cluster::{Availability, Role};
use crate::error::join_errors;
use crate::provision::PackageFlags;
use crate::provision::login::{Login, LoginFlags};
use installer::{Installer, NodeOptions};

/// Maximum number of hosts that are installed concurrently.
const MAX_CONCURRENCY: usize = 10;

#[derive(Args, Debug)]
pub struct AddFlags {
    /// Role of the new nodes
    #[arg(long, value_enum, default_value = "worker")]
    role: Role,
    /// Availability of the new nodes
    #[arg(long, value_enum, default_value = "active")]
    availability: Availability,
    /// Address that other nodes connect to (format: IP|INTERFACE; default: the address with a route
    /// to the managers)
    #[arg(long, value_name = "ADDR")]
    advertise_addr: Option<String>,
    /// Address for overlay network traffic (format: IP|INTERFACE)
    #[arg(long, value_name = "ADDR")]
    data_path_addr: Option<String>,
    #[command(flatten)]
    package: PackageFlags,
    #[command(flatten)]
    login: LoginFlags,
    /// SSH destinations (format: [ssh://][USER@]HOST[:PORT])
    #[arg(value_name = "USER@HOST", required = true)]
    hosts: Vec<Destination>,
}

impl AddFlags {
    /// Adds each host. A failed host does not affect the others.
    pub async fn run(self, client: &Client) -> Result<()> {
        self.validate()?;
        let packages = self.package.find()?;
        let options = NodeOptions {
            role: self.role,
            availability: self.availability,
            advertise_addr: self.advertise_addr,
            data_path_addr: self.data_path_addr,
        };

        let installer = Installer::new(client, packages, options).await?;
        let logins = Login::new(&self.login).await?.connect_all(&self.hosts).await;

        let cancel = crate::provision::cancel_on_interrupt();
        let additions = self.hosts.iter().zip(logins).map(async |(destination, login)| {
            let result = match login {
                Ok(host) => installer.add(host, &cancel).await,
                Err(error) => Err(error),
            };
            result.map_err(|error| error.context(destination.to_string()))
        });
        let results: Vec<_> =
            stream::iter(additions).buffer_unordered(MAX_CONCURRENCY).collect().await;

        join_errors(results.into_iter().filter_map(Result::err).collect())
    }

    fn validate(&self) -> Result<()> {
        for (index, host) in self.hosts.iter().enumerate() {
            if self.hosts[..index].contains(host) {
                bail!("host {host} is specified more than once");
            }
        }

        for address in self.advertise_addr.iter().chain(&self.data_path_addr) {
            if self.hosts.len() > 1 && address.parse::<std::net::IpAddr>().is_ok() {
                bail!("several hosts cannot share the address {address}: specify an interface");
            }
        }
        Ok(())
    }
}
