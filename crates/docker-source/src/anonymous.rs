//! Finds the data in anonymous volumes, which a migration leaves behind.
//!
//! Example: the image declares `VOLUME /var/lib/postgresql/data`, and the stack mounts its named
//! volume at `/var/lib/postgresql`. The database is then in an anonymous volume. No spec shows
//! that, so the containers must be inspected on their hosts.

use std::collections::BTreeMap;

use serde::Deserialize;
use swarm_api::sanitize::escape_single_line;
use swarm_api::size::format_decimal;
use swarm_rpc::MigrationFinding;
use swarm_rpc::migration_finding::Kind;

use crate::assess::AssessedStack;
use crate::docker::{Docker, DockerError, list_path};

/// Docker sets this label on the container of each task.
const SERVICE_LABEL: &str = "com.docker.swarm.service.name";

/// An anonymous volume of a running task that contains data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnonymousVolume {
    service: String,
    /// Path in the container.
    target: String,
    /// `None` if Docker cannot measure the volume.
    size_bytes: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    mounts: Vec<ContainerMount>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ContainerMount {
    name: String,
    destination: String,
}

impl AnonymousVolume {
    /// Lists these volumes on the host of `docker`.
    pub async fn list(docker: &Docker) -> Result<Vec<Self>, DockerError> {
        let path = list_path(&["containers", "json"], &[("label", SERVICE_LABEL)]);
        let mut containers: Vec<Container> = docker.get(path).await?;
        for container in &mut containers {
            container.mounts.retain(|mount| is_generated_name(&mount.name));
        }

        // Measuring walks through all volumes of the host.
        if containers.iter().all(|container| container.mounts.is_empty()) {
            return Ok(Vec::new());
        }
        let sizes = docker.volume_sizes().await?;

        let mut volumes = Vec::new();
        for Container { labels, mounts } in containers {
            let Some(service) = labels.get(SERVICE_LABEL) else { continue };
            for ContainerMount { name, destination } in mounts {
                let size_bytes = sizes.get(&name).copied();
                if size_bytes != Some(0) {
                    volumes.push(Self {
                        service: service.clone(),
                        target: destination,
                        size_bytes,
                    });
                }
            }
        }
        Ok(volumes)
    }

    /// Adds a finding to the stack of the volume's service.
    pub fn report(&self, stacks: &mut [AssessedStack]) {
        let size = self.size_bytes.map_or_else(|| "the data".to_owned(), format_decimal);
        let target = escape_single_line(&self.target);
        let finding = MigrationFinding {
            kind: Kind::Difference.into(),
            object: format!("service {}", self.service),
            message: format!(
                "{size} in the anonymous volume at {target} will not move. The service starts \
                 without that data, also after an undo"
            ),
            remedy: "if the data matters, first copy it to a named volume at exactly that path"
                .into(),
        };

        for stack in stacks {
            let has_service = stack.services.iter().any(|service| service.name == self.service);
            if has_service && !stack.plan.findings.contains(&finding) {
                stack.plan.findings.push(finding.clone());
            }
        }
    }
}

/// Returns whether `name` is one that Docker gives to an anonymous volume.
fn is_generated_name(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}
