//! Container summaries and inspect responses.

use std::time::Duration;

use swarm_api::time::from_nanos;
use swarm_docker_types::container::{
    ContainerInspect, ContainerSummary, GraphDriver, Health, HealthcheckResult, NetworkSettings,
    State, SummaryHostConfig, SummaryNetworkSettings,
};
use swarm_docker_types::time::{human_duration, rfc3339_or_zero};
use swarm_engine::apparmor::UNCONFINED;
use swarm_engine::{ContainerState, HealthState, Phase};
use swarm_image::Image;
use swarm_standalone::host_config::ContainerSettings;

use super::config::config;
use super::host_config::{host_config, network_mode};
use super::mounts::mount_points;
use super::network_settings::NetworkState;
use super::size::Size;
use crate::api::Api;

/// Summarizes `container` at time `now`, in Unix nanoseconds. `size` is `None` if the size was not
/// measured.
pub fn summary(
    api: &Api,
    container: &ContainerState,
    net_state: &NetworkState,
    size: Option<&Size>,
    now: i64,
) -> ContainerSummary {
    let args = if api.may_exec(container) { &container.plan().args[..] } else { &[] };
    let state = net_state.container_state(container);
    let networks = net_state.networks(container);

    ContainerSummary {
        id: container.id.clone(),
        names: net_state.names(api, container),
        image: container.spec().image.clone(),
        image_id: container.image_id.clone(),
        command: format_command(args),
        created: container.created_at / 1_000_000_000,
        ports: net_state.summary_ports(container),
        size_rw: size.map_or(0, |size| size.writable_layer),
        size_root_fs: size.map_or(0, Size::total),
        labels: container.labels().clone(),
        state: state.to_owned(),
        status: format_status(container, state, now),
        host_config: SummaryHostConfig {
            network_mode: network_mode(container),
            annotations: container.spec().annotations.clone(),
        },
        network_settings: SummaryNetworkSettings { networks: networks.into_settings() },
        mounts: mount_points(container),
        health: None,
    }
}

/// Formats a command line, quoting arguments that contain spaces.
fn format_command(args: &[String]) -> String {
    let mut words = Vec::new();
    for (index, arg) in args.iter().enumerate() {
        // The program itself is never quoted.
        let needs_quotes = index > 0 && arg.contains(' ');
        words.push(if needs_quotes { format!("'{arg}'") } else { arg.clone() });
    }
    words.join(" ")
}

/// Formats the status, such as `Up 5 minutes (healthy)`.
fn format_status(container: &ContainerState, state: &str, now: i64) -> String {
    match &container.phase {
        Phase::Created if state == "restarting" => "Restarting".to_owned(),
        Phase::Created => "Created".to_owned(),
        Phase::Exited(exit) => {
            let label = if state == "restarting" { "Restarting" } else { "Exited" };
            format!("{label} ({}) {} ago", exit.code, format_elapsed(exit.finished_at, now))
        }
        Phase::Running => {
            let uptime = format_elapsed(container.started_at.unwrap_or(container.created_at), now);
            match container.health {
                _ if container.is_paused => format!("Up {uptime} (Paused)"),
                HealthState::None => format!("Up {uptime}"),
                HealthState::Starting => format!("Up {uptime} (health: starting)"),
                state => format!("Up {uptime} ({})", health_name(state)),
            }
        }
    }
}

fn format_elapsed(start: u64, now: i64) -> String {
    let elapsed = u64::try_from(now).unwrap_or(0).saturating_sub(start);
    human_duration(Duration::from_nanos(elapsed))
}

/// Returns the Docker name of a health state.
pub fn health_name(state: HealthState) -> &'static str {
    match state {
        HealthState::None => "none",
        HealthState::Starting => "starting",
        HealthState::Healthy => "healthy",
        HealthState::Unhealthy => "unhealthy",
    }
}

/// Builds the inspect response for a container.
pub fn inspect_response(
    container: &ContainerState,
    image: Option<&Image>,
    net_state: &NetworkState,
) -> ContainerInspect {
    let (path, args) = match container.plan().args.split_first() {
        Some((path, args)) => (path.clone(), args.to_vec()),
        None => (String::new(), Vec::new()),
    };

    ContainerInspect {
        id: container.id.clone(),
        created: format_time(Some(container.created_at)),
        path,
        args,
        state: state(container, net_state.container_state(container)),
        image: container.image_id.clone(),
        resolv_conf_path: file_path(container, "resolv.conf"),
        hostname_path: file_path(container, "hostname"),
        hosts_path: file_path(container, "hosts"),
        log_path: container.json_log_path().unwrap_or_default().to_string_lossy().into_owned(),
        name: format!("/{}", container.name),
        restart_count: ContainerSettings::from_container(container).restart_count,
        driver: "overlay2".into(),
        platform: "linux".into(),
        app_armor_profile: apparmor_profile(container),
        host_config: host_config(container, net_state.task(container)),
        graph_driver: graph_driver(container),
        mounts: mount_points(container),
        config: config(container, image, net_state),
        network_settings: network_settings(container, net_state),
        ..ContainerInspect::default()
    }
}

