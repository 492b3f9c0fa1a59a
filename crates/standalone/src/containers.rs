//! The containers of this node's users, and what they share.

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
use swarm_overlay_net::{NODE_PREFIX, NodeNet};
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::ClusterNetworks;
use crate::error::{ContainersError, Result};
use crate::host_config::{Endpoint, NetworkMode, Settings};
use crate::name_generator;
use crate::network::{BRIDGE, Network, NetworkOptions, NetworkStore};
use crate::restart::RestartPolicy;

/// Containers that may have got the same name, counted, before another one is refused.
const MAX_NAME_ATTEMPTS: u32 = 1000;

/// Opens the node's data plane, or gives the one that is open. The error is for people.
pub type NetOpener = Box<dyn Fn() -> BoxFuture<'static, Result<NodeNet, String>> + Send + Sync>;

/// What they need of the node.
pub struct ContainersConfig {
    pub engine: Engine,
    pub net: NetOpener,
    /// The process that resolves names for these containers.
    pub dns: DnsProcessConfig,
    pub cluster: Box<dyn ClusterNetworks>,
    /// Folder for the records of networks.
    pub networks: PathBuf,
    /// The host's resolv.conf(5).
    pub resolv_conf: PathBuf,
    /// Ends what is done in the background. Containers go on.
    pub cancel: CancellationToken,
}

/// The containers of this node's users. Clones are the same ones.
#[derive(Clone)]
pub struct Containers {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub engine: Engine,
    net: NetOpener,
    dns: DnsProcessConfig,
    pub host_names: HostResolvConf,
    pub cluster: Box<dyn ClusterNetworks>,
    pub networks: NetworkStore,
    /// Started when the first container has a network.
    resolver: OnceCell<Supervisor>,
    entries: Mutex<HashMap<String, Arc<ContainerEntry>>>,
    /// Who has which address: by network, then by address, the id of the container.
    pub addresses: Mutex<HashMap<String, BTreeMap<Ipv4Addr, String>>>,
    /// Held while the resolver is told of names.
    pub dns_lock: tokio::sync::Mutex<()>,
    /// Held while a network is made or removed.
    network_lock: tokio::sync::Mutex<()>,
    pub cancel: CancellationToken,
    pub tracker: TaskTracker,
}

/// What is known of a container only as long as the daemon runs.
#[derive(Default)]
pub(crate) struct ContainerEntry {
    /// Held while the container is started, ended or changed.
    pub op_lock: tokio::sync::Mutex<()>,
    pub state: Mutex<RuntimeState>,
}

#[derive(Default)]
pub(crate) struct RuntimeState {
    /// When the container was started.
    pub started_at: Option<Instant>,
    /// The pause before its last restart.
    pub restart_delay: Option<Duration>,
    /// Cancelled when somebody else decides what happens to it next.
    pub restart: Option<CancellationToken>,
    /// Secrets for its next start.
    pub files: Vec<SecretFile>,
    /// Secret variables for its next start.
    pub secret_env: SecretEnv,
}

