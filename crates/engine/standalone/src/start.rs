//! Container startup: allocates addresses, creates the network namespace, sets up DNS and host
//! ports, and starts the process.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Instant;

use swarm_engine::{
    ContainerState, IdMap, NetworkMode as EngineNetwork, Phase, SecretEnv, SecretFile, Sharing,
    StartOptions,
};
use swarm_overlay_net::{HostIds, IdMappings, UsernsConfig};
use swarm_sandbox::SandboxConfig;
use tokio::sync::oneshot;

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, NetworkMode, PortRange, StartFailure};

/// Exit code for a start failure that was not caused by the command. Matches Docker.
const START_FAILURE_CODE: i32 = 128;

impl Containers {
    /// Starts a container on user request.
    pub async fn start(&self, reference: &str) -> Result<()> {
        let id = self.get_standalone(reference)?.id;
        let entry = self.entry(&id);
        let _guard = entry.op_lock.lock().await;
        self.cancel_restart(&id);
        self.start_locked(&id).await
    }

    /// Like [`Containers::start`], with secret files and variables that are held in memory for this
    /// run only.
    pub async fn start_with_secrets(
        &self,
        reference: &str,
        files: Vec<SecretFile>,
        env: SecretEnv,
    ) -> Result<()> {
        let entry = self.entry(&self.get_standalone(reference)?.id);
        entry.state.lock().secret_files = files;
        entry.state.lock().secret_env = env;
        self.start(reference).await
    }

    /// Like [`Containers::start`], but the caller must hold the container's lock.
    pub(crate) async fn start_locked(&self, id: &str) -> Result<()> {
        let start = async {
            self.check_no_second_writer(&self.get_standalone(id)?).await?;
            self.start_container(id, |settings| {
                settings.restart_count = 0;
                settings.was_stopped = false;
            })
            .await
        };
        let result = start.await;

        if result.is_ok() {
            self.entry(id).state.lock().restart_delay = None;
        } else if let Ok(container) = self.get_standalone(id)
            && container.phase != Phase::Running
            && ContainerSettings::from_container(&container).auto_remove
        {
            self.remove_exited_locked(id).await;
        }
        result
    }

    /// Applies `change` to the settings of a stopped container and starts it. The caller must hold
    /// the container's lock.
    pub(crate) async fn start_container(
        &self,
        id: &str,
        change: impl FnOnce(&mut ContainerSettings),
    ) -> Result<()> {
        let container = self.get_standalone(id)?;
        if container.phase == Phase::Running {
            let message = format!("container {} is already running", container.name);
            return Err(ContainersError::InvalidState(message));
        }

        if self.inner.host_shutdown.is_cancelled() {
            let message = format!("cannot start {}: the host is shutting down", container.name);
            return Err(ContainersError::InvalidState(message));
        }

        // The previous exit may not have been handled yet, so release its resources first.
        let mut settings = self
            .release_network_using(&container, &ContainerSettings::from_container(&container))
            .await;
        change(&mut settings);
        settings.failure = None;

        let result = self.set_up_and_start(&container, &mut settings).await;
        if let Err(error) = &result {
            let mut settings = self.release_network_using(&container, &settings).await;
            let code = error.exit_code().unwrap_or(START_FAILURE_CODE);
            settings.failure = Some(StartFailure { code, message: error.to_string() });
            self.save_settings(id, &settings).await;
        }
        result
    }

    async fn set_up_and_start(
        &self,
        container: &ContainerState,
        settings: &mut ContainerSettings,
    ) -> Result<()> {
        let id = &container.id;
        settings.started = true;
        for endpoint in &mut settings.endpoints {
            // Resolve the network now, because it may have been created after the container.
            if let Ok(network) = self.network(&endpoint.network) {
                endpoint.network = network.id;
                endpoint.cluster = None;
            }
        }

        let network = self.reserve_network(container, settings).await?;
        let users = self.create_user_namespace(id, settings.is_confined).await?;
        self.sandboxes().host_resolv_conf().refresh().await;
        let pid = self.pid_sharing(container, settings)?;

        let ports = match settings.network {
            NetworkMode::Private => self.ports_to_publish(container, settings).await,
            NetworkMode::None | NetworkMode::Host | NetworkMode::Container(_) => Vec::new(),
        };
        // Fixed ports are saved with the setup, which avoids a second write of the container's
        // record.
        settings.bound_ports = ports.iter().filter_map(|range| range.fixed()).collect();

        let links = self.link_targets(container).await?;
        let secret_env = std::mem::take(&mut self.entry(id).state.lock().secret_env);
        let mut options = StartOptions {
            hostname: None,
            address: settings.endpoints.iter().find_map(|e| e.address).map(IpAddr::V4),
            hosts: self.hosts_entries(settings, &links).await?,
            env: links.iter().flat_map(|link| link.environment(&container.name)).collect(),
            resolv_conf: self.resolv_conf(settings),
            network,
            users,
            pid,
            ipc: container.spec().ipc.clone(),
            files: std::mem::take(&mut self.entry(id).state.lock().secret_files),
            secret_env,
            metadata: Some(settings.to_value()),
        };

        if let NetworkMode::Container(other) = &settings.network {
            // A container that shares a network namespace also shares the hostname, hosts file and
            // DNS configuration.
            let other = self.inner.engine.inspect(other)?;
            options.hostname = Some(other.plan().hostname.clone());
            options.address = other.spec().address;
            options.hosts.clone_from(&other.spec().hosts);
            options.resolv_conf.clone_from(&other.spec().resolv_conf);
        }

        // The sandbox is created while the shim sets up the container. The shim waits for
        // `sandbox_ready` before it joins the network namespace.
        let engine = &self.inner.engine;
        let (ready_tx, ready_rx) = oneshot::channel();
        let connect = async {
            let result = self.create_sandbox(container, settings, ports).await;
            // The receiver is dropped if the setup has already failed.
            let _ = ready_tx.send(result.is_ok());
            result
        };
        let sandbox_ready = async { ready_rx.await.unwrap_or(false) };
        let (sandbox_result, setup_result) =
            tokio::join!(connect, engine.set_up_with(id, options, sandbox_ready));
        sandbox_result?;
        setup_result?;

        // Save again if host ports have been assigned from a range.
        self.save_settings(id, settings).await;
        engine.start(id).await?;
        self.entry(id).state.lock().started_at = Some(Instant::now());
        self.entry(id).state.lock().failed_starts = 0;
        Ok(())
    }

