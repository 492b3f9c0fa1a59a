//! Container summaries and inspect responses.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};
use swarm_api::time::from_nanos;
use swarm_docker_types::ObjectBuilder;
use swarm_docker_types::time::{human_duration, rfc3339_or_zero};
use swarm_engine::plan::{PlanMount, file};
use swarm_engine::{CheckResult, ContainerSpec, ContainerState, HealthState, Phase};
use swarm_image::Image;
use swarm_standalone::host_config::ContainerSettings;

use super::endpoint::Networks;
use super::host_config::{host_config, list_or_null, network_mode};
use super::network_settings::NetworkState;
use super::size::Size;
use crate::api::Api;
use crate::routes::images;

/// An entry in the container list. Serialized without an intermediate [`Value`], because lists can be long and
/// dashboards poll them frequently.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary<'c> {
    id: &'c str,
    names: [String; 1],
    image: &'c str,
    #[serde(rename = "ImageID")]
    image_id: &'c str,
    command: String,
    created: u64,
    ports: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    size_rw: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    size_root_fs: Option<u64>,
    labels: &'c BTreeMap<String, String>,
    state: &'static str,
    status: String,
    host_config: Value,
    network_settings: SummaryNetworkSettings,
    mounts: Vec<Value>,
}

/// The subset of `NetworkSettings` in a list entry.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SummaryNetworkSettings {
    networks: Networks,
}

impl<'c> Summary<'c> {
    /// Summarizes `container` at time `now`, in Unix nanoseconds. `size` is `None` if the size was not measured.
    pub fn new(
        api: &Api,
        container: &'c ContainerState,
        net_state: &NetworkState,
        size: Option<&Size>,
        now: i64,
    ) -> Self {
        Self {
            id: &container.id,
            names: [format!("/{}", container.name)],
            image: &container.spec().image,
            image_id: &container.image_id,
            command: format_command(if api.can_see_details(container) {
                &container.plan().args
            } else {
                &[]
            }),
            created: container.created_at / 1_000_000_000,
            ports: net_state.summary_ports_json(container),
            // Docker omits a size of 0.
            size_rw: size.map(|size| size.writable_layer).filter(|bytes| *bytes > 0),
            size_root_fs: size.map(Size::total),
            labels: container.labels(),
            state: net_state.container_state(container),
            status: format_status(container, net_state.container_state(container), now),
            host_config: json!({"NetworkMode": network_mode(container)}),
            network_settings: SummaryNetworkSettings { networks: net_state.networks(container) },
            mounts: mounts(container).iter().map(MountPoint::to_json).collect(),
        }
    }
}

/// Formats a command line, quoting arguments that contain spaces.
fn format_command(args: &[String]) -> String {
    let quoted = |arg: &String| if arg.contains(' ') { format!("'{arg}'") } else { arg.clone() };
    let first = args.iter().take(1).cloned();
    first.chain(args.iter().skip(1).map(quoted)).collect::<Vec<_>>().join(" ")
}

/// Formats the status, such as `Up 5 minutes (healthy)`.
fn format_status(container: &ContainerState, state: &str, now: i64) -> String {
    let elapsed_since = |start: u64| {
        let elapsed = u64::try_from(now).unwrap_or(0).saturating_sub(start);
        human_duration(Duration::from_nanos(elapsed))
    };
    match &container.phase {
        Phase::Created => "Created".to_owned(),
        Phase::Exited(exit) => {
            let label = if state == "restarting" { "Restarting" } else { "Exited" };
            format!("{label} ({}) {} ago", exit.code, elapsed_since(exit.finished_at))
        }
        Phase::Running => {
            let uptime = elapsed_since(container.started_at.unwrap_or(container.created_at));
            match container.health {
                _ if container.is_paused => format!("Up {uptime} (Paused)"),
                HealthState::None => format!("Up {uptime}"),
                HealthState::Starting => format!("Up {uptime} (health: starting)"),
                state => format!("Up {uptime} ({})", health_name(state)),
            }
        }
    }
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
) -> Value {
    let plan = container.plan();
    let (path, args) =
        plan.args.split_first().map_or(("", &[][..]), |(path, args)| (path.as_str(), args));
    let file_path = |name: &str| plan.dir.join(name).to_string_lossy().into_owned();
    let layers: Vec<_> = plan.layers.iter().rev().map(|layer| layer.to_string_lossy()).collect();
    let mounts: Vec<Value> = mounts(container).iter().map(MountPoint::to_json).collect();
    ObjectBuilder::default()
        .set("Id", container.id.as_str())
        .set("Created", format_time(Some(container.created_at)))
        .set("Path", path)
        .set("Args", args)
        .set("State", state_json(container, net_state.container_state(container)))
        .set("Image", container.image_id.as_str())
        .set("ResolvConfPath", file_path("resolv.conf"))
        .set("HostnamePath", file_path("hostname"))
        .set("HostsPath", file_path("hosts"))
        .set("LogPath", file_path(file::LOG))
        .set("Name", format!("/{}", container.name))
        .set("RestartCount", ContainerSettings::from_container(container).restart_count)
        .set("Driver", "overlay2")
        .set("Platform", "linux")
        .set("MountLabel", "")
        .set("ProcessLabel", "")
        .set("AppArmorProfile", plan.apparmor.as_deref().unwrap_or_default())
        .set("ExecIDs", Value::Null)
        .set("HostConfig", host_config(container))
        .set(
            "GraphDriver",
            json!({"Name": "overlay2", "Data": {
                "LowerDir": layers.join(":"),
                "UpperDir": file_path("upper"),
                "WorkDir": file_path("work"),
            }}),
        )
        .set("Mounts", mounts)
        .set("Config", config_json(container, image, net_state))
        .set("NetworkSettings", network_settings(container, net_state))
        .build()
}