impl Containers {
    /// Takes over the containers and networks that there are. Those that run go on; [`Containers::resume`] looks after them.
    pub async fn open(config: ContainersConfig) -> Result<Self> {
        let dir = config.networks;
        let networks = tokio::task::spawn_blocking(move || NetworkStore::open(dir)).await;
        let networks = networks.map_err(std::io::Error::other).and_then(|result| result);
        let inner = Inner {
            engine: config.engine,
            net: config.net,
            dns: config.dns,
            cluster: config.cluster,
            host_names: HostResolvConf::open(config.resolv_conf).await,
            networks: networks.map_err(ContainersError::State)?,
            resolver: OnceCell::new(),
            entries: Mutex::default(),
            addresses: Mutex::default(),
            dns_lock: tokio::sync::Mutex::default(),
            network_lock: tokio::sync::Mutex::default(),
            cancel: config.cancel,
            tracker: TaskTracker::new(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Creates a container from an image of this node. One without a name gets one.
    pub async fn create(&self, spec: ContainerSpec, settings: Settings) -> Result<Container> {
        self.create_with(spec, settings, None).await
    }

    /// Creates a container for a step of a build, on layers that need not be an image. Its name is its id. It is removed if the
    /// daemon ends before its owner does that.
    pub async fn create_step(
        &self,
        spec: ContainerSpec,
        settings: Settings,
        rootfs: Rootfs,
    ) -> Result<Container> {
        let settings = Settings { is_build_step: true, ..settings };
        self.create_with(spec, settings, Some(rootfs)).await
    }

    async fn create_with(
        &self,
        spec: ContainerSpec,
        mut settings: Settings,
        rootfs: Option<Rootfs>,
    ) -> Result<Container> {
        if settings.network == NetworkMode::Private && settings.endpoints.is_empty() {
            let network = self.default_network().await?.id;
            settings.endpoints.push(Endpoint { network, ..Endpoint::default() });
        }
        self.validate_addresses(&settings)?;
        let spec = ContainerSpec { owner: Owner::User, ..spec };
        let container = match rootfs {
            Some(rootfs) => self.inner.engine.create_on(spec, rootfs).await?,
            None => self.create_named(spec).await?,
        };
        if let Err(error) = self.inner.engine.set_metadata(&container.id, settings.to_value()).await
        {
            // Without its settings it would be another container.
            self.discard(&container.id).await;
            return Err(error.into());
        }
        Ok(container)
    }

    async fn create_named(&self, spec: ContainerSpec) -> Result<Container> {
        if !spec.name.is_empty() {
            return Ok(self.inner.engine.create(spec).await?);
        }
        let (random, mut attempt) = (rand::random(), 1);
        loop {
            let name = name_generator::generate(random, attempt);
            // Whoever has the name just now may have it again in a moment.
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

    /// The container of a user with this name or id.
    pub(crate) fn get_standalone(&self, reference: &str) -> Result<ContainerState> {
        let container = self.inner.engine.inspect(reference)?;
        match container.owner() {
            Owner::User => Ok(container),
            Owner::Task => Err(ContainersError::ManagedByTask(container.name)),
        }
    }

    /// All containers of users.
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

    /// Whether a container that has ended is about to be started again.
    pub fn is_restarting(&self, container: &ContainerState) -> bool {
        let Phase::Exited(status) = &container.phase else { return false };
        if container.owner() == Owner::Task {
            return false;
        }
        let settings = Settings::from_container(container);
        let is_pending =
            self.entry(&container.id).state.lock().restart.as_ref().is_none_or(|token| {
                // Somebody has stopped it meanwhile.
                !token.is_cancelled()
            });
        is_pending
            && !settings.was_stopped
            && !self.inner.cancel.is_cancelled()
            && settings.restart.should_restart(status.code, settings.restart_count)
    }

    /// Changes what the container may use, and what happens after its end.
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
            let change = |settings: &mut Settings| settings.restart = restart;
            self.update_settings(&container.id, change).await?;
        }
        Ok(())
    }

    /// Gives the container another name, which others find it by from now on.
    pub async fn rename(&self, reference: &str, name: &str) -> Result<()> {
        let container = self.get_standalone(reference)?;
        self.inner.engine.rename(&container.id, name).await?;
        self.inner.cluster.rename(&container.id, name);
        self.update_dns_records(&Settings::from_container(&container)).await
    }

    /// Changes the settings of a container, and gives them.
    pub(crate) async fn update_settings(
        &self,
        id: &str,
        change: impl FnOnce(&mut Settings),
    ) -> Result<Settings> {
        let container = self.get_standalone(id)?;
        let before = Settings::from_container(&container);
        let mut settings = before.clone();
        change(&mut settings);
        if settings != before {
            self.inner.engine.set_metadata(&container.id, settings.to_value()).await?;
        }
        Ok(settings)
    }

    /// The node's data plane.
    pub(crate) async fn net(&self) -> Result<NodeNet> {
        (self.inner.net)().await.map_err(ContainersError::NetUnavailable)
    }

    /// The process that resolves names.
    pub(crate) async fn resolver(&self) -> Result<&Supervisor> {
        let open = || Supervisor::open(self.inner.dns.clone());
        self.inner.resolver.get_or_try_init(open).await.map_err(ContainersError::Dns)
    }

    /// The networks of this node, oldest first.
    pub fn networks(&self) -> Vec<Network> {
        self.inner.networks.list()
    }

    /// The network of this node with this name, id or beginning of an id.
    pub fn network(&self, reference: &str) -> Result<Network> {
        self.inner.networks.find(reference)
    }

    pub async fn create_network(&self, options: NetworkOptions) -> Result<Network> {
        if options.name.trim().is_empty() {
            return Err(ContainersError::Invalid("a network needs a name".to_owned()));
        }
        let routes = self.net().await?.host_routes().await?;
        let _guard = self.inner.network_lock.lock().await;
        self.inner.networks.create(options, &routes).await
    }

    /// The network for containers that ask for none. It is made when it is needed first.
    pub async fn default_network(&self) -> Result<Network> {
        match self.network(BRIDGE) {
            Err(ContainersError::NetworkNotFound(_)) => {
                let options =
                    NetworkOptions { name: BRIDGE.to_owned(), ..NetworkOptions::default() };
                match self.create_network(options).await {
                    // Somebody else was faster.
                    Err(ContainersError::NetworkExists(_)) => self.network(BRIDGE),
                    result => result,
                }
            }
            result => result,
        }
    }

    /// Removes a network that no container is in.
    pub async fn remove_network(&self, reference: &str) -> Result<Network> {
        let _guard = self.inner.network_lock.lock().await;
        let network = self.network(reference)?;
        if network.is_default() {
            return Err(ContainersError::Predefined(network.name));
        }
        let members = self.members(&network.id);
        if !members.is_empty() {
            let containers: Vec<String> =
                members.into_iter().map(|(container, _)| container.name).collect();
            let (network, containers) = (network.name, containers.join(", "));
            return Err(ContainersError::NetworkInUse { network, containers });
        }
        self.inner.networks.remove(&network.id).await?;
        self.inner.addresses.lock().remove(&network.id);
        let id = network.net_id();
        self.net().await?.remove(&id).await?;
        if let Some(resolver) = self.inner.resolver.get() {
            resolver.remove_zone(&id).await.map_err(ContainersError::Dns)?;
        }
        Ok(network)
    }

    /// The containers that are in a network now, each with its endpoint there.
    pub fn members(&self, network: &str) -> Vec<(ContainerState, Endpoint)> {
        let member = |container: ContainerState| {
            let endpoints = Settings::from_container(&container).endpoints;
            let is_attached = |endpoint: &Endpoint| {
                endpoint.matches_network(network) && endpoint.address.is_some()
            };
            endpoints.into_iter().find(is_attached).map(|endpoint| (container, endpoint))
        };
        self.list_standalone().into_iter().filter_map(member).collect()
    }

    /// The id by which the data plane knows a container's network namespace.
    pub(crate) fn sandbox(id: &str) -> String {
        format!("{NODE_PREFIX}{id}")
    }

    /// Waits until what is done in the background has ended, after it was cancelled.
    pub async fn finish(&self) {
        self.inner.tracker.close();
        self.inner.tracker.wait().await;
    }

    /// The used networks of this node by their ids.
    pub(crate) fn local_networks(&self, settings: &Settings) -> BTreeMap<String, Network> {
        let local = settings.endpoints.iter().filter(|endpoint| endpoint.cluster.is_none());
        let ids = local.map(|endpoint| endpoint.network.clone());
        ids.filter_map(|id| self.network(&id).ok().map(|network| (id, network))).collect()
    }
}
