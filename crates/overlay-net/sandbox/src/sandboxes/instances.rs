//! Instances of swarm-scoped networks that take their settings from a config-only network on each
//! node. An instance is a node-local network that only tasks use, and it is not listed.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use swarm_overlay_net::NodeNet;

use super::Sandboxes;
use crate::allocator::AddressRequest;
use crate::error::{Result, SandboxError};
use crate::network::{Network, NetworkOptions, predefined_network_id};

/// The settings that a swarm-scoped network contributes to its instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceSpec {
    pub name: String,
    pub driver: String,
    /// Name of the config-only network.
    pub config_from: String,
    pub is_internal: bool,
}

impl Sandboxes {
    /// Returns this node's instance of the swarm-scoped network with the ID `cluster_id`.
    pub fn instance(&self, cluster_id: &str) -> Option<Network> {
        self.inner.store.instances.find(&predefined_network_id(cluster_id)).ok()
    }

    /// Returns the options of an instance. Fails if this node lacks the config-only network.
    pub fn instance_options(&self, spec: &InstanceSpec) -> Result<NetworkOptions> {
        // The lookup also matches ID prefixes, but only the name may refer to the configuration.
        let mut options = match self.network_config(&spec.config_from) {
            Ok(config) if config.options.name == spec.config_from => config.options,
            _ => return Err(SandboxError::ConfigNotFound(spec.config_from.clone())),
        };

        options.name.clone_from(&spec.name);
        options.driver.clone_from(&spec.driver);
        options.is_internal = spec.is_internal;
        options.request.config_from.clone_from(&spec.config_from);
        Ok(options)
    }

    /// Allocates an address for a sandbox in an instance. A missing instance is created from
    /// `spec`.
    pub async fn allocate_in_instance(
        &self,
        (cluster_id, spec): (&str, Option<&InstanceSpec>),
        sandbox_id: &str,
        request: AddressRequest,
    ) -> Result<(Network, Ipv4Addr)> {
        let net = self.net().await?;
        let _guard = self.inner.network_lock.lock().await;

        let network = match (self.instance(cluster_id), spec) {
            (Some(network), _) => network,
            (None, Some(spec)) => self.create_instance(net, cluster_id, spec).await?,
            (None, None) => return Err(SandboxError::NetworkNotFound(cluster_id.to_owned())),
        };
        if network.lan.is_none() {
            self.activate(net, &network).await?;
        }

        let address = self.inner.allocator.lock().allocate(&network, sandbox_id, request)?;
        Ok((network, address))
    }

    /// Creates an instance and sets it up in the kernel. The caller must hold the network lock.
    async fn create_instance(
        &self,
        net: &NodeNet,
        cluster_id: &str,
        spec: &InstanceSpec,
    ) -> Result<Network> {
        let options = self.instance_options(spec)?;
        let routes = net.host_routes().await?;
        let network =
            self.inner.store.build(predefined_network_id(cluster_id), options, &routes)?;

        // Save only a usable instance, so that a wrong configuration can be replaced.
        if let Err(error) = self.activate(net, &network).await {
            net.remove_network(&network.data_plane_id()).await?;
            return Err(error);
        }
        self.inner.store.instances.save(network).await
    }

    /// Removes the instances that have no allocated addresses. They are recreated on demand.
    pub async fn remove_unused_instances(&self) -> Result<()> {
        let is_unused = |network: &Network| self.addresses(&network.id).is_empty();
        if !self.inner.store.instances.list().iter().any(is_unused) {
            return Ok(());
        }

        let net = self.net().await?;
        let _guard = self.inner.network_lock.lock().await;
        for network in self.inner.store.instances.list() {
            if is_unused(&network) {
                net.remove_network(&network.data_plane_id()).await?;
                self.inner.store.instances.remove(&network.id).await?;
            }
        }

        self.release_parents().await
    }

    /// Deletes the VLAN and dummy interfaces that no container and no local network uses.
    pub async fn release_parents(&self) -> Result<()> {
        let mut keep = BTreeSet::new();
        for network in self.inner.store.all() {
            if let Some(lan) = &network.lan {
                keep.insert(lan.parent_name(&network.data_plane_id()));
            }
        }
        Ok(self.net().await?.release_parents(keep).await?)
    }
}