/// Formats a timestamp, using Go's zero time for `None`.
fn format_time(nanos: Option<u64>) -> String {
    let time = nanos.map(|nanos| from_nanos(i64::try_from(nanos).unwrap_or(i64::MAX)));
    rfc3339_or_zero(time.as_ref())
}

/// Builds the `State` object of the inspect response.
fn state_json(container: &ContainerState, state_name: &str) -> Value {
    let exit = match &container.phase {
        Phase::Exited(status) => Some(status),
        Phase::Created | Phase::Running => None,
    };
    let is_running = container.phase == Phase::Running;
    let failure = ContainerSettings::from_container(container).failure.filter(|_| !is_running);
    let (code, error) = match &failure {
        Some(failure) => (failure.code, Some(failure.message.as_str())),
        None => {
            (exit.map_or(0, |status| status.code), exit.and_then(|status| status.error.as_deref()))
        }
    };
    let check = |check: &CheckResult| {
        json!({
            "Start": format_time(Some(check.started_at)),
            "End": format_time(Some(check.finished_at)),
            "ExitCode": check.code,
            "Output": check.output,
        })
    };
    let health = json!({
        "Status": health_name(container.health),
        "FailingStreak": container.health_log.failing_streak,
        "Log": container.health_log.checks.iter().map(check).collect::<Vec<_>>(),
    });
    ObjectBuilder::default()
        .set("Status", state_name)
        .set("Running", is_running || state_name == "restarting")
        .set("Paused", container.is_paused)
        .set("Restarting", state_name == "restarting")
        .set("OOMKilled", exit.is_some_and(|status| status.oom_killed))
        .set("Dead", false)
        .set("Pid", container.pid.filter(|_| is_running).unwrap_or(0))
        .set("ExitCode", code)
        .set("Error", error.unwrap_or_default())
        .set("StartedAt", format_time(container.started_at))
        .set("FinishedAt", format_time(exit.map(|status| status.finished_at)))
        .set_some("Health", (container.health != HealthState::None).then_some(health))
        .build()
}

/// Builds the `Config` object, using the image's values where the container does not override them.
fn config_json(
    container: &ContainerState,
    image: Option<&Image>,
    net_state: &NetworkState,
) -> Value {
    let settings = ContainerSettings::from_container(container);
    let is_requested = |key: &str| settings.request["Config"][key] == true;
    let (spec, plan) = (container.spec(), container.plan());
    let image_config = image.map(|image| image.config.clone()).unwrap_or_default();
    let entrypoint = spec.entrypoint.as_ref().unwrap_or(&image_config.entrypoint);
    let is_overridden = !spec.cmd.is_empty() || spec.entrypoint.is_some();
    let command = if is_overridden { &spec.cmd } else { &image_config.cmd };
    let healthcheck = container.healthcheck().map(images::healthcheck_json);
    let signal = spec.stop_signal.clone().unwrap_or(image_config.stop_signal);
    ObjectBuilder::default()
        .set("Hostname", plan.hostname.as_str())
        .set("Domainname", plan.domainname.as_deref().unwrap_or_default())
        .set("User", plan.user.as_str())
        .set("AttachStdin", is_requested("AttachStdin"))
        .set("AttachStdout", is_requested("AttachStdout"))
        .set("AttachStderr", is_requested("AttachStderr"))
        .set_non_empty("ExposedPorts", net_state.exposed_ports_json(container))
        .set("Tty", spec.tty)
        .set("OpenStdin", spec.stdin)
        .set("StdinOnce", is_requested("StdinOnce"))
        .set("Env", merge_env(spec, &image_config.env))
        .set("Cmd", list_or_null(command))
        .set_some("Healthcheck", healthcheck)
        .set("Image", spec.image.as_str())
        .set(
            "Volumes",
            Some(json!(image_config.volumes)).filter(|_| !image_config.volumes.is_empty()),
        )
        .set("WorkingDir", plan.workdir.as_str())
        .set("Entrypoint", list_or_null(entrypoint))
        .set("OnBuild", Value::Null)
        .set("Labels", json!(container.labels()))
        .set_non_empty("StopSignal", signal)
        .set_non_empty("StopTimeout", settings.request["Config"]["StopTimeout"].clone())
        .build()
}

