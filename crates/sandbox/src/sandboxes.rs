//! The node's sandboxes: shared state, creation and removal.

mod dns;
mod networks;
mod repair;

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_dns::host_config::HostResolvConf;
use swarm_dns::resolv_conf::ResolvConf;
use swarm_dns::supervisor::{DnsProcessConfig, Supervisor};
use swarm_overlay_net::{Attachment, NODE_LOCAL_PREFIX, NetError, NodeNet, Sandbox};
use tokio::sync::{Notify, OnceCell};

pub use self::dns::ResolverConfig;
use crate::allocator::Allocator;
use crate::error::{Result, SandboxError};
use crate::network::store::NetworkStore;
use crate::port_range::{PortRange, skip_port};
use crate::repair_counters::RepairCounters;

/// Callback that opens the node's data plane. The error is a user-facing message.
pub type NetOpener = Box<dyn Fn() -> BoxFuture<'static, Result<NodeNet, String>> + Send + Sync>;

/// Dependencies and configuration for [`Sandboxes`].
pub struct SandboxesConfig {
    /// Called on first use, so that an unused daemon does not modify the host's network configuration.
    pub open_net: NetOpener,
    pub dns: DnsProcessConfig,
    /// Directory for network records.
    pub networks_dir: PathBuf,
    /// Path to the host's resolv.conf(5).
    pub resolv_conf: PathBuf,
}

/// Configuration of one sandbox.
#[derive(Debug, Clone, Default)]
pub struct SandboxConfig {
    /// Networks and addresses, in interface order.
    pub attachments: Vec<Attachment>,
    /// Host ports to publish. The ports of an existing sandbox are not changed.
    pub ports: Vec<PortRange>,
    /// Whether the sandbox belongs to a private user namespace for the container.
    pub private_userns: bool,
}

/// Manages the sandboxes and the local networks of this node. Clones share state.
#[derive(Clone)]
pub struct Sandboxes {
    inner: Arc<Inner>,
}

struct Inner {
    open_net: NetOpener,
    net: OnceCell<NodeNet>,
    /// Wakes the repair loop when the data plane has been opened.
    net_opened: Notify,
    networks: NetworkStore,
    /// Serializes network creation and removal with address allocation.
    network_lock: tokio::sync::Mutex<()>,
    allocator: Mutex<Allocator>,
    dns: Supervisor,
    /// Directory of the DNS server's control socket.
    dns_dir: PathBuf,
    /// Whether the DNS server was stopped intentionally, in which case its next start is not a repair.
    is_dns_stopped: AtomicBool,
    /// Resolver configurations by sandbox ID.
    resolvers: Mutex<HashMap<String, ResolverConfig>>,
    host_resolv_conf: HostResolvConf,
    /// Host resolver configuration that was last applied to all resolvers.
    applied_resolv_conf: Mutex<ResolvConf>,
    repairs: RepairCounters,
}

impl Sandboxes {
    /// Loads the local networks and reconnects to the DNS server of a previous daemon.
    pub async fn open(config: SandboxesConfig) -> Result<Self> {
        let host_resolv_conf = HostResolvConf::open(config.resolv_conf).await;
        let inner = Inner {
            open_net: config.open_net,
            net: OnceCell::new(),
            net_opened: Notify::new(),
            networks: NetworkStore::open(config.networks_dir).await?,
            network_lock: tokio::sync::Mutex::default(),
            allocator: Mutex::default(),
            dns_dir: config.dns.dir.clone(),
            dns: Supervisor::open(config.dns).await.map_err(SandboxError::Dns)?,
            is_dns_stopped: AtomicBool::new(false),
            resolvers: Mutex::default(),
            applied_resolv_conf: Mutex::new(host_resolv_conf.current()),
            host_resolv_conf,
            repairs: RepairCounters::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the node's data plane. The first call opens it and restores the addresses of the existing sandboxes.
    pub async fn net(&self) -> Result<&NodeNet> {
        let open = || async {
            let net = (self.inner.open_net)().await.map_err(SandboxError::NetUnavailable)?;
            for (id, attachment) in net.attachments().await {
                if let Some(network_id) = attachment.network_id.strip_prefix(NODE_LOCAL_PREFIX)
                    && let IpAddr::V4(address) = attachment.address
                {
                    self.inner.allocator.lock().insert(network_id, &id, address);
                }
            }
            if let Err(error) = self.resolve_default_subnet_conflict(&net).await {
                tracing::warn!(%error, "failed to change the subnet of the default network");
            }
            self.inner.net_opened.notify_one();
            Ok(net)
        };
        self.inner.net.get_or_try_init(open).await
    }

    /// Creates a sandbox, restores it after a daemon restart, or updates its attachments.
    pub async fn ensure(&self, id: &str, config: SandboxConfig) -> Result<Sandbox> {
        let SandboxConfig { attachments, mut ports, private_userns } = config;
        let net = self.net().await?;
        loop {
            let host_ports = ports.iter().map(PortRange::first).collect();
            let result = if private_userns {
                net.create_userns_sandbox(id, attachments.clone(), host_ports).await
            } else {
                net.create_sandbox(id, attachments.clone(), host_ports).await
            };
            match result {
                Err(NetError::PortInUse { port, .. }) if skip_port(&mut ports, port) => {}
                Err(NetError::PortInUse { port, holder, .. }) => {
                    return Err(SandboxError::PortInUse { port, holder });
                }
                result => return Ok(result?),
            }
        }
    }

    /// Removes a sandbox, if it exists, and releases its addresses, host ports and resolver.
    pub async fn remove(&self, id: &str) -> Result<()> {
        self.stop_workers(id).await;
        self.net().await?.delete_sandbox(id).await?;
        // Release the addresses last, so that traffic for their next owner cannot reach this container.
        self.inner.allocator.lock().release(id, None);
        Ok(())
    }

    /// Stops the DNS server and removes the kernel state of the default network, unless containers use them. Both are
    /// recreated on demand.
    pub async fn release_unused(&self) -> Result<()> {
        self.deactivate_default_network().await?;
        if self.net().await?.sandbox_ids().await.is_empty() {
            self.stop_dns_server().await?;
        }
        Ok(())
    }
}
