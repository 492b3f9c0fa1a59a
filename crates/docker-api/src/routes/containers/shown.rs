//! A container as JSON, in short and in full.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};
use swarm_api::time::from_nanos;
use swarm_containers::settings::Settings;
use swarm_docker_json::Doc;
use swarm_docker_json::time::{or_zero, rough};
use swarm_engine::image::Image;
use swarm_engine::plan::{PlanMount, file};
use swarm_engine::{CheckResult, ContainerSpec, ContainerState, HealthState, MountKind, Phase};

use super::attached::Attached;
use super::endpoint::Networks;
use super::host_config::{host_config, network_mode, or_null};
use super::size::Size;
use crate::api::Api;
use crate::routes::images;

/// An element of the list of containers. It is written without a [`Value`] between: lists are long, and dashboards ask for them
/// again and again.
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
    network_settings: Attachments,
    mounts: Vec<Value>,
}

/// What a list has of `NetworkSettings`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Attachments {
    networks: Networks,
}

impl<'c> Summary<'c> {
    /// What is to be said of `container` at `now`, with its size if that was measured.
    pub fn of(
        api: &Api,
        container: &'c ContainerState,
        attached: &Attached,
        size: Option<&Size>,
        now: i64,
    ) -> Self {
        Self {
            id: &container.id,
            names: [format!("/{}", container.name)],
            image: &container.spec().image,
            image_id: &container.image_id,
            command: command(if api.can_see_details(container) {
                &container.plan().args
            } else {
                &[]
            }),
            created: container.created_at / 1_000_000_000,
            ports: attached.port_list(container),
            // Docker leaves out a size of 0.
            size_rw: size.map(|size| size.own).filter(|bytes| *bytes > 0),
            size_root_fs: size.map(Size::total),
            labels: container.labels(),
            state: attached.state(container),
            status: status(container, attached.state(container), now),
            host_config: json!({"NetworkMode": network_mode(container)}),
            network_settings: Attachments { networks: attached.networks(container) },
            mounts: mounts(container).iter().map(Mounted::shown).collect(),
        }
    }
}

/// Words with spaces are put between quotes.
fn command(args: &[String]) -> String {
    let quoted = |arg: &String| if arg.contains(' ') { format!("'{arg}'") } else { arg.clone() };
    let first = args.iter().take(1).cloned();
    first.chain(args.iter().skip(1).map(quoted)).collect::<Vec<_>>().join(" ")
}

/// `Up 5 minutes (healthy)`
fn status(container: &ContainerState, state: &str, now: i64) -> String {
    let since = |then: u64| {
        let passed = u64::try_from(now).unwrap_or(0).saturating_sub(then);
        rough(Duration::from_nanos(passed))
    };
    match &container.phase {
        Phase::Created => "Created".to_owned(),
        Phase::Exited(status) => {
            let word = if state == "restarting" { "Restarting" } else { "Exited" };
            format!("{word} ({}) {} ago", status.code, since(status.finished_at))
        }
        Phase::Running => {
            let up = since(container.started_at.unwrap_or(container.created_at));
            match container.health {
                _ if container.is_paused => format!("Up {up} (Paused)"),
                HealthState::None => format!("Up {up}"),
                HealthState::Starting => format!("Up {up} (health: starting)"),
                state => format!("Up {up} ({})", health(state)),
            }
        }
    }
}

/// The word that Docker has for it.
pub fn health(state: HealthState) -> &'static str {
    match state {
        HealthState::None => "none",
        HealthState::Starting => "starting",
        HealthState::Healthy => "healthy",
        HealthState::Unhealthy => "unhealthy",
    }
}

