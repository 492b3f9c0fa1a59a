//! Shared state and core operations for standalone containers.

use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_dns::host_config::HostResolvConf;
use swarm_dns::supervisor::{DnsProcessConfig, Supervisor};
use swarm_engine::{
    Container, ContainerSpec, ContainerState, Engine, EngineError, Owner, Phase, Resources, Rootfs,
    SecretEnv, SecretFile,
};
use swarm_overlay_net::{NODE_LOCAL_PREFIX, NodeNet};
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::ClusterNetworks;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, Endpoint, NetworkMode};
use crate::name_generator;
use crate::network::{DEFAULT_NETWORK_NAME, Network, NetworkOptions, NetworkStore};
use crate::restart::RestartPolicy;

/// Maximum number of attempts to generate an unused container name.
const MAX_NAME_ATTEMPTS: u32 = 1000;

/// Callback that returns the node's data plane, opening it if necessary. The error is a user-facing message.
pub type NetOpener = Box<dyn Fn() -> BoxFuture<'static, Result<NodeNet, String>> + Send + Sync>;

/// Dependencies and configuration for [`Containers`].
pub struct ContainersConfig {
    pub engine: Engine,
    pub open_net: NetOpener,
    /// Configuration of the DNS server process for standalone containers.
    pub dns: DnsProcessConfig,
    pub cluster: Box<dyn ClusterNetworks>,
    /// Directory for network records.
    pub networks_dir: PathBuf,
    /// Path to the host's resolv.conf(5).
    pub resolv_conf: PathBuf,
    /// Stops background tasks. Containers keep running.
    pub cancel: CancellationToken,
}

/// Manages the standalone containers on this node. Clones share state.
#[derive(Clone)]
pub struct Containers {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub engine: Engine,
    open_net: NetOpener,
    dns_config: DnsProcessConfig,
    pub host_resolv_conf: HostResolvConf,
    pub cluster: Box<dyn ClusterNetworks>,
    pub networks: NetworkStore,
    /// DNS server, started when the first container joins a network.
    resolver: OnceCell<Supervisor>,
    entries: Mutex<HashMap<String, Arc<ContainerEntry>>>,
    /// Allocated addresses: maps network ID and address to container ID.
    pub allocated_addresses: Mutex<HashMap<String, BTreeMap<Ipv4Addr, String>>>,
    /// Serializes DNS record updates.
    pub dns_lock: tokio::sync::Mutex<()>,
    /// Serializes network creation and removal.
    network_lock: tokio::sync::Mutex<()>,
    pub cancel: CancellationToken,
    pub background_tasks: TaskTracker,
}

/// In-memory container state that is lost when the daemon restarts.
#[derive(Default)]
pub(crate) struct ContainerEntry {
    /// Serializes start, stop and update operations on the container.
    pub op_lock: tokio::sync::Mutex<()>,
    pub state: Mutex<RuntimeState>,
}

#[derive(Default)]
pub(crate) struct RuntimeState {
    /// Time of the last start.
    pub started_at: Option<Instant>,
    /// Delay before the last restart.
    pub restart_delay: Option<Duration>,
    /// Canceled when another operation overrides the pending restart.
    pub restart_token: Option<CancellationToken>,
    /// Secret files for the next start.
    pub secret_files: Vec<SecretFile>,
    /// Secret environment variables for the next start.
    pub secret_env: SecretEnv,
}

