//! Creates a task's container in a private user namespace or in the host's.

use std::net::IpAddr;

use swarm_api::Userns;
use swarm_engine::EngineError;
use swarm_engine::spec::NetworkMode;
use swarm_image::ImageError;

use super::{ContainerController, device_volumes, fatal, spec};
use crate::tasks::controller::StepError;

/// Error returned when a container cannot be created.
pub(super) enum CreateError {
    /// This node cannot create a user namespace for the container.
    UserNamespace(String),
    Other(StepError),
}

impl From<StepError> for CreateError {
    fn from(error: StepError) -> Self {
        Self::Other(error)
    }
}

impl From<CreateError> for StepError {
    fn from(error: CreateError) -> Self {
        match error {
            CreateError::UserNamespace(reason) => {
                Self::Fatal(format!("failed to use a private user namespace: {reason}"))
            }
            CreateError::Other(error) => error,
        }
    }
}

impl ContainerController {
    /// Creates the container. In `auto` mode, falls back to the host user namespace if a private one cannot be used.
    pub(super) async fn create_container(&self, image: &str) -> Result<(), StepError> {
        let userns = self.task.userns();
        let private_userns = matches!(userns, Userns::Private | Userns::Auto);
        match self.create(image, private_userns).await {
            Err(CreateError::UserNamespace(reason)) if userns == Userns::Auto => {
                tracing::info!(
                    task = %self.task.id, reason,
                    "failed to create user namespace; falling back to the host user namespace"
                );
                self.node.networks.remove_sandbox(&self.task.id).await.map_err(fatal)?;
                Ok(self.create(image, false).await?)
            }
            result => Ok(result?),
        }
    }

    /// Creates the container, in a private user namespace if `private_userns` is set.
    async fn create(&self, image: &str, private_userns: bool) -> Result<(), CreateError> {
        let (network, base_uid) = self.prepare_network(private_userns).await?;
        let assignments = self.node.assignments.borrow().clone().unwrap_or_default();
        let context = self.node.node_info.template_context(&self.task, &self.node.node_id);
        let host_resolv_conf = self.node.networks.sandboxes().host_resolv_conf();
        host_resolv_conf.refresh().await;
        let mut spec =
            spec::container_spec(&self.task, &assignments, &context, &host_resolv_conf.current())
                .map_err(fatal)?;
        image.clone_into(&mut spec.image);
        self.node.docker_sockets.apply_to_spec(&self.task, &mut spec).map_err(fatal)?;
        device_volumes::check_and_label(&self.node.engine, &self.task, &mut spec)
            .await
            .map_err(fatal)?;
        let host_gateway = self.node.networks.sandboxes().network_defaults().host_gateway;
        let host_gateway = host_gateway.map(|address| address.to_string());
        let node_address = host_gateway.as_ref().unwrap_or(&self.node.node_info.data_path_addr);
        spec.hosts = spec::parse_hosts(self.container_spec()?, node_address).map_err(fatal)?;
        spec.address = self.hostname_address(&network);
        (spec.network, spec.users) = (network, base_uid);
        spec.volume_copies = crate::volumes::required_copies(&self.task.volumes);
        let missing_volumes = self.missing_volumes(&spec).await;
        // Spawn a task so that cancellation cannot interrupt the creation.
        let creating = self.create_lock.clone().lock_owned().await;
        let engine = self.node.engine.clone();
        let created = tokio::spawn(async move {
            let created = engine.create(spec).await;
            drop(creating);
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
            Err(error) => Err(StepError::from(error).into()),
        }
    }

    /// Returns the address for the container's hostname in its hosts file. Many applications resolve their hostname at startup.
    fn hostname_address(&self, network: &NetworkMode) -> Option<IpAddr> {
        let first = self.networks().first().and_then(|n| n.address.parse().ok());
        match network {
            _ if first.is_some() => first,
            NetworkMode::Namespace(_) => self.node.networks.default_bridge_address(&self.task.id),
            NetworkMode::Host => self.node.node_info.data_path_addr.parse().ok(),
            NetworkMode::None => None,
        }
    }

    /// Creates the sandbox if one is needed. Returns the container's network mode and the first host UID of its user
    /// namespace, if it has one.
    async fn prepare_network(
        &self,
        private_userns: bool,
    ) -> Result<(NetworkMode, Option<u32>), CreateError> {
        match self.first_network_target() {
            "host" if private_userns => {
                Err(CreateError::UserNamespace("the container uses the host network".into()))
            }
            "host" => Ok((NetworkMode::Host, None)),
            "none" if !private_userns => Ok((NetworkMode::None, None)),
            _ => {
                let sandbox = self.ensure_sandbox(false, private_userns).await?;
                // A user namespace cannot be added to a sandbox that a previous daemon created without one.
                if sandbox.base_uid.is_none() && self.task.userns() == Userns::Private {
                    return Err(CreateError::UserNamespace(
                        "the network namespace belongs to the host user namespace".into(),
                    ));
                }
                Ok((NetworkMode::Namespace(sandbox.netns), sandbox.base_uid))
            }
        }
    }
}