/// All there is to say of a container.
pub fn inspected(container: &ContainerState, image: Option<&Image>, attached: &Attached) -> Value {
    let plan = container.plan();
    let (path, args) =
        plan.args.split_first().map_or(("", &[][..]), |(path, args)| (path.as_str(), args));
    let at = |name: &str| plan.dir.join(name).to_string_lossy().into_owned();
    let layers: Vec<_> = plan.layers.iter().rev().map(|layer| layer.to_string_lossy()).collect();
    let mounts: Vec<Value> = mounts(container).iter().map(Mounted::shown).collect();
    Doc::default()
        .set("Id", container.id.as_str())
        .set("Created", time(Some(container.created_at)))
        .set("Path", path)
        .set("Args", args)
        .set("State", state(container, attached.state(container)))
        .set("Image", container.image_id.as_str())
        .set("ResolvConfPath", at("resolv.conf"))
        .set("HostnamePath", at("hostname"))
        .set("HostsPath", at("hosts"))
        .set("LogPath", at(file::LOG))
        .set("Name", format!("/{}", container.name))
        .set("RestartCount", Settings::of(container).restarts)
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
                "UpperDir": at("upper"),
                "WorkDir": at("work"),
            }}),
        )
        .set("Mounts", mounts)
        .set("Config", config(container, image, attached))
        .set("NetworkSettings", network_settings(container, attached))
        .build()
}

/// Go's zero for a time that has not come.
fn time(nanos: Option<u64>) -> String {
    let time = nanos.map(|nanos| from_nanos(i64::try_from(nanos).unwrap_or(i64::MAX)));
    or_zero(time.as_ref())
}

fn state(container: &ContainerState, word: &str) -> Value {
    let ended = match &container.phase {
        Phase::Exited(status) => Some(status),
        Phase::Created | Phase::Running => None,
    };
    let is_running = container.phase == Phase::Running;
    let failure = Settings::of(container).failure.filter(|_| !is_running);
    let (code, error) = match &failure {
        Some(failure) => (failure.code, Some(failure.message.as_str())),
        None => (
            ended.map_or(0, |status| status.code),
            ended.and_then(|status| status.error.as_deref()),
        ),
    };
    let check = |check: &CheckResult| {
        json!({
            "Start": time(Some(check.began_at)),
            "End": time(Some(check.ended_at)),
            "ExitCode": check.code,
            "Output": check.output,
        })
    };
    let health = json!({
        "Status": health(container.health),
        "FailingStreak": container.health_log.failures,
        "Log": container.health_log.checks.iter().map(check).collect::<Vec<_>>(),
    });
    Doc::default()
        .set("Status", word)
        .set("Running", is_running || word == "restarting")
        .set("Paused", container.is_paused)
        .set("Restarting", word == "restarting")
        .set("OOMKilled", ended.is_some_and(|status| status.oom_killed))
        .set("Dead", false)
        .set("Pid", container.pid.filter(|_| is_running).unwrap_or(0))
        .set("ExitCode", code)
        .set("Error", error.unwrap_or_default())
        .set("StartedAt", time(container.started_at))
        .set("FinishedAt", time(ended.map(|status| status.finished_at)))
        .some("Health", (container.health != HealthState::None).then_some(health))
        .build()
}

fn config(container: &ContainerState, image: Option<&Image>, attached: &Attached) -> Value {
    let kept = Settings::of(container);
    let asked = |key: &str| kept.asked["Config"][key] == true;
    let (spec, plan) = (container.spec(), container.plan());
    let config = image.map(|image| image.config.clone()).unwrap_or_default();
    let entrypoint = spec.entrypoint.as_ref().unwrap_or(&config.entrypoint);
    let is_own = !spec.cmd.is_empty() || spec.entrypoint.is_some();
    let command = if is_own { &spec.cmd } else { &config.cmd };
    let check = container.healthcheck().map(images::healthcheck);
    let signal = spec.stop_signal.clone().unwrap_or(config.stop_signal);
    Doc::default()
        .set("Hostname", plan.hostname.as_str())
        .set("Domainname", plan.domainname.as_deref().unwrap_or_default())
        .set("User", plan.user.as_str())
        .set("AttachStdin", asked("AttachStdin"))
        .set("AttachStdout", asked("AttachStdout"))
        .set("AttachStderr", asked("AttachStderr"))
        .opt("ExposedPorts", attached.exposed_map(container))
        .set("Tty", spec.tty)
        .set("OpenStdin", spec.stdin)
        .set("StdinOnce", asked("StdinOnce"))
        .set("Env", environment(spec, &config.env))
        .set("Cmd", or_null(command))
        .some("Healthcheck", check)
        .set("Image", spec.image.as_str())
        .set("Volumes", Some(json!(config.volumes)).filter(|_| !config.volumes.is_empty()))
        .set("WorkingDir", plan.workdir.as_str())
        .set("Entrypoint", or_null(entrypoint))
        .set("OnBuild", Value::Null)
        .set("Labels", json!(container.labels()))
        .opt("StopSignal", signal)
        .opt("StopTimeout", kept.asked["Config"]["StopTimeout"].clone())
        .build()
}

