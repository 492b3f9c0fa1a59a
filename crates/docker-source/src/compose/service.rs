//! Writes the entry of a service. Covers the fields that Docker's specs have.

use serde_json::{Map, Value, json};
use swarm_api::app_armor_options::Mode as AppArmorMode;
use swarm_api::container::mount::Type;
use swarm_api::network::port;
use swarm_api::seccomp_options::Mode as SeccompMode;
use swarm_api::service::defaults;
use swarm_api::service_spec::Mode;
use swarm_api::text::duration;
use swarm_api::{
    ContainerSpec, EndpointMode, FileTarget, HealthConfig, Mount, PortConfig, Privileges,
    Resources, ServiceSpec, TaskSpec, UpdateConfig, time,
};
use swarm_docker_types::spec::{endpoint_mode, failure_action, restart_condition, update_order};

use super::{Project, declare_external, user_labels, without_empty};

const NANO_CPUS_PER_CPU: i64 = 1_000_000_000;

pub fn export(project: &mut Project<'_>, key: &str, spec: &ServiceSpec) -> Value {
    let task = spec.task.clone().unwrap_or_default();
    let container = task.container.clone().unwrap_or_default();
    let dns = container.dns.clone().unwrap_or_default();
    let logging = task.log_driver.clone().unwrap_or_default();

    let secrets = container.secrets.iter().map(|secret| {
        file(declare_external(&mut project.secrets, &secret.secret_name), secret.encoded_target())
    });
    let secrets: Value = secrets.collect();
    let configs = container.configs.iter().map(|config| {
        file(declare_external(&mut project.configs, &config.config_name), config.file.clone())
    });
    let configs: Value = configs.collect();

    // Only the short syntax has the options of a tmpfs.
    let (tmpfs, mounts): (Vec<&Mount>, Vec<&Mount>) =
        container.mounts.iter().partition(|mount| !mount.tmpfs_options.is_empty());
    let volumes: Value = mounts.into_iter().map(|mount| volume(project, mount)).collect();
    let ulimits = container
        .ulimits
        .iter()
        .map(|ulimit| (ulimit.name.clone(), json!({"soft": ulimit.soft, "hard": ulimit.hard})));

    let mut entry = without_empty(json!({
        "image": container.image,
        "entrypoint": container.command,
        "command": container.args,
        "environment": container.env,
        "labels": user_labels(&container.labels),
        "hostname": container.hostname,
        "working_dir": container.dir,
        "user": container.user,
        "group_add": container.groups,
        "init": container.init,
        "tty": container.tty,
        "stdin_open": container.open_stdin,
        "read_only": container.read_only,
        "stop_signal": container.stop_signal,
        "stop_grace_period": period(container.stop_grace_period),
        "healthcheck": container.healthcheck.as_ref().map(healthcheck),
        "sysctls": container.sysctls,
        "cap_add": container.cap_add,
        "cap_drop": container.cap_drop,
        "ulimits": ulimits.collect::<Map<_, _>>(),
        "oom_score_adj": container.oom_score_adj,
        "security_opt": container.privileges.as_ref().map(security_options),
    }));
    let resources = without_empty(json!({
        "extra_hosts": extra_hosts(&container),
        "dns": dns.nameservers,
        "dns_search": dns.search,
        "dns_opt": dns.options,
        "networks": networks(project, key, &task),
        "ports": spec.ports().iter().map(published_port).collect::<Value>(),
        "volumes": volumes,
        "tmpfs": tmpfs.into_iter().map(short_tmpfs).collect::<Value>(),
        "secrets": secrets,
        "configs": configs,
        "logging": without_empty(json!({"driver": logging.name, "options": logging.options})),
        "deploy": deploy(spec, &task),
    }));

    for (key, value) in resources.as_object().into_iter().flatten() {
        entry[key] = value.clone();
    }
    entry
}

fn period(value: Option<prost_types::Duration>) -> Option<String> {
    value.map(|value| duration::format(time::to_std(&value)))
}

fn file(source: String, target: Option<FileTarget>) -> Value {
    let FileTarget { name, uid, gid, mode } = target.unwrap_or_default();
    let owner = |id: String| (id != "0").then_some(id);
    without_empty(json!({
        "source": source,
        "target": name,
        "uid": owner(uid),
        "gid": owner(gid),
        "mode": (mode != defaults::FILE_MODE).then(|| format!("0{mode:o}")),
    }))
}

fn healthcheck(health: &HealthConfig) -> Value {
    without_empty(json!({
        "test": health.test,
        "interval": period(health.interval),
        "timeout": period(health.timeout),
        "start_period": period(health.start_period),
        "start_interval": period(health.start_interval),
        "retries": health.retries,
    }))
}

fn security_options(privileges: &Privileges) -> Vec<&'static str> {
    let seccomp = privileges.seccomp.as_ref().map(|options| options.mode());
    let apparmor = privileges.apparmor.as_ref().map(|options| options.mode());
    let options = [
        (privileges.no_new_privileges, "no-new-privileges"),
        (seccomp == Some(SeccompMode::Unconfined), "seccomp=unconfined"),
        (apparmor == Some(AppArmorMode::Disabled), "apparmor=unconfined"),
    ];
    options.into_iter().filter_map(|(is_set, option)| is_set.then_some(option)).collect()
}

/// Converts lines of a hosts file, each of which can have several names.
fn extra_hosts(container: &ContainerSpec) -> Vec<String> {
    let mut entries = Vec::new();
    for line in &container.hosts {
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default();
        entries.extend(words.map(|name| format!("{name}={address}")));
    }
    entries
}

