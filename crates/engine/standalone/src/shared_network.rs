//! Containers that join the network namespace of another container: their creation, and their
//! restart when that namespace is replaced.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use futures::future::join_all;
use swarm_engine::{ContainerSpec, ContainerState, NetworkMode as EngineNetwork, Phase};
use tokio::task::JoinHandle;

use crate::auto_start::AutoStart;
use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, NetworkMembership, NetworkMode, parse_container_port};

impl Containers {
    /// Replaces the other container's name with its ID, if it exists. Rejects exposed ports, except
    /// for those of the image, which inspect reports, so that its output remains a valid request.
    pub(crate) async fn resolve_shared_network(
        &self,
        spec: &ContainerSpec,
        settings: &mut ContainerSettings,
    ) -> Result<()> {
        let NetworkMode::Container(reference) = &mut settings.network else { return Ok(()) };
        if let Ok(other) = self.inner.engine.inspect(reference) {
            *reference = other.id;
        }

        // A missing image is reported when the container is created.
        let Ok(image) = self.inner.engine.images().get(&spec.image).await else { return Ok(()) };
        let inherited = image.config.exposed_ports.keys();
        let inherited: HashSet<_> =
            inherited.filter_map(|text| parse_container_port(text)).collect();
        if !settings.exposed.iter().all(|port| inherited.contains(port)) {
            let message = "conflicting options: port exposing and the container type network mode";
            return Err(ContainersError::Invalid(message.to_owned()));
        }
        Ok(())
    }

    /// Restarts the containers that are still in the network namespace of a previous run of
    /// `owner`. That namespace has lost its interfaces, and a running process cannot be moved to
    /// another one.
    pub(crate) fn spawn_network_rejoin(&self, owner: String) -> JoinHandle<Option<()>> {
        let containers = self.clone();
        self.spawn_background(async move {
            let mut members = containers.list_standalone();
            members.retain(|container| containers.shares_network_of(container, &owner));
            join_all(members.iter().map(|member| containers.rejoin(member, &owner))).await;
        })
    }

    fn shares_network_of(&self, container: &ContainerState, owner: &str) -> bool {
        match NetworkMembership::from_container(container).network {
            NetworkMode::Container(reference) => {
                self.inner.engine.inspect(&reference).is_ok_and(|other| other.id == owner)
            }
            NetworkMode::Private | NetworkMode::Host | NetworkMode::None => false,
        }
    }

    async fn rejoin(&self, member: &ContainerState, owner: &str) {
        let id = &member.id;
        let name = &member.name;
        let entry = self.entry(id);
        let _guard = entry.op_lock.lock().await;
        if !self.must_rejoin(id, owner).await {
            return;
        }

        tracing::info!(container = %name, "restarting container to rejoin its shared network");
        if let Err(error) = self.inner.engine.stop(id, None, None).await {
            tracing::warn!(container = %name, %error, "failed to stop container");
        } else if let Err(error) = self.start_container(id, |_| {}).await {
            tracing::warn!(container = %name, %error, "failed to restart container");
            self.schedule_start(id.clone(), AutoStart::default());
        }
    }

    /// Returns whether a running container is not in the current network namespace of `owner`. A
    /// one-off container (`--rm`) is excluded, because its command must not run twice.
    async fn must_rejoin(&self, id: &str, owner: &str) -> bool {
        let Ok(container) = self.get_standalone(id) else { return false };
        let settings = ContainerSettings::from_container(&container);
        let is_eligible = container.phase == Phase::Running
            && !container.is_paused
            && !settings.auto_remove
            && !settings.was_stopped
            && !self.inner.host_shutdown.is_cancelled();
        if !is_eligible {
            return false;
        }

        let Some(pid) = container.pid else { return false };
        let Ok(EngineNetwork::Namespace(expected)) = self.shared_network(id, owner) else {
            return false;
        };
        let actual = namespace_inode(Path::new(&format!("/proc/{pid}/ns/net"))).await;
        let expected = namespace_inode(&expected).await;
        actual.is_some() && expected.is_some() && actual != expected
    }
}

async fn namespace_inode(path: &Path) -> Option<u64> {
    Some(tokio::fs::metadata(path).await.ok()?.ino())
}
