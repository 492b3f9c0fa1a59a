//! The description of a container that accompanies its log messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swarm_api::TASK_LABEL;
use swarm_api::stack::NAMESPACE_LABEL;
use swarm_engine::{ContainerState, LogConfig};
use swarm_spec::log_driver::destination::{Delivery, Destination};
use swarm_spec::log_driver::{Config, Driver};

use crate::options::{self, OptionError, short_id};

/// Maximum size of the command in bytes. GELF repeats it in every message.
const MAX_COMMAND_SIZE: usize = 1024;

/// The container that wrote a log. It is stored with the log of a removed container.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    pub id: String,
    pub name: String,
    pub image: String,
    pub image_id: String,
    pub command: String,
    /// Creation time in nanoseconds since the Unix epoch.
    pub created_at: u64,
    pub hostname: String,
    /// The log driver. Its attributes do not include the tag.
    pub log: LogConfig,
    pub tag: String,
    /// The expansion of `loki-external-labels`.
    pub external_labels: BTreeMap<String, String>,
    pub task: Option<TaskOrigin>,
    pub compose_project: Option<String>,
    pub compose_service: Option<String>,
}

/// The task of a container.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskOrigin {
    pub id: String,
    pub service_id: String,
    pub service: String,
    pub stack: Option<String>,
    /// `None` for a global service.
    pub slot: Option<u64>,
}

impl Origin {
    /// Describes a container. Fails if its log options cannot be evaluated.
    pub fn new(container: &ContainerState, hostname: &str) -> Result<Self, OptionError> {
        let spec = container.spec();
        let mut command = container.plan().args.join(" ");
        command.truncate(command.floor_char_boundary(MAX_COMMAND_SIZE));

        let mut external_labels = BTreeMap::new();
        if let Some((_, Destination::Loki(loki), _)) = destination(&spec.log_config) {
            for (name, template) in loki.external_labels {
                external_labels.insert(name, options::expand(&template, container, hostname)?);
            }
        }

        let tag = options::tag(container, hostname)?;
        let attributes = options::extra_attributes(container)?;
        Ok(Self {
            id: container.id.clone(),
            name: container.name.clone(),
            image: spec.image.clone(),
            image_id: container.image_id.clone(),
            command,
            created_at: container.created_at,
            hostname: hostname.to_owned(),
            log: LogConfig { attributes, ..spec.log_config.clone() },
            tag: tag.unwrap_or_else(|| short_id(&container.id).to_owned()),
            external_labels,
            task: container.task_labels().map(TaskOrigin::from_labels),
            compose_project: container.labels().get("com.docker.compose.project").cloned(),
            compose_service: container.labels().get("com.docker.compose.service").cloned(),
        })
    }
}

impl TaskOrigin {
    fn from_labels(labels: &BTreeMap<String, String>) -> Self {
        let label = |key: &str| labels.get(key).cloned().unwrap_or_default();
        // The name of a task is `SERVICE.SLOT.ID`, or `SERVICE.NODE.ID` in a global service.
        let name = label("com.docker.swarm.task.name");
        Self {
            id: label(TASK_LABEL),
            service_id: label("com.docker.swarm.service.id"),
            service: label("com.docker.swarm.service.name"),
            stack: labels.get(NAMESPACE_LABEL).cloned(),
            slot: name.rsplit('.').nth(1).and_then(|slot| slot.parse().ok()),
        }
    }
}

/// Returns the receiver of a container's log driver, if it has one. The options were validated at
/// creation.
pub fn destination(log: &LogConfig) -> Option<(Driver, Destination, Delivery)> {
    let driver = Driver::parse(&log.driver).ok()?;
    let config = Config::parse(driver, &log.options).ok()?;
    Some((driver, config.destination?, config.delivery))
}