fn networks(project: &mut Project<'_>, service_key: &str, task: &TaskSpec) -> Map<String, Value> {
    let mut entries = Vec::new();
    for network in &task.networks {
        let (key, is_external) = project.declare_network(&network.target);
        let aliases: Vec<_> = network.aliases.iter().filter(|name| *name != service_key).collect();
        entries.push((is_external, key, aliases));
    }

    // The order determines which network resolves a name first.
    let has_default_order = entries.is_sorted();
    let mut networks = Map::new();
    for (priority, (_, key, aliases)) in entries.into_iter().rev().enumerate() {
        let priority = if has_default_order { 0 } else { priority };
        networks.insert(key, without_empty(json!({"aliases": aliases, "priority": priority})));
    }
    networks.sort_keys();
    networks
}

fn published_port(config: &PortConfig) -> Value {
    without_empty(json!({
        "name": config.name,
        "target": config.target,
        "published": config.published,
        "protocol": port::protocol_name(config.protocol()),
        "mode": port::mode_name(config),
    }))
}

fn volume(project: &mut Project<'_>, mount: &Mount) -> Value {
    let is_named = mount.r#type() == Type::Volume && !mount.source.is_empty();
    let source = if is_named { project.declare_volume(mount) } else { mount.source.clone() };
    let recursion = [
        (mount.bind_nonrecursive, "disabled"),
        (mount.bind_read_only_nonrecursive, "writable"),
        (mount.bind_read_only_force_recursive, "readonly"),
    ];

    without_empty(json!({
        "type": mount.r#type().as_str(),
        "source": source,
        "target": mount.target,
        "read_only": mount.read_only,
        "bind": without_empty(json!({
            "propagation": mount.bind_propagation,
            "create_host_path": mount.bind_create_source,
            "recursive": recursion.into_iter().find_map(|(is_set, name)| is_set.then_some(name)),
        })),
        "volume": without_empty(json!({
            "nocopy": mount.volume_nocopy,
            "subpath": mount.volume_subpath,
            "labels": (!is_named).then_some(&mount.volume_labels).filter(|map| !map.is_empty()),
        })),
        "tmpfs": without_empty(json!({
            "size": mount.tmpfs_size_bytes,
            "mode": (mount.tmpfs_mode != 0).then(|| format!("0{:o}", mount.tmpfs_mode)),
        })),
        "image": without_empty(json!({"subpath": mount.image_subpath})),
    }))
}

fn short_tmpfs(mount: &Mount) -> String {
    let mut options = mount.tmpfs_options.clone();
    options
        .extend((mount.tmpfs_size_bytes != 0).then(|| format!("size={}", mount.tmpfs_size_bytes)));
    options.extend((mount.tmpfs_mode != 0).then(|| format!("mode={:o}", mount.tmpfs_mode)));
    options.extend(mount.read_only.then(|| "ro".to_owned()));
    format!("{}:{}", mount.target, options.join(","))
}

fn deploy(spec: &ServiceSpec, task: &TaskSpec) -> Value {
    let mode = spec.endpoint.as_ref().map(|endpoint| endpoint.mode());
    let requirements = task.resources.clone().unwrap_or_default();
    let placement = task.placement.clone().unwrap_or_default();
    let preferences = placement.preferences.iter().map(|item| json!({"spread": item.spread}));
    let restart = task.restart.as_ref().map(|restart| {
        without_empty(json!({
            "condition": restart_condition(restart.condition()),
            "delay": period(restart.delay),
            "max_attempts": restart.max_attempts,
            "window": period(restart.window),
        }))
    });

    let mut deploy = without_empty(json!({
        "mode": spec.is_global().then_some("global"),
        "endpoint_mode": mode.filter(|mode| *mode != EndpointMode::Vip).map(endpoint_mode),
        "labels": spec.annotations.as_ref().map(|annotations| user_labels(&annotations.labels)),
        "update_config": spec.update.as_ref().map(update_config),
        "rollback_config": spec.rollback.as_ref().map(update_config),
        "restart_policy": restart,
        "resources": without_empty(json!({
            "limits": requirements.limits.as_ref().map(resources),
            "reservations": requirements.reservations.as_ref().map(resources),
        })),
        "placement": without_empty(json!({
            "constraints": placement.constraints,
            "preferences": preferences.collect::<Value>(),
            "max_replicas_per_node": placement.max_replicas,
        })),
    }));
    if let Mode::Replicated(mode) = spec.mode() {
        deploy["replicas"] = mode.replicas.into();
    }
    deploy
}

fn update_config(config: &UpdateConfig) -> Value {
    let ratio = config.max_failure_ratio;
    let mut entry = without_empty(json!({
        "delay": period(config.delay),
        "monitor": period(config.monitor),
        "failure_action": failure_action(config.failure_action()),
        "max_failure_ratio": (ratio > 0.0).then(|| ratio.to_string()),
        "order": update_order(config.order()),
    }));
    // 0 means all at once, whereas the default is 1.
    entry["parallelism"] = config.parallelism.into();
    entry
}

fn resources(resources: &Resources) -> Value {
    let nanos = resources.nano_cpus;
    let cpus = format!("{}.{:09}", nanos / NANO_CPUS_PER_CPU, nanos % NANO_CPUS_PER_CPU);
    let discrete = resources.generic.iter().filter(|resource| resource.names.is_empty());
    let generic = discrete.map(|resource| {
        json!({"discrete_resource_spec": {"kind": resource.kind, "value": resource.count}})
    });

    without_empty(json!({
        "cpus": (nanos != 0).then(|| cpus.trim_end_matches('0').trim_end_matches('.')),
        "memory": resources.memory_bytes,
        "pids": resources.pids,
        "generic_resources": generic.collect::<Value>(),
    }))
}
