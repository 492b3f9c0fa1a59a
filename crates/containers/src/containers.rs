//! The containers of this node's users, and what they share.

use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_dns::host_names::HostNames;
use swarm_dns::supervisor::{NamesPlace, Supervisor};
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
use crate::given_names;
use crate::network::{BRIDGE, Network, Networks, Wanted};
use crate::restart::RestartPolicy;
use crate::settings::{Endpoint, NetworkMode, Settings};

/// Containers that may have got the same name, counted, before another one is refused.
const ATTEMPTS: u32 = 1000;

/// Opens the node's data plane, or gives the one that is open. The error is for people.
pub type NetOpener = Box<dyn Fn() -> BoxFuture<'static, Result<NodeNet, String>> + Send + Sync>;

/// What they need of the node.
pub struct ContainersConfig {
    pub engine: Engine,
    pub net: NetOpener,
    /// The process that resolves names for these containers.
    pub names: NamesPlace,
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
    names: NamesPlace,
    pub host_names: HostNames,
    pub cluster: Box<dyn ClusterNetworks>,
    pub networks: Networks,
    /// Started when the first container has a network.
    resolver: OnceCell<Supervisor>,
    runs: Mutex<HashMap<String, Arc<Run>>>,
    /// Who has which address: by network, then by address, the id of the container.
    pub addresses: Mutex<HashMap<String, BTreeMap<Ipv4Addr, String>>>,
    /// Held while the resolver is told of names.
    pub publishing: tokio::sync::Mutex<()>,
    /// Held while a network is made or removed.
    making: tokio::sync::Mutex<()>,
    pub cancel: CancellationToken,
    pub tracker: TaskTracker,
}

/// What is known of a container only as long as the daemon runs.
#[derive(Default)]
pub(crate) struct Run {
    /// Held while the container is started, ended or changed.
    pub changing: tokio::sync::Mutex<()>,
    pub state: Mutex<RunState>,
}

#[derive(Default)]
pub(crate) struct RunState {
    /// When the container was started.
    pub began: Option<Instant>,
    /// The pause before its last restart.
    pub pause: Option<Duration>,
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
        let folder = config.networks;
        let networks = tokio::task::spawn_blocking(move || Networks::open(folder)).await;
        let networks = networks.map_err(std::io::Error::other).and_then(|opened| opened);
        let inner = Inner {
            engine: config.engine,
            net: config.net,
            names: config.names,
            cluster: config.cluster,
            host_names: HostNames::open(config.resolv_conf).await,
            networks: networks.map_err(ContainersError::State)?,
            resolver: OnceCell::new(),
            runs: Mutex::default(),
            addresses: Mutex::default(),
            publishing: tokio::sync::Mutex::default(),
            making: tokio::sync::Mutex::default(),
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
        let settings = Settings { is_step: true, ..settings };
        self.create_with(spec, settings, Some(rootfs)).await
    }

    async fn create_with(
        &self,
        spec: ContainerSpec,
        mut settings: Settings,
        rootfs: Option<Rootfs>,
    ) -> Result<Container> {
        if settings.network == NetworkMode::Own && settings.endpoints.is_empty() {
            let network = self.default_network().await?.id;
            settings.endpoints.push(Endpoint { network, ..Endpoint::default() });
        }
        self.check_addresses(&settings)?;
        let spec = ContainerSpec { owner: Owner::User, ..spec };
        let made = match rootfs {
            Some(rootfs) => self.inner.engine.create_on(spec, rootfs).await?,
            None => self.make(spec).await?,
        };
        if let Err(error) = self.inner.engine.keep(&made.id, settings.to_value()).await {
            // Without its settings it would be another container.
            self.discard(&made.id).await;
            return Err(error.into());
        }
        Ok(made)
    }

    async fn make(&self, spec: ContainerSpec) -> Result<Container> {
        if !spec.name.is_empty() {
            return Ok(self.inner.engine.create(spec).await?);
        }
        let (random, mut attempt) = (rand::random(), 1);
        loop {
            let name = given_names::name(random, attempt);
            // Whoever has the name just now may have it again in a moment.
            let is_taken = self.inner.engine.inspect(&name).is_ok();
            if !is_taken || attempt == ATTEMPTS {
                match self.inner.engine.create(ContainerSpec { name, ..spec.clone() }).await {
                    Err(EngineError::AlreadyExists { .. }) if attempt < ATTEMPTS => {}
                    made => return Ok(made?),
                }
            }
            attempt += 1;
        }
    }

    /// The container of a user with this name or id.
    pub(crate) fn own(&self, reference: &str) -> Result<ContainerState> {
        let found = self.inner.engine.inspect(reference)?;
        match found.owner() {
            Owner::User => Ok(found),
            Owner::Task => Err(ContainersError::OfTask(found.name)),
        }
    }

    /// All containers of users.
    pub(crate) fn all(&self) -> Vec<ContainerState> {
        let mut all = self.inner.engine.list();
        all.retain(|container| container.owner() == Owner::User);
        all
    }

    pub(crate) fn run(&self, id: &str) -> Arc<Run> {
        self.inner.runs.lock().entry(id.to_owned()).or_default().clone()
    }

    pub(crate) fn forget_run(&self, id: &str) {
        self.inner.runs.lock().remove(id);
    }