/// What was asked for, and what the image has beside it. A name without a value takes one away.
fn environment(spec: &ContainerSpec, image: &[String]) -> Vec<String> {
    let name = |entry: &String| entry.split('=').next().unwrap_or_default().to_owned();
    let own: HashSet<String> = spec.env.iter().map(name).collect();
    let of_image = image.iter().filter(|entry| !own.contains(&name(entry)));
    spec.env.iter().chain(of_image).cloned().collect()
}

/// What is said twice in it is for older clients, who look at the default network alone.
fn network_settings(container: &ContainerState, attached: &Attached) -> Value {
    let networks = json!(attached.networks(container));
    let mut shown = json!({
        "Bridge": "",
        "SandboxID": "",
        "SandboxKey": "",
        "Ports": attached.port_map(container),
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
    if let Some(first) = networks.get("bridge").and_then(Value::as_object) {
        for key in ["EndpointID", "Gateway", "IPAddress", "IPPrefixLen", "MacAddress"] {
            shown[key] = first[key].clone();
        }
    }
    shown["Networks"] = networks;
    shown
}

/// Something that is mounted into a container.
pub struct Mounted {
    kind: &'static str,
    /// Of a volume.
    name: String,
    source: String,
    target: String,
    read_only: bool,
    propagation: &'static str,
}

impl Mounted {
    fn of(container: &ContainerState, mount: &PlanMount) -> Self {
        let plain = Mounted {
            kind: "tmpfs",
            name: String::new(),
            source: String::new(),
            target: mount.target().to_string_lossy().into_owned(),
            read_only: false,
            propagation: "",
        };
        let PlanMount::Bind { source, read_only, propagation, volume, .. } = mount else {
            return plain;
        };
        let asked = container.spec().mounts.iter().find(|asked| asked.target == *mount.target());
        let source_text = source.to_string_lossy().into_owned();
        let bound = Mounted { source: source_text, read_only: *read_only, ..plain };
        if asked.is_some_and(|asked| matches!(asked.kind, MountKind::Bind { .. })) {
            return Mounted { kind: "bind", propagation: propagation.option(), ..bound };
        }
        if let Some(name) = volume {
            return Mounted { kind: "volume", name: name.clone(), ..bound };
        }
        // In records of earlier versions, the folder of a volume's content is in one of the volume's name.
        let folder = source.parent().and_then(|parent| parent.file_name());
        let name = folder.map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        Mounted { kind: "volume", name, ..bound }
    }

    /// Whether it is the volume of this name, or where this path leads.
    pub fn is(&self, wanted: &str) -> bool {
        self.name == wanted || self.target == wanted
    }

    fn shown(&self) -> Value {
        let is_volume = self.kind == "volume";
        Doc::default()
            .set("Type", self.kind)
            .opt("Name", self.name.as_str())
            .set("Source", self.source.as_str())
            .set("Destination", self.target.as_str())
            .opt("Driver", if is_volume { "local" } else { "" })
            .set("Mode", if is_volume { "z" } else { "" })
            .set("RW", !self.read_only)
            .set("Propagation", self.propagation)
            .build()
    }
}

/// What was mounted for the container and its image.
pub fn mounts(container: &ContainerState) -> Vec<Mounted> {
    container.plan().mounts.iter().map(|mount| Mounted::of(container, mount)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_one_text() {
        let args = ["/bin/sh", "-c", "echo hello"].map(str::to_owned);
        assert_eq!(command(&args), "/bin/sh -c 'echo hello'");
        assert_eq!((command(&args[..1]), command(&[])), ("/bin/sh".to_owned(), String::new()));
    }
}
