//! `swarmctl init`.

mod remote;

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::NodeAvailability;
use swarm_api::volume::UNCONFIRMED_RECOVERY_LABEL;
use swarm_rpc::{InitRequest, ListNodesRequest};
use swarm_spec::data_path;
use tokio::time::{Instant, sleep};

use super::join_token::print_address_note;
use super::{Availability, Role, join_command, port_note, update};
use crate::client::target::DaemonTarget;
use crate::client::{Client, call, into_local_response};
use crate::output;

/// Timeout for the first manager to become leader, which normally takes 1 to 2 seconds.
const READY_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Args, Debug)]
pub struct InitFlags {
    /// Address to listen on (format: IP[:PORT]; default: 0.0.0.0:2377)
    #[arg(long, value_name = "ADDR", default_value = "")]
    #[arg(hide_default_value = true)]
    listen_addr: String,
    /// Address that other nodes connect to (format: IP|INTERFACE[:PORT])
    #[arg(long, value_name = "ADDR", default_value = "")]
    #[arg(hide_default_value = true)]
    advertise_addr: String,
    /// Address for overlay network traffic (format: IP|INTERFACE)
    #[arg(long, value_name = "ADDR", default_value = "")]
    #[arg(hide_default_value = true)]
    data_path_addr: String,
    /// UDP port for overlay network traffic (default: 4789)
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    data_path_port: u32,
    /// CIDR range from which network subnets are allocated (repeatable)
    #[arg(long, value_name = "CIDR")]
    default_addr_pool: Vec<String>,
    /// Prefix length of subnets allocated from the pool (default: 20)
    #[arg(long, value_name = "BITS", default_value_t = 0, hide_default_value = true)]
    default_addr_pool_mask_length: u32,
    /// Availability of the node
    #[arg(long, value_enum, default_value = "active")]
    availability: Availability,
    /// Force a new single-manager cluster from the current state, after the other managers are
    /// permanently lost
    #[arg(long)]
    force_new_cluster: bool,
    #[command(flatten)]
    spec: update::SpecFlags,
    #[command(flatten)]
    remote: remote::RemoteFlags,
}

impl InitFlags {
    fn build_request(&self) -> Result<InitRequest> {
        self.spec.validate()?;
        self.spec.http.validate(true)?;
        data_path::resolve_port(self.data_path_port)?;

        Ok(InitRequest {
            listen_addr: self.listen_addr.clone(),
            advertise_addr: self.advertise_addr.clone(),
            data_path_addr: self.data_path_addr.clone(),
            data_path_port: self.data_path_port,
            default_addr_pool: self.default_addr_pool.clone(),
            subnet_size: self.default_addr_pool_mask_length,
            availability: NodeAvailability::from(self.availability).into(),
            force_new_cluster: self.force_new_cluster,
        })
    }

    /// Creates the cluster on the specified host, or otherwise on the daemon selected by `target`.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        let Some(destination) = &self.remote.destination else {
            self.remote.reject_unused()?;
            return self.run_on_daemon(&Client::connect(target).await?).await;
        };

        if !target.to_args().is_empty() {
            bail!("--host and --context cannot be combined with the USER@HOST argument");
        }
        remote::run(&self, destination).await
    }

    /// Creates the cluster. Returns the node ID. The caller enables autolock.
    async fn create_cluster(&self, client: &Client) -> Result<String> {
        let response = into_local_response(client.node().init(self.build_request()?).await)?;
        wait_until_serving(client).await?;

        self.spec.apply_to_cluster(client).await?;
        Ok(response.node_id)
    }

    async fn print_port_note(&self, client: &Client) -> Result<()> {
        port_note::print(client, [&self.listen_addr, &self.advertise_addr]).await;
        Ok(())
    }

    /// Creates the cluster and prints instructions for joining it.
    async fn run_on_daemon(&self, client: &Client) -> Result<()> {
        let node_id = self.create_cluster(client).await?;
        self.spec.apply_autolock(client).await?;

        output::line(format_args!(
            "Swarm initialized: current node ({node_id}) is now a manager.\n"
        ))?;
        output::line("To add a worker to this swarm, run the following command:\n")?;
        output::line(format_args!("    {}\n", join_command(client, Role::Worker).await?))?;
        output::line(
            "To add a manager to this swarm, \
             run 'swarmctl cluster join-token manager' and follow the \
             instructions.",
        )?;

        self.print_port_note(client).await?;
        if self.force_new_cluster {
            warn_about_volumes(&node_id);
            output::diagnostic(
                "note: the join tokens are new, and clients, users and identity providers are \
                 suspended; remove those that you had revoked, and then run 'swarmctl client resume \
                 --all'",
            );
        }
        if self.advertise_addr.is_empty() {
            print_address_note(client, Role::Worker).await?;
        } else {
            warn_about_public_address(client).await?;
        }
        Ok(())
    }
}

/// Says what managed volumes wait for after a forced recovery. That includes new ones.
fn warn_about_volumes(node_id: &str) {
    output::diagnostic(format_args!(
        "note: no task starts on a managed volume until every node has reconnected or is removed, \
         and you have confirmed the recovery; a node that 'swarmctl node ls' does not list by then \
         may have newer data; to continue without it, run:\n\n    swarmctl node update --label-add \
         {UNCONFIRMED_RECOVERY_LABEL}=false {node_id}\n"
    ));
}

/// Points out an address that no interface has. It is either a cloud host's public address or a
/// mistake, and the host cannot tell which.
async fn warn_about_public_address(client: &Client) -> Result<()> {
    // The only node describes itself shortly after the cluster starts to serve.
    let deadline = Instant::now() + READY_TIMEOUT;
    let description = loop {
        let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
        let description = nodes.into_iter().find_map(|node| node.description);
        match description.filter(|description| !description.data_path_addr.is_empty()) {
            Some(description) => break description,
            None if Instant::now() > deadline => return Ok(()),
            None => sleep(POLL_INTERVAL).await,
        }
    };

    if !description.public_addr.is_empty() {
        output::diagnostic(format_args!(
            "note: no interface has the address {}, so a router must translate it to {}; if it is \
             wrong, run 'swarmctl cluster leave --force' and initialize again",
            description.public_addr, description.data_path_addr
        ));
    }
    Ok(())
}

/// Waits until the new manager serves the control API.
async fn wait_until_serving(client: &Client) -> Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let info = client.info().await?;
        if info.control_available {
            return Ok(());
        }
        if Instant::now() >= deadline {
            bail!("the cluster was created, but its manager is not ready yet: {}", info.error);
        }
        sleep(POLL_INTERVAL).await;
    }
}