/// Describes the container's root filesystem like Docker's `overlay2` driver.
fn graph_driver(container: &ContainerState) -> GraphDriver {
    let layers: Vec<_> =
        container.plan().layers.iter().rev().map(|layer| layer.to_string_lossy()).collect();
    // The root filesystem is mounted only in the container's mount namespace.
    let merged_dir = match container.pid {
        Some(pid) => format!("/proc/{pid}/root"),
        None => file_path(container, "merged"),
    };

    let data = [
        ("LowerDir", layers.join(":")),
        ("ID", container.id.clone()),
        ("MergedDir", merged_dir),
        ("UpperDir", file_path(container, "upper")),
        ("WorkDir", file_path(container, "work")),
    ];
    GraphDriver {
        name: "overlay2".into(),
        data: data.map(|(key, value)| (key.to_owned(), value)).into(),
    }
}

/// Returns the path of a file in the container's directory on the host.
fn file_path(container: &ContainerState, name: &str) -> String {
    container.plan().dir.join(name).to_string_lossy().into_owned()
}

/// Returns the name of the AppArmor profile, which is `unconfined` only if the request specified
/// that.
fn apparmor_profile(container: &ContainerState) -> String {
    let requested = container.spec().apparmor.as_ref().filter(|name| *name == UNCONFINED);
    container.plan().apparmor.as_ref().or(requested).cloned().unwrap_or_default()
}

/// Formats a timestamp, using Go's zero time for `None`.
fn format_time(nanos: Option<u64>) -> String {
    let time = nanos.map(|nanos| from_nanos(i64::try_from(nanos).unwrap_or(i64::MAX)));
    rfc3339_or_zero(time.as_ref())
}

/// Builds the `State` object of the inspect response.
fn state(container: &ContainerState, state_name: &str) -> State {
    let exit = match &container.phase {
        Phase::Exited(status) => Some(status),
        Phase::Created | Phase::Running => None,
    };
    let is_running = container.phase == Phase::Running;

    // A task has its process and cgroup while it waits for its start. cAdvisor inspects it once,
    // when the cgroup appears.
    let has_process = is_running
        || (container.task_labels().is_some() && exit.is_none() && container.pid.is_some());

    let (exit_code, error) = match (ContainerSettings::from_container(container).failure, exit) {
        (Some(failure), _) if !is_running => (failure.code, failure.message),
        (_, Some(status)) => (status.code, status.error.clone().unwrap_or_default()),
        _ => (0, String::new()),
    };

    State {
        status: state_name.to_owned(),
        running: has_process || state_name == "restarting",
        paused: container.is_paused,
        restarting: state_name == "restarting",
        oom_killed: exit.is_some_and(|status| status.oom_killed),
        dead: false,
        pid: if has_process { container.pid.unwrap_or(0) } else { 0 },
        exit_code,
        error,
        started_at: format_time(container.started_at),
        finished_at: format_time(exit.map(|status| status.finished_at)),
        health: health(container),
    }
}

fn health(container: &ContainerState) -> Option<Health> {
    let state = container.reported_health();
    if state == HealthState::None {
        return None;
    }

    let log = container.health_log.checks.iter().map(|check| HealthcheckResult {
        start: format_time(Some(check.started_at)),
        end: format_time(Some(check.finished_at)),
        exit_code: check.code,
        output: check.output.clone(),
    });
    Some(Health {
        status: health_name(state).to_owned(),
        failing_streak: container.health_log.failing_streak,
        log: log.collect(),
    })
}

/// Builds `NetworkSettings`. The top-level fields duplicate the default bridge endpoint for older
/// clients.
fn network_settings(container: &ContainerState, net_state: &NetworkState) -> NetworkSettings {
    let networks = net_state.networks(container).into_settings();
    let bridge = networks.get("bridge").cloned().unwrap_or_default();
    NetworkSettings {
        ports: net_state.inspect_ports(container),
        endpoint_id: bridge.endpoint_id,
        gateway: bridge.gateway,
        ip_address: bridge.ip_address,
        ip_prefix_len: bridge.ip_prefix_len,
        mac_address: bridge.mac_address,
        networks,
        ..NetworkSettings::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_quotes_arguments_with_spaces() {
        let args = ["/bin/sh", "-c", "echo hello"].map(str::to_owned);
        assert_eq!(format_command(&args), "/bin/sh -c 'echo hello'");
        assert_eq!(
            (format_command(&args[..1]), format_command(&[])),
            ("/bin/sh".to_owned(), String::new())
        );
    }
}
