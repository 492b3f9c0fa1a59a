//! Creation and removal of node-local networks, and address allocation in them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use swarm_overlay_net::NodeNet;

use super::Sandboxes;
use crate::allocator::AddressRequest;
use crate::error::{Result, SandboxError};
use crate::network::subnet::overlaps_route;
use crate::network::{DEFAULT_NETWORK_NAME, Network, NetworkOptions};

impl Sandboxes {
    /// Returns the local networks, oldest first.
    pub fn networks(&self) -> Vec<Network> {
        self.inner.networks.list()
    }

    /// Returns the local network with the specified name, ID or ID prefix.
    pub fn network(&self, reference: &str) -> Result<Network> {
        self.inner.networks.find(reference)
    }

    /// Creates a local network. Fails if the name is empty or already in use, or if the address configuration is invalid.
    pub async fn create_network(&self, options: NetworkOptions) -> Result<Network> {
        if options.name.trim().is_empty() {
            return Err(SandboxError::Invalid("network name is required".to_owned()));
        }
        let routes = self.net().await?.host_routes().await?;
        let _guard = self.inner.network_lock.lock().await;
        self.inner.networks.create(options, &routes).await
    }

    /// Returns the default network, creating it on first use.
    pub async fn default_network(&self) -> Result<Network> {
        if let Ok(network) = self.network(DEFAULT_NETWORK_NAME) {
            return Ok(network);
        }
        match self.create_network(default_options()).await {
            // The network was created concurrently.
            Err(SandboxError::NetworkExists(_)) => self.network(DEFAULT_NETWORK_NAME),
            result => result,
        }
    }

    /// Removes a network. Fails if it is the default network or has allocated addresses.
    pub async fn remove_network(&self, reference: &str) -> Result<Network> {
        let net = self.net().await?;
        let _guard = self.inner.network_lock.lock().await;
        let network = self.network(reference)?;
        if network.is_default() {
            return Err(SandboxError::PredefinedNetwork(network.name));
        }
        let sandboxes: Vec<String> = self.addresses(&network.id).into_keys().collect();
        if !sandboxes.is_empty() {
            let (network, containers) = (network.name, sandboxes.join(", "));
            return Err(SandboxError::NetworkInUse { network, containers });
        }
        self.inner.networks.remove(&network.id).await?;
        let id = network.data_plane_id();
        net.remove_network(&id).await?;
        self.dns().remove_zone(&id).await.map_err(SandboxError::Dns)?;
        Ok(network)
    }

    /// Sets up a local network in the kernel and allocates an address for a sandbox, which may not exist yet. The address
    /// remains allocated until it is released or the sandbox is removed.
    pub async fn allocate_address(
        &self,
        network_id: &str,
        sandbox_id: &str,
        request: AddressRequest,
    ) -> Result<Ipv4Addr> {
        let net = self.net().await?;
        let _guard = self.inner.network_lock.lock().await;
        let network = self.network(network_id)?;
        net.apply(network.table()).await?;
        self.inner.allocator.lock().allocate(&network, sandbox_id, request)
    }

    /// Releases the address of a sandbox that is not attached to the network.
    pub fn release_address(&self, network_id: &str, sandbox_id: &str) {
        self.inner.allocator.lock().release(sandbox_id, Some(network_id));
    }

    /// Returns the address of a sandbox in a local network.
    pub fn address(&self, network_id: &str, sandbox_id: &str) -> Option<Ipv4Addr> {
        self.inner.allocator.lock().get(network_id, sandbox_id)
    }

    /// Returns the addresses in a local network by sandbox ID.
    pub fn addresses(&self, network_id: &str) -> BTreeMap<String, Ipv4Addr> {
        self.inner.allocator.lock().list(network_id)
    }

    /// Removes the default network from the kernel if it is unused. Its record is retained.
    pub(super) async fn deactivate_default_network(&self) -> Result<()> {
        let net = self.net().await?;
        let _guard = self.inner.network_lock.lock().await;
        match self.unused_default_network() {
            Some(network) => Ok(net.remove_network(&network.data_plane_id()).await?),
            None => Ok(()),
        }
    }

    /// Selects a new subnet for the default network if it is unused and the host has gained an overlapping route. Users
    /// cannot recreate this network.
    pub(super) async fn resolve_default_subnet_conflict(&self, net: &NodeNet) -> Result<()> {
        let Some(network) = self.unused_default_network() else { return Ok(()) };
        let routes = net.host_routes().await?;
        if overlaps_route(&network.subnet, &routes) {
            net.remove_network(&network.data_plane_id()).await?;
            self.inner.networks.create_or_replace(default_options(), &routes).await?;
        }
        Ok(())
    }

    fn unused_default_network(&self) -> Option<Network> {
        let network = self.network(DEFAULT_NETWORK_NAME).ok()?;
        self.addresses(&network.id).is_empty().then_some(network)
    }
}

fn default_options() -> NetworkOptions {
    NetworkOptions { name: DEFAULT_NETWORK_NAME.to_owned(), ..NetworkOptions::default() }
}