    /// Returns the container's PID namespace mode, with the current namespace of the container that
    /// it joins.
    fn pid_sharing(
        &self,
        container: &ContainerState,
        settings: &ContainerSettings,
    ) -> Result<Sharing> {
        let Some(other) = &settings.pid else { return Ok(container.spec().pid.clone()) };
        let failed = |reason: String| {
            let message = format!("failed to join PID namespace: {reason}");
            swarm_engine::EngineError::Shim { container: container.name.clone(), message }
        };

        let path = self.namespace_path(other, "pid").map_err(|error| failed(error.to_string()))?;
        let joined = self.inner.engine.inspect(other)?;
        joined.plan().check_joinable().map_err(|error| failed(error.to_string()))?;
        Ok(Sharing::Other(path))
    }

    /// Allocates the container's addresses and returns its network namespace, which
    /// [`Containers::create_sandbox`] creates later.
    async fn reserve_network(
        &self,
        container: &ContainerState,
        settings: &mut ContainerSettings,
    ) -> Result<EngineNetwork> {
        match &settings.network {
            NetworkMode::Private => {
                self.assign_addresses(&container.id, settings).await?;
                self.attach_cluster_networks(container, settings).await?;
            }
            // A private namespace provides at least a loopback interface.
            NetworkMode::None => {}
            NetworkMode::Host => return Ok(EngineNetwork::Host),
            NetworkMode::Container(other) => return self.shared_network(&container.id, other),
        }

        let netns_path =
            self.sandboxes().net().await?.sandbox_path(&Self::sandbox_id(&container.id));
        Ok(EngineNetwork::Namespace(netns_path))
    }

    /// Creates the empty sandbox of a confined container ahead of its setup, which needs the ID
    /// mappings.
    async fn create_user_namespace(&self, id: &str, is_confined: bool) -> Result<Option<IdMap>> {
        if !is_confined {
            return Ok(None);
        }

        let userns = Some(UsernsConfig { host_ids: HostIds::None, group: None });
        let config = SandboxConfig { userns, ..SandboxConfig::default() };
        let sandbox = self.sandboxes().ensure(&Self::sandbox_id(id), config).await?;
        let missing = || ContainersError::InvalidState("the sandbox has no user namespace".into());
        let IdMappings { uids, gids } = sandbox.id_mappings.ok_or_else(missing)?;
        Ok(Some(IdMap { uids, gids }))
    }

    /// Creates the sandbox of a container with a private network namespace. Runs concurrently with
    /// the container setup.
    async fn create_sandbox(
        &self,
        container: &ContainerState,
        settings: &mut ContainerSettings,
        ports: Vec<PortRange>,
    ) -> Result<()> {
        let sandbox_id = Self::sandbox_id(&container.id);
        match settings.network {
            NetworkMode::Private => {}
            NetworkMode::None => {
                self.sandboxes().ensure(&sandbox_id, SandboxConfig::default()).await?;
                return Ok(());
            }
            NetworkMode::Host | NetworkMode::Container(_) => return Ok(()),
        }

        let config = self.sandbox_config(settings, ports);
        settings.bound_ports = self.sandboxes().ensure(&sandbox_id, config).await?.host_ports;
        self.update_dns_records(settings).await?;
        self.serve_dns(&container.id, settings).await
    }

    /// Returns the network of the referenced container, for `--network container:NAME`.
    pub(crate) fn shared_network(&self, id: &str, reference: &str) -> Result<EngineNetwork> {
        let other = self.inner.engine.inspect(reference)?;
        if other.id == id {
            return Err(ContainersError::Invalid("cannot join own network namespace".to_owned()));
        }
        if other.phase != Phase::Running {
            let message = format!("cannot join network of a non running container: {}", other.name);
            return Err(ContainersError::InvalidState(message));
        }

        match &other.plan().network {
            EngineNetwork::None => {
                Ok(EngineNetwork::Namespace(self.namespace_path(reference, "net")?))
            }
            network => Ok(network.clone()),
        }
    }

    /// Returns the path of a running container's namespace of the specified `kind`.
    fn namespace_path(&self, reference: &str, kind: &str) -> Result<PathBuf> {
        let other = self.inner.engine.inspect(reference)?;
        match other.pid.filter(|_| other.phase == Phase::Running) {
            Some(pid) => Ok(format!("/proc/{pid}/ns/{kind}").into()),
            None => {
                let message = format!("container {} is not running", other.id);
                Err(ContainersError::InvalidState(message))
            }
        }
    }
}