    /// Whether a container that has ended is about to be started again.
    pub fn is_restarting(&self, container: &ContainerState) -> bool {
        let Phase::Exited(status) = &container.phase else { return false };
        if container.owner() == Owner::Task {
            return false;
        }
        let settings = Settings::of(container);
        let is_settled = self.run(&container.id).state.lock().restart.as_ref().is_none_or(|it| {
            // Somebody has stopped it meanwhile.
            !it.is_cancelled()
        });
        is_settled
            && !settings.was_stopped
            && !self.inner.cancel.is_cancelled()
            && settings.restart.restarts(status.code, settings.restarts)
    }

    /// Changes what the container may use, and what happens after its end.
    pub async fn update(
        &self,
        reference: &str,
        resources: Option<Resources>,
        restart: Option<RestartPolicy>,
    ) -> Result<()> {
        let container = self.own(reference)?;
        let run = self.run(&container.id);
        let _changing = run.changing.lock().await;
        if let Some(resources) = resources {
            self.inner.engine.limit(&container.id, resources).await?;
        }
        if let Some(restart) = restart {
            let change = |settings: &mut Settings| settings.restart = restart;
            self.change_settings(&container.id, change).await?;
        }
        Ok(())
    }

    /// Gives the container another name, which others find it by from now on.
    pub async fn rename(&self, reference: &str, name: &str) -> Result<()> {
        let container = self.own(reference)?;
        self.inner.engine.rename(&container.id, name).await?;
        self.inner.cluster.rename(&container.id, name);
        self.publish_names(&Settings::of(&container)).await
    }

    /// Changes the settings of a container, and gives them.
    pub(crate) async fn change_settings(
        &self,
        id: &str,
        change: impl FnOnce(&mut Settings),
    ) -> Result<Settings> {
        let container = self.own(id)?;
        let before = Settings::of(&container);
        let mut settings = before.clone();
        change(&mut settings);
        if settings != before {
            self.inner.engine.keep(&container.id, settings.to_value()).await?;
        }
        Ok(settings)
    }

    /// The node's data plane.
    pub(crate) async fn net(&self) -> Result<NodeNet> {
        (self.inner.net)().await.map_err(ContainersError::NoNet)
    }

    /// The process that resolves names.
    pub(crate) async fn resolver(&self) -> Result<&Supervisor> {
        let open = || Supervisor::open(self.inner.names.clone());
        self.inner.resolver.get_or_try_init(open).await.map_err(ContainersError::Names)
    }

    /// The networks of this node, oldest first.
    pub fn networks(&self) -> Vec<Network> {
        self.inner.networks.list()
    }

    /// The network of this node with this name, id or beginning of an id.
    pub fn network(&self, reference: &str) -> Result<Network> {
        self.inner.networks.find(reference)
    }

    pub async fn create_network(&self, wanted: Wanted) -> Result<Network> {
        if wanted.name.trim().is_empty() {
            return Err(ContainersError::Invalid("a network needs a name".to_owned()));
        }
        let routes = self.net().await?.host_routes().await?;
        let _making = self.inner.making.lock().await;
        self.inner.networks.create(wanted, &routes).await
    }

    /// The network for containers that ask for none. It is made when it is needed first.
    pub async fn default_network(&self) -> Result<Network> {
        match self.network(BRIDGE) {
            Err(ContainersError::NetworkNotFound(_)) => {
                let wanted = Wanted { name: BRIDGE.to_owned(), ..Wanted::default() };
                match self.create_network(wanted).await {
                    // Somebody else was faster.
                    Err(ContainersError::NetworkExists(_)) => self.network(BRIDGE),
                    made => made,
                }
            }
            found => found,
        }
    }

    /// Removes a network that no container is in.
    pub async fn remove_network(&self, reference: &str) -> Result<Network> {
        let _making = self.inner.making.lock().await;
        let network = self.network(reference)?;
        if network.is_default() {
            return Err(ContainersError::Predefined(network.name));
        }
        let users = self.members(&network.id);
        if !users.is_empty() {
            let containers: Vec<String> = users.into_iter().map(|(user, _)| user.name).collect();
            let (network, containers) = (network.name, containers.join(", "));
            return Err(ContainersError::NetworkInUse { network, containers });
        }
        self.inner.networks.remove(&network.id).await?;
        self.inner.addresses.lock().remove(&network.id);
        let id = network.net_id();
        self.net().await?.remove(&id).await?;
        if let Some(resolver) = self.inner.resolver.get() {
            resolver.remove_zone(&id).await.map_err(ContainersError::Names)?;
        }
        Ok(network)
    }

    /// The containers that are in a network now, each with its endpoint there.
    pub fn members(&self, network: &str) -> Vec<(ContainerState, Endpoint)> {
        let member = |container: ContainerState| {
            let endpoints = Settings::of(&container).endpoints;
            let here = |endpoint: &Endpoint| endpoint.is_in(network) && endpoint.address.is_some();
            endpoints.into_iter().find(here).map(|endpoint| (container, endpoint))
        };
        self.all().into_iter().filter_map(member).collect()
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
    pub(crate) fn networks_of(&self, settings: &Settings) -> BTreeMap<String, Network> {
        let own = settings.endpoints.iter().filter(|endpoint| endpoint.cluster.is_none());
        let ids = own.map(|endpoint| endpoint.network.clone());
        ids.filter_map(|id| self.network(&id).ok().map(|network| (id, network))).collect()
    }
}
