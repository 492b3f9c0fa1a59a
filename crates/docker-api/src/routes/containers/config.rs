//! `Config` in inspect responses: the container's settings merged with its image's. It is a valid
//! create request.

use std::collections::HashSet;

use swarm_docker_types::container::ContainerConfig;
use swarm_docker_types::wire::decode::decode;
use swarm_docker_types::{key_set, non_empty};
use swarm_engine::{ContainerSpec, ContainerState, Healthcheck};
use swarm_image::{Image, ImageConfig};
use swarm_standalone::host_config::ContainerSettings;

use super::network_settings::NetworkState;
use crate::routes::images;

/// Builds the `Config` object, using the image's values where the container does not override them.
pub fn config(
    container: &ContainerState,
    image: Option<&Image>,
    net_state: &NetworkState,
) -> ContainerConfig {
    let mut settings = ContainerSettings::from_container(container);
    let echoed: ContainerConfig = decode(settings.request["Config"].take()).unwrap_or_default();
    let spec = container.spec();
    let plan = container.plan();
    let image = image.map(|image| image.config.clone()).unwrap_or_default();

    let is_overridden = !spec.cmd.is_empty() || spec.entrypoint.is_some();
    let command = if is_overridden { &spec.cmd } else { &image.cmd };
    let mut volumes = key_set(image.volumes.keys());
    volumes.extend(echoed.volumes.clone().unwrap_or_default());

    // A port that was requested as `80` is not reported as `80/tcp`.
    let mut exposed_ports = key_set(net_state.exposed_ports(container));
    exposed_ports.retain(|port, _| {
        port.strip_suffix("/tcp").is_none_or(|number| !echoed.exposed_ports.contains_key(number))
    });
    exposed_ports.extend(echoed.exposed_ports.clone());

    let has_workdir = spec.workdir.is_some() || !image.working_dir.is_empty();
    let mac = settings.endpoints.first().and_then(|endpoint| endpoint.mac);

    ContainerConfig {
        hostname: plan.hostname.clone(),
        domainname: plan.domainname.clone().unwrap_or_default(),
        user: plan.user.clone(),
        exposed_ports,
        tty: spec.tty,
        open_stdin: spec.stdin,
        env: merge_env(spec, &image.env),
        cmd: non_empty(command.clone()),
        healthcheck: healthcheck(container, &image).as_ref().map(images::healthcheck),
        image: spec.image.clone(),
        volumes: non_empty(volumes),
        working_dir: if has_workdir { plan.workdir.clone() } else { String::new() },
        entrypoint: entrypoint(spec, &image),
        mac_address: mac
            .map(|mac| mac.map(|byte| format!("{byte:02x}")).join(":"))
            .unwrap_or_default(),
        labels: container.labels().clone(),
        stop_signal: spec.stop_signal.clone().unwrap_or(image.stop_signal),
        ..echoed
    }
}

/// Returns the entrypoint. A cleared one is an empty list, because `None` selects the image's in a
/// create request.
fn entrypoint(spec: &ContainerSpec, image: &ImageConfig) -> Option<Vec<String>> {
    let entrypoint = spec.entrypoint.as_ref().unwrap_or(&image.entrypoint);
    (!entrypoint.is_empty() || !image.entrypoint.is_empty()).then(|| entrypoint.clone())
}

/// Returns the health check settings, even if they disable the check.
fn healthcheck(container: &ContainerState, image: &ImageConfig) -> Option<Healthcheck> {
    let inherited = image.healthcheck.as_ref().map(Healthcheck::from);
    match container.healthcheck().or(container.spec().healthcheck.as_ref()) {
        Some(configured) => Some(configured.with_defaults(inherited.unwrap_or_default())),
        None => inherited,
    }
}

/// Merges the container's environment with the image's. A name without a value unsets the image's
/// variable.
fn merge_env(spec: &ContainerSpec, image_env: &[String]) -> Vec<String> {
    let overridden: HashSet<&str> = spec.env.iter().map(|entry| variable_name(entry)).collect();
    let inherited = image_env.iter().filter(|entry| !overridden.contains(variable_name(entry)));
    spec.env.iter().chain(inherited).cloned().collect()
}

fn variable_name(entry: &str) -> &str {
    entry.split('=').next().unwrap_or_default()
}
