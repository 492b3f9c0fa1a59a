//! Creates a task's container in a private user namespace or in the host's.

use std::net::IpAddr;

use swarm_api::Userns;
use swarm_engine::EngineError;
use swarm_engine::spec::{ContainerSpec, IdMap, NetworkMode};
use swarm_image::ImageError;
use swarm_overlay_net::{IdMappings, UsernsConfig};
use tokio::sync::OwnedMutexGuard;

use super::images::FetchedImages;
use super::userns::{self, MountFacts, Selection};
use super::{ContainerController, SandboxSetup, access, device_volumes, fatal, resources, spec};
use crate::tasks::controller::StepError;

/// Configuration of a container's private user namespace, or [`HOST_USERNS`].
type UsernsChoice = Option<UsernsConfig>;
const HOST_USERNS: UsernsChoice = None;

/// Error returned when a container cannot be created.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CreateError {
    /// This node cannot create a user namespace for the container. In `auto` mode, the reason is
    /// recorded in the container's status instead.
    #[error("failed to use a private user namespace: {0}")]
    UserNamespace(String),
    #[error(transparent)]
    Step(#[from] StepError),
}

impl From<CreateError> for StepError {
    fn from(error: CreateError) -> Self {
        match error {
            CreateError::UserNamespace(_) => Self::Fatal(error.to_string()),
            CreateError::Step(error) => error,
        }
    }
}

/// Omits the container name, which is implied by the task and would hide the reason in truncated
/// table output.
impl From<EngineError> for StepError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::VolumeFenced(_) | EngineError::WrongCopy(_) => {
                Self::Temporary(error.short_message())
            }
            _ => Self::Fatal(error.short_message()),
        }
    }
}

impl ContainerController {
    /// Creates the container, within the node's limit of concurrent creations.
    pub(super) async fn create_container(&self, images: &FetchedImages) -> Result<(), StepError> {
        self.node.create_limit.run(|| self.create_with_fallback(images)).await
    }

    /// Creates the container. In `auto` mode, falls back to the host user namespace if a private
    /// one cannot be used.
    async fn create_with_fallback(&self, images: &FetchedImages) -> Result<(), StepError> {
        // A previous daemon created the container, so only its network is restored. The sandbox
        // keeps the user namespace that it has, and no new one is requested.
        if self.find_container().is_some() {
            self.prepare_network(HOST_USERNS).await?;
            return Ok(());
        }

        self.create_from_spec(self.build_spec(images).await?).await
    }

    /// Selects the user namespace, and creates the container in it.
    pub(super) async fn create_from_spec(&self, spec: ContainerSpec) -> Result<(), StepError> {
        // Either the private namespace works, or this yields the reason for using the host's.
        let userns_fallback = match self.select_userns(&spec).await? {
            Selection::Host(reason) => reason,
            Selection::Private(config) => match self.create(spec.clone(), Some(config)).await {
                Err(CreateError::UserNamespace(reason)) if self.task.userns() == Userns::Auto => {
                    // The sandbox may belong to the unusable namespace, so it cannot be reused.
                    self.node.networks.remove_sandbox(self.task.id()).await.map_err(fatal)?;
                    Some(reason)
                }
                result => return Ok(result?),
            },
        };

        if let Some(reason) = &userns_fallback {
            tracing::info!(task = %self.task.id, reason, "falling back to the host user namespace");
        }
        let userns_fallback = userns_fallback.unwrap_or_default();
        Ok(self.create(ContainerSpec { userns_fallback, ..spec }, HOST_USERNS).await?)
    }

    /// Selects the user namespace. Fails if the task requires a private one and its spec rules that
    /// out.
    pub(super) async fn select_userns(
        &self,
        spec: &ContainerSpec,
    ) -> Result<Selection, CreateError> {
        let mut user = spec.user.clone();
        if user.is_none() {
            // A missing image is reported when the container is created.
            let image = self.node.engine.images().get(&spec.image).await;
            user = image.ok().map(|image| image.config.user);
        }

        let mounts = spec.mounts.clone();
        let sockets = self.node.docker_sockets.clone();
        let inspect = tokio::task::spawn_blocking(move || MountFacts::inspect(&mounts, &sockets));
        let facts = inspect.await.map_err(fatal)?;

        userns::select(&self.task, &user.unwrap_or_default(), &facts)
    }

    /// Builds the parts of the container's spec that do not depend on its sandbox.
    pub(super) async fn build_spec(
        &self,
        images: &FetchedImages,
    ) -> Result<ContainerSpec, StepError> {
        let assignments = self.node.assignments.borrow().clone();
        let assignments = assignments.unwrap_or_else(|| self.node.cached_configs.clone());
        let context = self.node.node_info.template_context(&self.task, &self.node.node_id);
        let host_resolv_conf = self.node.networks.sandboxes().host_resolv_conf();
        host_resolv_conf.refresh().await;

        let mut spec =
            spec::container_spec(&self.task, &assignments, &context, &host_resolv_conf.current())
                .map_err(fatal)?;
        images.apply_to(&mut spec);

        self.node.docker_sockets.apply_to_spec(&self.task, &mut spec).map_err(fatal)?;
        device_volumes::check_and_label(&self.node.engine, &self.task, &mut spec)
            .await
            .map_err(fatal)?;

        let host_gateway = self.host_gateway().await.map(|address| address.to_string());
        let node_address = host_gateway.as_ref().unwrap_or(&self.node.node_info.data_path_addr);
        spec.hosts = spec::parse_hosts(self.container_spec()?, node_address).map_err(fatal)?;

        for setting in resources::discard_unsupported(&mut spec.resources) {
            tracing::warn!(task = %self.task.id, setting, "the kernel does not support a setting");
        }

        self.mount_replica_volumes(&mut spec).await?;
        spec.memory_group = resources::memory_group(&self.task);
        spec.volume_copies = crate::volumes::required_copies(&self.task.volumes);
        Ok(spec)
    }

