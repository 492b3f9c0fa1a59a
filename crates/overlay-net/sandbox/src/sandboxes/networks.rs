//! Creation and removal of node-local networks, and address allocation in them.

use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use swarm_overlay_net::{NetError, NodeNet, PortRange, read_host_routes};

use super::Sandboxes;
use crate::allocator::AddressRequest;
use crate::error::{Result, SandboxError};
use crate::network::subnet::overlaps_route;
use crate::network::{
    DEFAULT_NETWORK_NAME, Network, NetworkConfig, NetworkDefaults, NetworkOptions,
};

impl Sandboxes {
    /// Returns the local networks, oldest first.
    pub fn networks(&self) -> Vec<Network> {
        self.inner.store.networks.list()
    }

    /// Returns the local network with the specified name, ID or ID prefix.
    pub fn network(&self, reference: &str) -> Result<Network> {
        self.inner.store.networks.find(reference)
    }

    /// Returns the daemon's settings for local networks.
    pub fn network_defaults(&self) -> &NetworkDefaults {
        &self.inner.store.defaults
    }

    /// Creates a local network and sets it up in the kernel. Fails if the name is empty or already
    /// in use, or if the configuration is invalid.
    pub async fn create_network(&self, options: NetworkOptions) -> Result<Network> {
        let net = self.net().await?;
        let routes = net.host_routes().await?;
        let _guard = self.inner.network_lock.lock().await;
        self.update_inactive_default_network(net).await?;

        let network = self.inner.store.create(options, &routes).await?;
        if let Err(error) = self.activate(net, &network).await {
            self.inner.store.networks.remove(&network.id).await?;
            net.remove_network(&network.data_plane_id()).await?;
            return Err(error);
        }
        Ok(network)
    }

    /// Returns the config-only networks, oldest first.
    pub fn network_configs(&self) -> Vec<NetworkConfig> {
        self.inner.store.configs.list()
    }

    /// Returns the config-only network with the specified name, ID or ID prefix.
    pub fn network_config(&self, reference: &str) -> Result<NetworkConfig> {
        self.inner.store.configs.find(reference)
    }

    /// Creates a config-only network.
    pub async fn create_network_config(&self, options: NetworkOptions) -> Result<NetworkConfig> {
        let _guard = self.inner.network_lock.lock().await;
        self.inner.store.create_config(options).await
    }

    /// Removes a config-only network. Fails if a local network was created from it.
    pub async fn remove_network_config(&self, reference: &str) -> Result<()> {
        let _guard = self.inner.network_lock.lock().await;
        let config = self.network_config(reference)?;
        let name = config.options.name;
        if self.inner.store.all().iter().any(|network| network.request.config_from == name) {
            let message = format!("configuration network \"{name}\" is in use");
            return Err(SandboxError::Forbidden(message));
        }

        self.inner.store.configs.remove(&config.id).await
    }

    /// Returns the default network, creating it if that failed at startup.
    pub async fn default_network(&self) -> Result<Network> {
        if let Ok(network) = self.network(DEFAULT_NETWORK_NAME) {
            return Ok(network);
        }

        let routes = self.net().await?.host_routes().await?;
        // Another caller may have created the network while this one was waiting.
        let _guard = self.inner.network_lock.lock().await;
        match self.network(DEFAULT_NETWORK_NAME) {
            Ok(network) => Ok(network),
            Err(_) => self.replace_default_network(&routes).await,
        }
    }

    /// Sets up a network in the kernel. The default network accompanies it, because applications
    /// use that network's gateway as the address of the host. The caller must hold the network
    /// lock.
    pub(super) async fn activate(&self, net: &NodeNet, network: &Network) -> Result<()> {
        if let Some(lan) = &network.lan {
            let result = net.ensure_parent(&network.data_plane_id(), lan).await;
            return result.map_err(|error| match error {
                NetError::Invalid(message) => SandboxError::Invalid(message),
                error => error.into(),
            });
        }

        net.apply(network.table()).await?;
        if let Ok(default) = self.network(DEFAULT_NETWORK_NAME)
            && !network.is_default()
            && !network.is_internal
            && !net.network_ids().await.contains(&default.data_plane_id())
        {
            net.apply(default.table()).await?;
        }
        Ok(())
    }

    /// Sets up the networks on whose gateway addresses `ports` are published.
    pub(super) async fn activate_gateways(&self, ports: &[PortRange]) -> Result<()> {
        let addresses: HashSet<IpAddr> = ports.iter().filter_map(|port| port.host_ip).collect();
        if addresses.is_empty() {
            return Ok(());
        }

        let net = self.net().await?;
        let _guard = self.inner.network_lock.lock().await;
        for network in self.networks() {
            if network.lan.is_none() && addresses.contains(&IpAddr::V4(network.gateway)) {
                net.apply(network.table()).await?;
            }
        }
        Ok(())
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
            return Err(SandboxError::NetworkInUse {
                network: network.name,
                containers: sandboxes.join(", "),
            });
        }

