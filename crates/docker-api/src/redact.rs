//! Redacts a node's containers, images and events for restricted callers (read-only clients and
//! operators).
//!
//! Data from inside a container needs the right to `exec` into it ([`Api::may_exec`]): the command
//! line, the values of the variables, and the log of the health check. Names, labels, networks, state
//! and statistics are visible, because proxies and monitoring need them. So are the logs of a task,
//! except to the operators of other stacks.
//!
//! Build containers are hidden. For the objects of the cluster, see [`swarm_spec::redact`].

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use serde_json::{Value, json};
use swarm_docker_types::container::ContainerInspect;
use swarm_docker_types::image::ImageInspect;
use swarm_docker_types::plugin::Plugin;
use swarm_engine::{ContainerState, Owner};
use swarm_spec::log_driver::credentials;
use swarm_spec::redact::{Visibility, values};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::events::Event;

impl Api {
    /// Returns whether the container is visible to the caller.
    pub fn can_see(&self, container: &ContainerState) -> bool {
        !(self.is_restricted() && container.is_build())
    }

    /// Returns how much of a response of the managers the caller may read. The managers have already
    /// redacted it for an operator, but a read-only caller shares the daemon's own client.
    pub fn visibility(&self) -> Visibility {
        if self.is_read_only() { Visibility::Names } else { Visibility::All }
    }

    /// Returns a 403 error if a restricted caller asks for the logs of a standalone container, or an
    /// operator for those of another stack.
    pub fn ensure_can_read_logs(&self, container: &ContainerState) -> Result<()> {
        if !self.is_restricted() {
            return Ok(());
        }
        if container.owner() == Owner::Task {
            let Some(operator) = self.user() else { return Ok(()) };
            return self.authorized_task(operator, &container.id).map(drop);
        }

        let name = &container.name;
        let message = format!("only admins can read the logs of standalone container {name}");
        Err(Error::new(StatusCode::FORBIDDEN, message))
    }

    /// Removes what the caller may not see from the inspect response of `container`.
    pub fn redact_inspect(&self, container: &ContainerState, inspect: &mut ContainerInspect) {
        if !self.is_restricted() {
            return;
        }

        if container.owner() != Owner::Task {
            remove_contents(inspect);
            remove_mounts_and_log_options(inspect);
            return;
        }

        task_inspect(inspect);
        if !self.may_exec(container) {
            remove_contents(inspect);
            inspect.config.env.clone_from(&container.spec().env);
            values::redact_env(&mut inspect.config.env);
        }
    }

    /// Lists the containers on this node that are visible to the caller.
    pub fn visible_containers(&self) -> Vec<ContainerState> {
        let mut containers = self.engine().list();
        containers.retain(|container| self.can_see(container));
        containers
    }
}

/// Removes the fields that can come from the container's image or from its processes.
fn remove_contents(inspect: &mut ContainerInspect) {
    let ContainerInspect { config, state, .. } = inspect;
    config.env = Vec::new();
    config.cmd = None;
    config.entrypoint = None;
    if let Some(healthcheck) = &mut config.healthcheck {
        healthcheck.test.clear();
    }
    inspect.path.clear();
    inspect.args.clear();

    // The error and health log may contain the command or its output.
    state.error.clear();
    if let Some(health) = &mut state.health {
        health.log.clear();
    }
}

/// Removes the settings of a standalone container that can hold credentials.
fn remove_mounts_and_log_options(inspect: &mut ContainerInspect) {
    // The top-level `Mounts` has no options and is not redacted.
    for (pointer, empty) in [("/Mounts", json!([])), ("/LogConfig/Config", json!({}))] {
        if let Some(value) = inspect.host_config.pointer_mut(pointer) {
            *value = empty;
        }
    }
}

/// Removes the volume driver options, the backup commands and the log credentials of a task
/// container.
fn task_inspect(inspect: &mut ContainerInspect) {
    if let Some(config) = inspect.host_config.pointer_mut("/LogConfig/Config") {
        redact_map(config, credentials::redact_options);
    }

    let mounts = inspect.host_config.get_mut("Mounts").and_then(|mounts| mounts.as_array_mut());
    for mount in mounts.into_iter().flatten() {
        if let Some(options) = mount.pointer_mut("/VolumeOptions/DriverConfig/Options") {
            *options = json!({});
        }
        if let Some(labels) = mount.pointer_mut("/VolumeOptions/Labels") {
            redact_map(labels, values::redact_volume_labels);
        }
    }
}

fn redact_map(value: &mut Value, redact: fn(&mut BTreeMap<String, String>)) {
    let mut map = serde_json::from_value(value.take()).unwrap_or_default();
    redact(&mut map);
    *value = json!(map);
}

/// Redacts the inspect response of an image, which may have been committed from a standalone
/// container.
pub fn image_inspect(inspect: &mut ImageInspect) {
    let config = &mut inspect.config;
    config.env = Some(Vec::new());
    config.cmd = None;
    config.entrypoint = None;
    config.on_build = None;
    if let Some(healthcheck) = &mut config.healthcheck {
        healthcheck.test.clear();
    }

    inspect.container_config = json!({});
}

/// Removes the environment values and the command line of a plugin, which often contain
/// credentials.
pub fn plugin(plugin: &mut Plugin) {
    let Plugin { config, settings, .. } = plugin;
    settings.env = Vec::new();
    settings.args = Vec::new();

    config.entrypoint = Vec::new();
    config.args.value = Vec::new();
    for variable in &mut config.env {
        variable.value = None;
    }
}

/// Drops the events of build containers. Removes the command line from `exec` events, and the error,
/// which can have the output of a backup command, from those of volumes.
pub fn event(event: Arc<Event>) -> Option<Arc<Event>> {
    if event.is_build {
        return None;
    }

    if event.kind == "volume" && event.attributes.contains_key("error") {
        let mut event = Event::clone(&event);
        event.attributes.insert("error".to_owned(), swarm_api::REDACTED.to_owned());
        return Some(Arc::new(event));
    }

    Some(match event.action.split_once(": ") {
        Some((action @ ("exec_create" | "exec_start"), _)) => {
            Arc::new(Event { action: action.to_owned(), ..Event::clone(&event) })
        }
        _ => event,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_inspect_hides_log_credentials() {
        let host_config = |url| json!({"LogConfig": {"Config": {"loki-url": url, "tag": "a"}}});
        let mut inspect =
            ContainerInspect { host_config: host_config("http://u:p@loki"), ..Default::default() };
        task_inspect(&mut inspect);
        assert_eq!(inspect.host_config, host_config("<redacted>"));
    }
}