    /// Returns the address that `host-gateway` resolves to, or `None` for the node's own address.
    async fn host_gateway(&self) -> Option<IpAddr> {
        let sandboxes = self.node.networks.sandboxes();
        let configured = sandboxes.network_defaults().host_gateway;
        // The host has 172.17.0.1 only while it has a network, which such a task does not ensure.
        let is_on_host = self.task.spec.as_deref().is_some_and(spec::uses_host_network);
        let has_entries = self.container_spec().is_ok_and(|spec| !spec.hosts.is_empty());
        if configured.is_some() || is_on_host || !has_entries {
            return configured;
        }

        // The node's own address also leads to the host, so an error need not fail the task.
        let alias = sandboxes.net().await.ok()?.host_alias().await.ok()?;
        alias.map(IpAddr::V4)
    }

    /// Creates the sandbox and the container, in a private user namespace if `userns` is set.
    async fn create(
        &self,
        mut spec: ContainerSpec,
        userns: UsernsChoice,
    ) -> Result<(), CreateError> {
        let (network, id_map) = self.prepare_network(userns).await?;
        spec.network = network;
        spec.users = id_map;
        spec.address = self.hostname_address(&spec.network);
        self.join_services(&mut spec).await?;
        access::use_shared_shm(&mut spec);
        let missing_volumes = self.missing_volumes(&spec).await;
        let gpu_guard = self.add_cdi_devices(&mut spec).await?;

        // If the task is stopped, this future is dropped, but the creation must not be left half
        // done. It therefore runs in a Tokio task, and holds the lock that `shutdown` waits for.
        let create_guard = self.create_lock.clone().lock_owned().await;
        let engine = self.node.engine.clone();
        let created = tokio::spawn(async move {
            let created = engine.create(spec).await;
            drop(create_guard);
            drop(gpu_guard);
            created
        });
        let created = created.await.map_err(fatal)?;
        self.record_created_volumes(missing_volumes).await;

        match created {
            Ok(_) => Ok(()),
            // The container was created by a previous daemon.
            Err(EngineError::AlreadyExists { .. }) if self.find_container().is_some() => Ok(()),
            Err(EngineError::UserNamespace { message, .. }) => {
                Err(CreateError::UserNamespace(message))
            }
            Err(
                EngineError::InsufficientSpace(shortage)
                | EngineError::Image(ImageError::InsufficientSpace(shortage)),
            ) => Err(self.disk_space_error(&shortage).into()),
            Err(error @ EngineError::NotExecutable { .. }) => {
                Err(StepError::NotExecutable(error.short_message()).into())
            }
            Err(error) => Err(StepError::from(error).into()),
        }
    }

    /// Adds the task's GPUs and CDI devices to `spec`. The guard must be held until the container
    /// exists, so that the next task sees which GPUs are in use.
    async fn add_cdi_devices(
        &self,
        spec: &mut ContainerSpec,
    ) -> Result<Option<OwnedMutexGuard<()>>, StepError> {
        let requested = self.container_spec()?.host_access.as_ref();
        let Some(requested) = requested.filter(|requested| requested.has_cdi_devices()) else {
            return Ok(None);
        };

        let guard = self.node.gpu_lock.clone().lock_owned().await;
        let devices = access::resolve_cdi_devices(&self.node.engine, &self.task, requested).await;
        spec.cdi = devices.map_err(fatal)?;
        Ok(Some(guard))
    }

    /// Returns the address for the container's hostname in its hosts file. Many applications
    /// resolve their hostname at startup.
    fn hostname_address(&self, network: &NetworkMode) -> Option<IpAddr> {
        if let Some(first) = self.networks().first() {
            let assigned = first.address.parse().ok();
            let address = assigned.or_else(|| {
                self.node.networks.instance_address(first.network_id(), self.task.id())
            });
            if let Some(address) = address {
                return Some(IpAddr::V4(address));
            }
        }

        match network {
            NetworkMode::Namespace(_) => self.node.networks.default_bridge_address(self.task.id()),
            NetworkMode::Host => self.node.node_info.data_path_addr.parse().ok(),
            NetworkMode::None => None,
        }
    }

    /// Creates the sandbox if one is needed. Returns the container's network mode and the ID
    /// mappings of its user namespace, if it has one.
    pub(super) async fn prepare_network(
        &self,
        userns: UsernsChoice,
    ) -> Result<(NetworkMode, Option<IdMap>), CreateError> {
        let is_private = userns.is_some();
        match self.first_network_target() {
            Some("host") if is_private => {
                Err(CreateError::UserNamespace("the container uses the host network".into()))
            }
            Some("host") => Ok((NetworkMode::Host, None)),
            Some("none") if !is_private => Ok((NetworkMode::None, None)),
            // `join_services` sets the namespace.
            _ if self.joins_network() => Ok((NetworkMode::None, None)),
            // All other tasks need a sandbox. So does network `none` with a private user namespace,
            // because the user namespace is created together with the sandbox.
            _ => {
                let sandbox = self.ensure_sandbox(SandboxSetup::Create(userns)).await?;
                // A user namespace cannot be added to a sandbox that a previous daemon created
                // without one.
                if is_private && sandbox.id_mappings.is_none() {
                    return Err(CreateError::UserNamespace(
                        "the network namespace belongs to the host user namespace".into(),
                    ));
                }

                let map = sandbox.id_mappings.map(|IdMappings { uids, gids }| IdMap { uids, gids });
                Ok((NetworkMode::Namespace(sandbox.netns), map))
            }
        }
    }
}