        self.inner.store.networks.remove(&network.id).await?;
        let id = network.data_plane_id();
        net.remove_network(&id).await?;
        self.dns().remove_zone(&id).await.map_err(SandboxError::Dns)?;
        if network.lan.is_some() {
            self.release_parents().await?;
        }
        Ok(network)
    }

    /// Sets up a local network in the kernel and allocates an address for a sandbox, which may not
    /// exist yet. The address remains allocated until it is released or the sandbox is removed.
    pub async fn allocate_address(
        &self,
        network_id: &str,
        sandbox_id: &str,
        request: AddressRequest,
    ) -> Result<Ipv4Addr> {
        self.allocate_address_avoiding(network_id, sandbox_id, request, Vec::new()).await
    }

    /// Like [`Self::allocate_address`], but uses an address in `avoid` only if the request cannot
    /// be met otherwise.
    pub async fn allocate_address_avoiding(
        &self,
        network_id: &str,
        sandbox_id: &str,
        request: AddressRequest,
        avoid: Vec<Ipv4Addr>,
    ) -> Result<Ipv4Addr> {
        let net = self.net().await?;
        let _guard = self.inner.network_lock.lock().await;
        self.update_inactive_default_network(net).await?;
        let network = self.network(network_id)?;

        // The parent of a LAN network is checked when the link is created, so running containers
        // can be restored without it.
        if network.lan.is_none() {
            self.activate(net, &network).await?;
        }

        // The first attempt treats the addresses to avoid as reserved.
        let mut preferred = network.clone();
        preferred.reserved.extend(avoid);
        let mut allocator = self.inner.allocator.lock();
        let result = allocator.allocate(&preferred, sandbox_id, request);
        result.or_else(|_| allocator.allocate(&network, sandbox_id, request))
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

    /// Writes the record of the default network at startup, so that clients can read its subnet
    /// before any container runs. If containers may be using the network, changes are left for
    /// [`Sandboxes::update_default_network`].
    pub(super) async fn prepare_default_network(&self) -> Result<()> {
        let existing = self.network(DEFAULT_NETWORK_NAME).ok();
        if existing.is_some() && self.has_previous_state() {
            return Ok(());
        }

        let routes = read_host_routes().await?;
        if existing.is_none_or(|network| self.is_outdated(&network, &routes)) {
            self.replace_default_network(&routes).await?;
        }
        Ok(())
    }

    /// Recreates the default network if it is outdated and unused. Users cannot recreate this
    /// network.
    pub(super) async fn update_default_network(&self, net: &NodeNet) -> Result<()> {
        let Ok(network) = self.network(DEFAULT_NETWORK_NAME) else { return Ok(()) };
        let routes = net.host_routes().await?;
        if !self.is_outdated(&network, &routes) {
            return Ok(());
        }

        if self.unused_default_network().is_none() {
            tracing::warn!("keeping the settings of the default network because containers use it");
            return Ok(());
        }

        net.remove_network(&network.data_plane_id()).await?;
        self.replace_default_network(&routes).await.map(drop)
    }

    /// Updates the default network before it is set up in the kernel. Until then it has no route,
    /// so another daemon such as Docker may have taken its subnet. The caller must hold the network
    /// lock.
    async fn update_inactive_default_network(&self, net: &NodeNet) -> Result<()> {
        match self.unused_default_network() {
            Some(network) if !net.network_ids().await.contains(&network.data_plane_id()) => {
                self.update_default_network(net).await
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the default network differs from the daemon's settings, or the host has
    /// gained a route that overlaps its automatically selected subnet.
    fn is_outdated(&self, network: &Network, routes: &[Ipv4Net]) -> bool {
        let defaults = self.network_defaults();
        let has_wrong_subnet = match defaults.bridge_address {
            Some(address) => address.trunc() != network.subnet || address.addr() != network.gateway,
            None => overlaps_route(&network.subnet, routes),
        };
        has_wrong_subnet || network.bridge.mtu != defaults.bridge_mtu
    }

    async fn replace_default_network(&self, routes: &[Ipv4Net]) -> Result<Network> {
        self.inner.store.create_or_replace(self.network_defaults().default_network(), routes).await
    }

    fn unused_default_network(&self) -> Option<Network> {
        let network = self.network(DEFAULT_NETWORK_NAME).ok()?;
        self.addresses(&network.id).is_empty().then_some(network)
    }
}
