//! Finds the data in anonymous volumes, which a migration would leave behind, and blocks its stack
//! unless the admin has chosen to discard that data.
//!
//! Example: the image declares `VOLUME /var/lib/postgresql/data`, and the stack mounts its named
//! volume at `/var/lib/postgresql`. The database is then in an anonymous volume. No spec shows
//! that, so the containers must be inspected on their hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use swarm_api::text::sanitize::escape_single_line;
use swarm_api::text::size::format_decimal;
use swarm_rpc::migration_finding::Kind;
use swarm_rpc::{MigrationChoices, MigrationFinding};

use crate::SourceNode;
use crate::assess::AssessedStack;
use crate::docker::{Docker, DockerError, list_path};

/// Docker sets this label on the container of each task.
const SERVICE_LABEL: &str = "com.docker.swarm.service.name";
/// Time for Docker to measure its volumes. A volume of unknown size counts as one with data.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(20);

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
        let sizes = tokio::time::timeout(MEASURE_TIMEOUT, docker.volume_sizes()).await;
        let sizes = sizes.ok().and_then(Result::ok).unwrap_or_default();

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
    pub fn report(&self, stacks: &mut [AssessedStack], choices: &MigrationChoices) {
        let size = self.size_bytes.map_or_else(|| "the data".to_owned(), format_decimal);
        let target = escape_single_line(&self.target);
        let message = format!(
            "{size} in the anonymous volume at {target} will not move. The service would start \
             without that data, also after an undo"
        );
        let remedy = "on Docker, copy the data to a named volume at exactly that path";
        let finding = loss_finding(&self.service, message, remedy, choices);

        for stack in stacks {
            let has_service = stack.services.iter().any(|service| service.name == self.service);
            if has_service && !stack.plan.findings.contains(&finding) {
                stack.plan.findings.push(finding.clone());
            }
        }
    }

    /// Adds a finding for each service with a running task on a node whose anonymous volumes could
    /// not be listed.
    pub fn report_unlisted(
        node: &SourceNode,
        stacks: &mut [AssessedStack],
        choices: &MigrationChoices,
    ) {
        let hostname = escape_single_line(&node.hostname);
        for stack in stacks {
            for service in &stack.services {
                let mut running = service.docker_tasks.iter().filter(|task| task.is_running);
                if running.any(|task| task.docker_node_id == node.id) {
                    let message = format!(
                        "its task on node {hostname} may have data in an anonymous volume, which \
                         will not move"
                    );
                    let remedy = "make sure that Docker responds on that node";
                    stack.plan.findings.push(loss_finding(&service.name, message, remedy, choices));
                }
            }
        }
    }
}

/// Returns a blocker, or a difference if the admin has chosen to discard the data of `service`.
fn loss_finding(
    service: &str,
    message: String,
    remedy: &str,
    choices: &MigrationChoices,
) -> MigrationFinding {
    let object = format!("service {service}");
    if choices.discard_anonymous_volumes.iter().any(|name| name == service) {
        let remedy = String::new();
        return MigrationFinding { kind: Kind::Difference.into(), object, message, remedy };
    }

    let remedy =
        format!("{remedy}. If the data is not needed, add --discard-anonymous-volumes {service}");
    MigrationFinding { kind: Kind::Blocker.into(), object, message, remedy }
}

/// Returns whether `name` is one that Docker gives to an anonymous volume.
fn is_generated_name(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}
