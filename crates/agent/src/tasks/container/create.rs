//! Creates a task's container, in a user namespace of its own or with the host's users.

use std::net::IpAddr;

use swarm_api::Userns;
use swarm_engine::EngineError;
use swarm_engine::image::ImageError;
use swarm_engine::spec::NetworkMode;

use super::{ContainerController, device_volumes, fatal, spec};
use crate::tasks::controller::StepError;

/// Why a container could not be created.
pub(super) enum CreateError {
    /// This node cannot give it a user namespace.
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
                Self::Fatal(format!("user namespace private: {reason}"))
            }
            CreateError::Other(error) => error,
        }
    }
}

impl ContainerController {
    /// Creates the container. If the task leaves the choice to the node, the host's users are used where a user namespace fails.
    pub(super) async fn create_container(&self, image: &str) -> Result<(), StepError> {
        let userns = self.task.userns();
        let private = matches!(userns, Userns::Private | Userns::Auto);
        match self.create(image, private).await {
            Err(CreateError::UserNamespace(reason)) if userns == Userns::Auto => {
                tracing::info!(
                    task = %self.task.id, reason,
                    "could not make a user namespace: the container gets the host's users"
                );
                self.node.networks.release(&self.task.id).await.map_err(fatal)?;
                Ok(self.create(image, false).await?)
            }
            result => Ok(result?),
        }
    }

    /// Creates the container, in a user namespace of its own if `private`.
    async fn create(&self, image: &str, private: bool) -> Result<(), CreateError> {
        let (network, users) = self.network(private).await?;
        let set = self.node.assignments.borrow().clone().unwrap_or_default();
        let context = self.node.node_info.context(&self.task, &self.node.node_id);
        let host_names = self.node.networks.host_names();
        host_names.refresh().await;
        let mut spec =
            spec::container(&self.task, &set, &context, &host_names.current()).map_err(fatal)?;
        image.clone_into(&mut spec.image);
        self.node.docker_sockets.mount(&self.task, &mut spec).map_err(fatal)?;
        device_volumes::protect(&self.node.engine, &self.task, &mut spec).await.map_err(fatal)?;
        let node = &self.node.node_info.data_path_addr;
        spec.hosts = spec::hosts(self.container_spec()?, node).map_err(fatal)?;
        spec.address = self.hostname_address(&network).await;
        (spec.network, spec.users) = (network, users);
        // In a task of its own, because it must not be interrupted half-way.
        let creating = self.creating.clone().lock_owned().await;
        let engine = self.node.engine.clone();
        let created = tokio::spawn(async move {
            let created = engine.create(spec).await;
            drop(creating);
            created
        });
        match created.await.map_err(fatal)? {
            Ok(_) => Ok(()),
            // An earlier daemon has made it.
            Err(EngineError::AlreadyExists { .. }) if self.find().is_some() => Ok(()),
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

    /// The address of the container's hostname in its hosts file: many programs look it up when they start.
    async fn hostname_address(&self, network: &NetworkMode) -> Option<IpAddr> {
        let first = self.networks().first().and_then(|n| n.address.parse().ok());
        match network {
            _ if first.is_some() => first,
            NetworkMode::Namespace(_) => self.node.networks.local_address(&self.task.id).await,
            NetworkMode::Host => self.node.node_info.data_path_addr.parse().ok(),
            NetworkMode::None => None,
        }
    }

    /// The container's network, and the first id of its user namespace if it has one.
    async fn network(&self, private: bool) -> Result<(NetworkMode, Option<u32>), CreateError> {
        match self.first_target() {
            "host" if private => {
                Err(CreateError::UserNamespace("its network is the host's".into()))
            }
            "host" => Ok((NetworkMode::Host, None)),
            "none" if !private => Ok((NetworkMode::None, None)),
            _ => {
                let sandbox = self.sandbox(false, private).await?;
                // A sandbox that an earlier daemon has made without a user namespace cannot get one.
                if sandbox.ids.is_none() && self.task.userns() == Userns::Private {
                    return Err(CreateError::UserNamespace(
                        "its network belongs to the host's users".into(),
                    ));
                }
                Ok((NetworkMode::Namespace(sandbox.netns), sandbox.ids))
            }
        }
    }
}
