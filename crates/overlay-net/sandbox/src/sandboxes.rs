//! The node's sandboxes: shared state, creation and removal.

mod dns;
mod instances;
mod networks;
mod relays;
mod repair;

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_dns::host_config::HostResolvConf;
use swarm_dns::resolv_conf::{DnsOverrides, ResolvConf};
use swarm_dns::supervisor::{DnsProcessConfig, Supervisor};
use swarm_overlay_net::{
    NODE_LOCAL_PREFIX, NodeNet, PortRange, RelayedPort, Sandbox, SandboxConfig,
};
use tokio::sync::{Notify, OnceCell};

pub use self::dns::ResolverConfig;
pub use self::instances::InstanceSpec;
use crate::allocator::Allocator;
use crate::error::{Result, SandboxError};
use crate::network::NetworkDefaults;
use crate::network::store::NetworkStore;
use crate::repair_counters::RepairCounters;

/// Callback that opens the node's data plane.
pub type NetOpener =
    Box<dyn Fn() -> BoxFuture<'static, Result<NodeNet, OpenNetError>> + Send + Sync>;

/// Error of a [`NetOpener`]. Users see its message, but not its sources.
pub type OpenNetError = Box<dyn std::error::Error + Send + Sync>;

/// Dependencies and configuration for [`Sandboxes`].
pub struct SandboxesConfig {
    /// Called on first use, so that an unused daemon does not modify the host's network
    /// configuration.
    pub open_net: NetOpener,
    /// Whether a previous daemon has opened the data plane since the host booted.
    pub was_net_opened: bool,
    pub dns: DnsProcessConfig,
    /// Directory for network records.
    pub networks_dir: PathBuf,
    pub network_defaults: NetworkDefaults,
    /// Path to the host's resolv.conf(5).
    pub resolv_conf: PathBuf,
    /// DNS settings that replace those of the host for all containers.
    pub dns_defaults: DnsOverrides,
}

/// Manages the sandboxes and the local networks of this node. Clones share state.
#[derive(Clone)]
pub struct Sandboxes {
    inner: Arc<Inner>,
}

struct Inner {
    open_net: NetOpener,
    was_net_opened: bool,
    net: OnceCell<NodeNet>,
    /// Wakes the repair loop when the data plane has been opened.
    net_opened: Notify,
    store: NetworkStore,
    /// Serializes network creation and removal with address allocation.
    network_lock: tokio::sync::Mutex<()>,
    allocator: Mutex<Allocator>,
    dns: Supervisor,
    /// Directory of the DNS server's control socket.
    dns_dir: PathBuf,
    /// Whether the DNS server was stopped intentionally, in which case its next start is not a
    /// repair.
    is_dns_stopped: AtomicBool,
    /// Resolver configurations by sandbox ID.
    resolvers: Mutex<HashMap<String, ResolverConfig>>,
    host_resolv_conf: HostResolvConf,
    /// Host resolver configuration that was last applied to all resolvers.
    applied_resolv_conf: Mutex<ResolvConf>,
    /// The ports whose relays are running, or `None` if that is unknown.
    applied_relays: tokio::sync::Mutex<Option<BTreeSet<RelayedPort>>>,
    repairs: RepairCounters,
}

impl Sandboxes {
    /// Loads the local networks and reconnects to the DNS server of a previous daemon.
    pub async fn open(config: SandboxesConfig) -> Result<Self> {
        let host_resolv_conf = HostResolvConf::open(config.resolv_conf, config.dns_defaults).await;
        let inner = Inner {
            open_net: config.open_net,
            net: OnceCell::new(),
            net_opened: Notify::new(),
            was_net_opened: config.was_net_opened,
            store: NetworkStore::open(config.networks_dir, config.network_defaults).await?,
            network_lock: tokio::sync::Mutex::default(),
            allocator: Mutex::default(),
            dns_dir: config.dns.dir.clone(),
            dns: Supervisor::open(config.dns).await.map_err(SandboxError::Dns)?,
            is_dns_stopped: AtomicBool::new(false),
            resolvers: Mutex::default(),
            applied_resolv_conf: Mutex::new(host_resolv_conf.current()),
            host_resolv_conf,
            applied_relays: tokio::sync::Mutex::default(),
            repairs: RepairCounters::default(),
        };

        let sandboxes = Self { inner: Arc::new(inner) };
        if let Err(error) = sandboxes.prepare_default_network().await {
            tracing::warn!(%error, "failed to create the default network");
        }
        Ok(sandboxes)
    }

    /// Returns whether a previous daemon may have left sandboxes behind.
    pub fn has_previous_state(&self) -> bool {
        self.inner.was_net_opened
    }

    /// Returns the node's data plane. The first call opens it and restores the addresses of the
    /// existing sandboxes.
    pub async fn net(&self) -> Result<&NodeNet> {
        self.inner.net.get_or_try_init(|| self.open_net()).await
    }

    async fn open_net(&self) -> Result<NodeNet> {
        let net = (self.inner.open_net)().await.map_err(SandboxError::NetUnavailable)?;
        if self.network_defaults().allows_host_alias() {
            net.enable_host_alias().await;
        }

        for (id, attachment) in net.attachments().await {
            if let Some(network_id) = attachment.network_id.strip_prefix(NODE_LOCAL_PREFIX)
                && let IpAddr::V4(address) = attachment.address
            {
                self.inner.allocator.lock().insert(network_id, &id, address);
            }
        }

        // The restored addresses show whether containers still use the default network.
        if let Err(error) = self.update_default_network(&net).await {
            tracing::warn!(%error, "failed to change the subnet of the default network");
        }

        self.inner.net_opened.notify_one();
        Ok(net)
    }

    /// Announces a sandbox that is likely to be created soon. Does not open the data plane.
    pub fn prepare(&self) {
        if let Some(net) = self.inner.net.get() {
            net.prepare_namespace();
        }
    }

    /// Creates a sandbox, restores it after a daemon restart, or updates its attachments.
    pub async fn ensure(&self, id: &str, config: SandboxConfig) -> Result<Sandbox> {
        self.activate_gateways(&config.ports).await?;
        let sandbox = self.net().await?.ensure_sandbox(id, config).await?;
        self.update_relays().await;
        Ok(sandbox)
    }

    /// Publishes host ports for an existing sandbox. Has no effect if the sandbox already has host
    /// ports.
    pub async fn publish_ports(&self, id: &str, ports: &[PortRange]) -> Result<Sandbox> {
        self.activate_gateways(ports).await?;
        let sandbox = self.net().await?.publish_ports(id, ports).await?;
        self.update_relays().await;
        Ok(sandbox)
    }

    /// Removes a sandbox, if it exists, and releases its addresses, host ports and resolver.
    pub async fn remove(&self, id: &str) -> Result<()> {
        self.stop_workers(id).await;
        self.net().await?.delete_sandbox(id).await?;
        self.update_relays().await;

        // Release the addresses last, so that traffic for their next owner cannot reach this
        // container.
        self.inner.allocator.lock().release(id, None);
        Ok(())
    }

    /// Stops the DNS server and removes the kernel state of the default network, unless containers
    /// use them. Both are recreated on demand.
    pub async fn release_unused(&self) -> Result<()> {
        self.update_relays().await;
        self.remove_unused_instances().await?;
        self.release_parents().await?;
        self.deactivate_default_network().await?;

        if self.net().await?.sandbox_ids().await.is_empty() {
            self.stop_dns_server().await?;
        }
        Ok(())
    }
}