impl Containers {
    /// Loads the existing containers and networks. Running containers keep running; call [`Containers::resume`] to
    /// supervise them.
    pub async fn open(config: ContainersConfig) -> Result<Self> {
        let dir = config.networks_dir;
        let networks = tokio::task::spawn_blocking(move || NetworkStore::open(dir)).await;
        let networks = networks.map_err(std::io::Error::other).and_then(|result| result);
        let inner = Inner {
            engine: config.engine,
            open_net: config.open_net,
            dns_config: config.dns,
            cluster: config.cluster,
            host_resolv_conf: HostResolvConf::open(config.resolv_conf).await,
            networks: networks.map_err(ContainersError::NetworkStore)?,
            resolver: OnceCell::new(),
            entries: Mutex::default(),
            allocated_addresses: Mutex::default(),
            dns_lock: tokio::sync::Mutex::default(),
            network_lock: tokio::sync::Mutex::default(),
            cancel: config.cancel,
            background_tasks: TaskTracker::new(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Creates a container from a local image. Generates a name if none is specified.
    pub async fn create(
        &self,
        spec: ContainerSpec,
        settings: ContainerSettings,
    ) -> Result<Container> {
        self.create_with(spec, settings, None).await
    }

    /// Creates a container for a build step, on layers that do not have to form an image. The container is named after
    /// its ID, and is cleaned up if the daemon exits before the caller removes it.
    pub async fn create_build_step(
        &self,
        spec: ContainerSpec,
        settings: ContainerSettings,
        rootfs: Rootfs,
    ) -> Result<Container> {
        let settings = ContainerSettings { is_build_step: true, ..settings };
        self.create_with(spec, settings, Some(rootfs)).await
    }

    async fn create_with(
        &self,
        spec: ContainerSpec,
        mut settings: ContainerSettings,
        rootfs: Option<Rootfs>,
    ) -> Result<Container> {
        if settings.network == NetworkMode::Private && settings.endpoints.is_empty() {
            let network = self.default_network().await?.id;
            settings.endpoints.push(Endpoint { network, ..Endpoint::default() });
        }
        self.validate_addresses(&settings)?;
        let spec = ContainerSpec { owner: Owner::User, ..spec };
        let container = match rootfs {
            Some(rootfs) => self.inner.engine.create_with_rootfs(spec, rootfs).await?,
            None => self.create_named(spec).await?,
        };
        if let Err(error) = self.inner.engine.set_metadata(&container.id, settings.to_value()).await
        {
            // The container would be misconfigured without its settings.
            self.remove_exited_locked(&container.id).await;
            return Err(error.into());
        }
        Ok(container)
    }

    async fn create_named(&self, spec: ContainerSpec) -> Result<Container> {
        if !spec.name.is_empty() {
            return Ok(self.inner.engine.create(spec).await?);
        }
        let (seed, mut attempt) = (rand::random(), 1);
        loop {
            let name = name_generator::generate(seed, attempt);
            // Skip names in use, even if their container is about to be removed.
            let is_taken = self.inner.engine.inspect(&name).is_ok();
            if !is_taken || attempt == MAX_NAME_ATTEMPTS {
                match self.inner.engine.create(ContainerSpec { name, ..spec.clone() }).await {
                    Err(EngineError::AlreadyExists { .. }) if attempt < MAX_NAME_ATTEMPTS => {}
                    result => return Ok(result?),
                }
            }
            attempt += 1;
        }
    }

    /// Returns the standalone container with the specified name or ID.
    pub(crate) fn get_standalone(&self, reference: &str) -> Result<ContainerState> {
        let container = self.inner.engine.inspect(reference)?;
        match container.owner() {
            Owner::User => Ok(container),
            Owner::Task => Err(ContainersError::ManagedByTask(container.name)),
        }
    }

    /// Returns all standalone containers.
    pub(crate) fn list_standalone(&self) -> Vec<ContainerState> {
        let mut containers = self.inner.engine.list();
        containers.retain(|container| container.owner() == Owner::User);
        containers
    }

    pub(crate) fn entry(&self, id: &str) -> Arc<ContainerEntry> {
        self.inner.entries.lock().entry(id.to_owned()).or_default().clone()
    }

    pub(crate) fn remove_entry(&self, id: &str) {
        self.inner.entries.lock().remove(id);
    }

    /// Returns whether an exited container is about to be restarted.
    pub fn is_restarting(&self, container: &ContainerState) -> bool {
        let Phase::Exited(status) = &container.phase else { return false };
        if container.owner() == Owner::Task {
            return false;
        }
        let settings = ContainerSettings::from_container(container);
        let is_restart_pending =
            self.entry(&container.id).state.lock().restart_token.as_ref().is_none_or(|token| {
                // A canceled token means that the container was stopped after it exited.
                !token.is_cancelled()
            });
        is_restart_pending
            && !settings.was_stopped
            && !self.inner.cancel.is_cancelled()
            && settings.restart.should_restart(status.code, settings.restart_count)
    }

    /// Updates the container's resource limits and restart policy.
    pub async fn update(
        &self,
        reference: &str,
        resources: Option<Resources>,
        restart: Option<RestartPolicy>,
    ) -> Result<()> {
        let container = self.get_standalone(reference)?;
        let entry = self.entry(&container.id);
        let _guard = entry.op_lock.lock().await;
        if let Some(resources) = resources {
            self.inner.engine.update_resources(&container.id, resources).await?;
        }
        if let Some(restart) = restart {
            let change = |settings: &mut ContainerSettings| settings.restart = restart;
            self.update_settings(&container.id, change).await?;
        }
        Ok(())
    }

    /// Renames the container and updates its DNS records.
    pub async fn rename(&self, reference: &str, name: &str) -> Result<()> {
        let container = self.get_standalone(reference)?;
        self.inner.engine.rename(&container.id, name).await?;
        self.inner.cluster.rename(&container.id, name);
        self.update_dns_records(&ContainerSettings::from_container(&container)).await
    }

    /// Applies `change` to the container's settings, saves them and returns the result.
    pub(crate) async fn update_settings(
        &self,
        id: &str,
        change: impl FnOnce(&mut ContainerSettings),
    ) -> Result<ContainerSettings> {
        let container = self.get_standalone(id)?;
        let before = ContainerSettings::from_container(&container);
        let mut settings = before.clone();
        change(&mut settings);
        if settings != before {
            self.inner.engine.set_metadata(&container.id, settings.to_value()).await?;
        }
        Ok(settings)
    }

    /// Returns the node's data plane.
    pub(crate) async fn net(&self) -> Result<NodeNet> {
        (self.inner.open_net)().await.map_err(ContainersError::NetUnavailable)
    }

    /// Returns the DNS server, starting it if necessary.
    pub(crate) async fn resolver(&self) -> Result<&Supervisor> {
        let open = || Supervisor::open(self.inner.dns_config.clone());
        self.inner.resolver.get_or_try_init(open).await.map_err(ContainersError::Dns)
    }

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
            return Err(ContainersError::Invalid("network name is required".to_owned()));
        }
        let routes = self.net().await?.host_routes().await?;
        let _guard = self.inner.network_lock.lock().await;
        self.inner.networks.create(options, &routes).await
    }

    /// Returns the default network, creating it on first use.
    pub async fn default_network(&self) -> Result<Network> {
        match self.network(DEFAULT_NETWORK_NAME) {
            Err(ContainersError::NetworkNotFound(_)) => {
                let options = NetworkOptions {
                    name: DEFAULT_NETWORK_NAME.to_owned(),
                    ..NetworkOptions::default()
                };
                match self.create_network(options).await {
                    // The network was created concurrently.
                    Err(ContainersError::NetworkExists(_)) => self.network(DEFAULT_NETWORK_NAME),
                    result => result,
                }
            }
            result => result,
        }
    }

    /// Removes a network. Fails if it is the default network or has active endpoints.
    pub async fn remove_network(&self, reference: &str) -> Result<Network> {
        let _guard = self.inner.network_lock.lock().await;
        let network = self.network(reference)?;
        if network.is_default() {
            return Err(ContainersError::PredefinedNetwork(network.name));
        }
        let attached = self.attached_containers(&network.id);
        if !attached.is_empty() {
            let containers: Vec<String> =
                attached.into_iter().map(|(container, _)| container.name).collect();
            let (network, containers) = (network.name, containers.join(", "));
            return Err(ContainersError::NetworkInUse { network, containers });
        }
        self.inner.networks.remove(&network.id).await?;
        self.inner.allocated_addresses.lock().remove(&network.id);
        let id = network.data_plane_id();
        self.net().await?.remove_network(&id).await?;
        if let Some(resolver) = self.inner.resolver.get() {
            resolver.remove_zone(&id).await.map_err(ContainersError::Dns)?;
        }
        Ok(network)
    }

    /// Returns the containers that are currently attached to a network, with their endpoints.
    pub fn attached_containers(&self, network: &str) -> Vec<(ContainerState, Endpoint)> {
        let member = |container: ContainerState| {
            let endpoints = ContainerSettings::from_container(&container).endpoints;
            let is_attached = |endpoint: &Endpoint| {
                endpoint.matches_network(network) && endpoint.address.is_some()
            };
            endpoints.into_iter().find(is_attached).map(|endpoint| (container, endpoint))
        };
        self.list_standalone().into_iter().filter_map(member).collect()
    }

    /// Returns the data plane's sandbox ID for a container's network namespace.
    pub(crate) fn sandbox_id(id: &str) -> String {
        format!("{NODE_LOCAL_PREFIX}{id}")
    }

    /// Waits for background tasks to exit after cancellation.
    pub async fn wait_for_tasks(&self) {
        self.inner.background_tasks.close();
        self.inner.background_tasks.wait().await;
    }

    /// Returns the local networks referenced by `settings`, keyed by ID.
    pub(crate) fn local_networks(&self, settings: &ContainerSettings) -> BTreeMap<String, Network> {
        let local_endpoints =
            settings.endpoints.iter().filter(|endpoint| endpoint.cluster.is_none());
        let ids = local_endpoints.map(|endpoint| endpoint.network.clone());
        ids.filter_map(|id| self.network(&id).ok().map(|network| (id, network))).collect()
    }
}