/// Merges the container's environment with the image's. A name without a value unsets the image's variable.
fn merge_env(spec: &ContainerSpec, image_env: &[String]) -> Vec<String> {
    let variable_name = |entry: &String| entry.split('=').next().unwrap_or_default().to_owned();
    let overridden: HashSet<String> = spec.env.iter().map(variable_name).collect();
    let inherited = image_env.iter().filter(|entry| !overridden.contains(&variable_name(entry)));
    spec.env.iter().chain(inherited).cloned().collect()
}

/// Builds `NetworkSettings`. The top-level fields duplicate the default bridge endpoint for older clients.
fn network_settings(container: &ContainerState, net_state: &NetworkState) -> Value {
    let networks = json!(net_state.networks(container));
    let mut settings = json!({
        "Bridge": "",
        "SandboxID": "",
        "SandboxKey": "",
        "Ports": net_state.inspect_ports_json(container),
        "HairpinMode": false,
        "LinkLocalIPv6Address": "",
        "LinkLocalIPv6PrefixLen": 0,
        "SecondaryIPAddresses": null,
        "SecondaryIPv6Addresses": null,
        "EndpointID": "",
        "Gateway": "",
        "GlobalIPv6Address": "",
        "GlobalIPv6PrefixLen": 0,
        "IPAddress": "",
        "IPPrefixLen": 0,
        "IPv6Gateway": "",
        "MacAddress": "",
    });
    if let Some(bridge) = networks.get("bridge").and_then(Value::as_object) {
        for key in ["EndpointID", "Gateway", "IPAddress", "IPPrefixLen", "MacAddress"] {
            settings[key] = bridge[key].clone();
        }
    }
    settings["Networks"] = networks;
    settings
}

/// A mount point of a container.
pub struct MountPoint {
    kind: &'static str,
    /// Volume name. Empty for other mount types.
    name: String,
    source: String,
    target: String,
    read_only: bool,
    propagation: &'static str,
}

impl MountPoint {
    fn new(mount: &PlanMount) -> Self {
        let base = MountPoint {
            kind: "tmpfs",
            name: String::new(),
            source: String::new(),
            target: mount.target().to_string_lossy().into_owned(),
            read_only: false,
            propagation: "",
        };
        let PlanMount::Bind { source, read_only, propagation, volume, .. } = mount else {
            return base;
        };
        let source_path = source.to_string_lossy().into_owned();
        let bind_mount = MountPoint { source: source_path, read_only: *read_only, ..base };
        match volume {
            Some(name) => MountPoint { kind: "volume", name: name.clone(), ..bind_mount },
            None => MountPoint {
                kind: "bind",
                propagation: propagation.as_mount_option(),
                ..bind_mount
            },
        }
    }

    /// Returns whether `filter` equals the volume name or the destination path.
    pub fn matches(&self, filter: &str) -> bool {
        self.name == filter || self.target == filter
    }

    fn to_json(&self) -> Value {
        let is_volume = self.kind == "volume";
        ObjectBuilder::default()
            .set("Type", self.kind)
            .set_non_empty("Name", self.name.as_str())
            .set("Source", self.source.as_str())
            .set("Destination", self.target.as_str())
            .set_non_empty("Driver", if is_volume { "local" } else { "" })
            .set("Mode", if is_volume { "z" } else { "" })
            .set("RW", !self.read_only)
            .set("Propagation", self.propagation)
            .build()
    }
}

/// Returns the container's mount points, including volumes declared by its image.
pub fn mounts(container: &ContainerState) -> Vec<MountPoint> {
    container.plan().mounts.iter().map(MountPoint::new).collect()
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
