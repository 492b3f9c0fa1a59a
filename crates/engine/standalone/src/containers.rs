//! Shared state and core operations for standalone containers.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use swarm_engine::{
    Container, ContainerAction, ContainerSpec, ContainerState, Engine, EngineError, Owner, Phase,
    Resources, Rootfs, SecretEnv, SecretFile,
};
use swarm_overlay_net::NODE_LOCAL_PREFIX;
use swarm_sandbox::network::{Network, NetworkOptions};
use swarm_sandbox::{SandboxError, Sandboxes};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::ClusterNetworks;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, Endpoint, NetworkMembership, NetworkMode};
use crate::restart::RestartPolicy;

/// Maximum number of attempts to generate an unused container name.
const MAX_NAME_ATTEMPTS: u32 = 1000;

/// Dependencies and configuration for [`Containers`].
pub struct ContainersConfig {
    pub engine: Engine,
    pub sandboxes: Sandboxes,
    pub cluster: Box<dyn ClusterNetworks>,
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
    sandboxes: Sandboxes,
    pub cluster: Box<dyn ClusterNetworks>,
    entries: Mutex<HashMap<String, Arc<ContainerEntry>>>,
    /// Serializes DNS record updates.
    pub dns_lock: tokio::sync::Mutex<()>,
    /// Canceled when the host starts to shut down. No container starts afterwards.
    pub host_shutdown: CancellationToken,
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
    /// Number of consecutive automatic starts that failed.
    pub failed_starts: u32,
    /// Secret files for the next start.
    pub secret_files: Vec<SecretFile>,
    /// Secret environment variables for the next start.
    pub secret_env: SecretEnv,
}

impl Containers {
    /// Creates the manager. Call [`Containers::resume`] to supervise the existing containers.
    pub fn new(config: ContainersConfig) -> Self {
        let inner = Inner {
            engine: config.engine,
            sandboxes: config.sandboxes,
            cluster: config.cluster,
            entries: Mutex::default(),
            dns_lock: tokio::sync::Mutex::default(),
            host_shutdown: CancellationToken::new(),
            cancel: config.cancel,
            background_tasks: TaskTracker::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Creates a container from a local image. Generates a name if none is specified.
    pub async fn create(
        &self,
        spec: ContainerSpec,
        settings: ContainerSettings,
    ) -> Result<Container> {
        self.create_with(spec, settings, None).await
    }

    /// Creates a container for a build step, on layers that do not have to form an image. The
    /// container is named after its ID, and is cleaned up if the daemon exits before the caller
    /// removes it.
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

        self.validate_endpoints(&settings)?;
        self.resolve_links(&mut settings)?;
        self.resolve_shared_network(&spec, &mut settings).await?;

        // Most containers are started right after their creation, which mostly waits for the disk.
        if matches!(settings.network, NetworkMode::Private | NetworkMode::None)
            && !settings.is_confined
        {
            self.sandboxes().prepare();
        }

        let spec = ContainerSpec { owner: Owner::User, metadata: settings.to_value(), ..spec };
        match rootfs {
            Some(rootfs) => Ok(self.inner.engine.create_with_rootfs(spec, rootfs).await?),
            None => self.create_named(spec).await,
        }
    }

    async fn create_named(&self, spec: ContainerSpec) -> Result<Container> {
        if !spec.name.is_empty() {
            return Ok(self.inner.engine.create(spec).await?);
        }

        let seed = rand::random();
        let mut attempt = 1;
        loop {
            let name = swarm_api::name::generate(seed, attempt);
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
            Owner::Task | Owner::Plugin => Err(ContainersError::ManagedByTask(container.name)),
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

    /// Returns whether the container is between an exit and the start of its command by the restart
    /// policy.
    pub fn is_restarting(&self, container: &ContainerState) -> bool {
        if container.phase == Phase::Running || container.owner() == Owner::Task {
            return false;
        }

        let settings = ContainerSettings::from_container(container);
        let Phase::Exited(status) = &container.phase else {
            // The container has been set up again. A manual start resets the count.
            return settings.started && settings.restart_count > 0;
        };

        // Without a token, the exit has not been handled yet. A canceled token means that the
        // container was stopped after it exited.
        let token = self.entry(&container.id).state.lock().restart_token.clone();
        let is_restart_pending = token.is_none_or(|token| !token.is_cancelled());
        is_restart_pending
            && !settings.was_stopped
            && !self.inner.cancel.is_cancelled()
            && !self.inner.host_shutdown.is_cancelled()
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
        } else {
            self.inner.engine.publish_event(&container.id, ContainerAction::Update)?;
        }

        if let Some(restart) = restart {
            self.update_settings(&container.id, |settings| settings.restart = restart).await?;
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

    /// Returns the node's sandboxes, which are shared with tasks.
    pub fn sandboxes(&self) -> &Sandboxes {
        &self.inner.sandboxes
    }

    /// Returns the local networks, oldest first.
    pub fn networks(&self) -> Vec<Network> {
        self.sandboxes().networks()
    }

    /// Returns the local network with the specified name or full ID. An ID prefix does not match,
    /// because it could be the name of a cluster network, such as `db`.
    pub fn network(&self, reference: &str) -> Result<Network> {
        let network = self.sandboxes().network(reference)?;
        if network.id != reference && network.name != reference {
            return Err(SandboxError::NetworkNotFound(reference.to_owned()).into());
        }
        Ok(network)
    }

    /// Creates a local network.
    pub async fn create_network(&self, options: NetworkOptions) -> Result<Network> {
        Ok(self.sandboxes().create_network(options).await?)
    }

    /// Returns the default network.
    pub async fn default_network(&self) -> Result<Network> {
        Ok(self.sandboxes().default_network().await?)
    }

    /// Removes a local network. If it has active endpoints, the error lists the container names.
    pub async fn remove_network(&self, reference: &str) -> Result<Network> {
        let network = self.sandboxes().network(reference)?;
        let mut result = self.sandboxes().remove_network(&network.id).await;
        if let Err(SandboxError::NetworkInUse { containers, .. }) = &mut result {
            let members = self.allocated_endpoints(&network).into_iter();
            *containers = members.map(|(member, _)| member.name).collect::<Vec<_>>().join(", ");
        }
        Ok(result?)
    }

    /// Returns the containers that are currently attached to a network, with their endpoints.
    pub fn attached_containers(&self, network: &str) -> Vec<(ContainerState, Endpoint)> {
        let mut attached = Vec::new();
        for container in self.list_standalone() {
            let mut endpoints = NetworkMembership::from_container(&container).endpoints.into_iter();
            if let Some(endpoint) = endpoints
                .find(|endpoint| endpoint.matches_network(network) && endpoint.address.is_some())
            {
                attached.push((container, endpoint));
            }
        }
        attached
    }

    /// Returns the data plane's sandbox ID for a container's network namespace.
    pub fn sandbox_id(id: &str) -> String {
        format!("{NODE_LOCAL_PREFIX}{id}")
    }

    /// Runs `task` until it completes or [`ContainersConfig::cancel`] is canceled.
    pub(crate) fn spawn_background(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<Option<()>> {
        self.inner.background_tasks.spawn(self.inner.cancel.clone().run_until_cancelled_owned(task))
    }

    /// Waits for background tasks to exit after cancellation.
    pub async fn wait_for_tasks(&self) {
        self.inner.background_tasks.close();
        self.inner.background_tasks.wait().await;
    }

    /// Returns the local networks referenced by `settings`, keyed by ID.
    pub(crate) fn local_networks(&self, settings: &ContainerSettings) -> BTreeMap<String, Network> {
        let mut networks = BTreeMap::new();
        for endpoint in &settings.endpoints {
            if let Some(network) = self.endpoint_network(endpoint) {
                networks.insert(endpoint.network.clone(), network);
            }
        }
        networks
    }
}
