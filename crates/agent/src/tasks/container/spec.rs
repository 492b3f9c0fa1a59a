//! Converts a task spec to the engine's container spec. Expands templates and leaves defaults to
//! the engine. Performs no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use swarm_api::container::mount::Type;
use swarm_api::time::to_std;
use swarm_api::{
    AppArmorOptions, ContainerSpec, GenericResource, HealthConfig, LogDriver, Mount,
    SeccompOptions, TASK_LABEL, Task, app_armor_options, name, seccomp_options,
};
use swarm_dns::resolv_conf::{DnsOverrides, ResolvConf};
use swarm_engine::spec as engine;
use swarm_spec::hosts;
use swarm_template::{Context, Expander, TemplateError};

use super::access::to_engine_access;
use super::error::SpecError;
use super::files::FileBuilder;
use super::hook::to_engine_hook;
use super::resources::to_engine_resources;
use crate::assignment::Assignments;
use crate::networks::dns::dns_overrides;
use crate::tasks::lease;
use crate::tasks::shutdown_gate::DEPENDS_ON_LABEL;

/// Builds the container spec for `task`. The caller must add the network, the hosts entries and the
/// CDI devices.
pub fn container_spec(
    task: &Task,
    assignments: &Assignments,
    context: &Context,
    host_resolv_conf: &ResolvConf,
) -> Result<engine::ContainerSpec, SpecError> {
    let task_spec = task.spec.clone().unwrap_or_default();
    let spec = task_spec.container.clone().unwrap_or_default();
    let privileges = spec.privileges.clone().unwrap_or_default();
    let expander = &Expander::new(context);

    let mut env = Vec::new();
    for entry in &spec.env {
        env.push(expander.expand_env(entry)?);
    }
    env.extend(task.assigned_generic_resources.iter().map(generic_resource_env));

    let access = to_engine_access(&spec)?;
    let hostname = if !spec.hostname.is_empty() {
        Some(expand_hostname(&spec.hostname, expander)?)
    } else if uses_host_network(&task_spec) || access.uts == engine::Sharing::Host {
        Some(context.node_hostname.clone())
    } else {
        None
    };

    let mut cap_drop = spec.cap_drop.clone();
    cap_drop.extend(
        task.drops_net_raw.then(|| swarm_api::container::safe_defaults::NET_RAW.to_owned()),
    );

    let file_builder = FileBuilder { spec: &spec, assignments, expander, env: &env };
    Ok(engine::ContainerSpec {
        id_prefix: swarm_api::id::container_prefix(&task.id),
        name: task.full_name(),
        labels: labels(task, &spec, context),
        image: spec.image.clone(),
        entrypoint: entrypoint(&spec.command),
        cmd: spec.args.clone(),
        files: file_builder.build()?,
        secret_env: file_builder.secret_env()?,
        env,
        workdir: non_empty(&spec.dir),
        user: non_empty(&spec.user),
        groups: spec.groups.clone(),
        hostname,
        domainname: non_empty(&spec.domainname),
        annotations: spec.annotations.clone(),
        resolv_conf: resolv_conf(&spec, &task_spec, host_resolv_conf),
        mounts: spec
            .mounts
            .iter()
            .map(|mount| to_engine_mount(mount, expander))
            .collect::<Result<_, _>>()?,
        resources: to_engine_resources(&task_spec),
        cap_add: spec.cap_add.clone(),
        cap_drop,
        ulimits: spec.ulimits.iter().map(to_engine_ulimit).collect(),
        sysctls: spec.sysctls.clone(),
        read_only: spec.read_only,
        init: spec.init.unwrap_or(false),
        tty: spec.tty,
        stdin: spec.open_stdin,
        stop_signal: non_empty(&spec.stop_signal),
        stop_grace: spec.stop_grace_period.as_ref().map(to_std),
        post_start: spec.post_start.iter().map(to_engine_hook).collect(),
        pre_stop: spec.pre_stop.iter().map(to_engine_hook).collect(),
        healthcheck: spec.healthcheck.as_ref().map(to_engine_healthcheck),
        eager_health_checks: task.wakeable,
        oom_score_adj: i32::try_from(spec.oom_score_adj).ok().filter(|adj| *adj != 0),
        no_new_privileges: privileges.no_new_privileges,
        seccomp: to_engine_seccomp(privileges.seccomp.as_ref()),
        apparmor: privileges.apparmor.as_ref().and_then(to_engine_apparmor),
        log_config: log_config(task_spec.log_driver.clone().unwrap_or_default()),
        ..access
    })
}

/// Converts a protobuf string, which is empty if it is unset.
pub(super) fn non_empty(value: &str) -> Option<String> {
    if value.is_empty() { None } else { Some(value.to_owned()) }
}

/// Expands `template` and validates the result, because labels can contain arbitrary text.
fn expand_hostname(template: &str, expander: &Expander<'_>) -> Result<String, SpecError> {
    let name = expander.expand_name(template)?;
    match name::validate_container_hostname(&name) {
        Ok(()) => Ok(name),
        Err(_) => Err(SpecError::Invalid { field: "hostname", value: name }),
    }
}

/// Returns `None` to use the image's entrypoint. A single empty string clears the entrypoint.
fn entrypoint(command: &[String]) -> Option<Vec<String>> {
    match command {
        [] => None,
        [arg] if arg.is_empty() => Some(Vec::new()),
        args => Some(args.to_vec()),
    }
}

/// Formats the environment variable for an assigned generic resource:
/// `DOCKER_RESOURCE_GPU=UUID1,UUID2`, or the count for a discrete resource.
fn generic_resource_env(resource: &GenericResource) -> String {
    let value = if resource.names.is_empty() {
        resource.count.to_string()
    } else {
        resource.names.join(",")
    };
    format!("DOCKER_RESOURCE_{}={value}", resource.kind.to_uppercase())
}

/// Merges the user's labels with the Docker Swarm labels, which take precedence.
fn labels(task: &Task, spec: &ContainerSpec, context: &Context) -> BTreeMap<String, String> {
    let mut labels = spec.labels.clone();
    let service = task.service_annotations.as_ref().map_or("", |annotations| &annotations.name);
    for (key, value) in [
        ("com.docker.swarm.task", ""),
        (TASK_LABEL, &task.id),
        ("com.docker.swarm.task.name", &task.full_name()),
        ("com.docker.swarm.node.id", &context.node_id),
        ("com.docker.swarm.service.id", &task.service_id),
        ("com.docker.swarm.service.name", service),
    ] {
        labels.insert(key.into(), value.to_owned());
    }

    if task.restricted {
        labels.insert(crate::RESTRICTED_LABEL.into(), "true".into());
    }
    if !task.depends_on.is_empty() {
        labels.insert(DEPENDS_ON_LABEL.into(), task.depends_on.join(","));
    }
    if task.spec.as_ref().is_some_and(|spec| spec.singleton) {
        labels.insert(lease::SINGLETON_LABEL.into(), "true".into());
    }
    labels
}

/// Parses hosts entries of the form `IP NAME`. `node_address` is substituted for `host-gateway`.
pub fn parse_hosts(
    spec: &ContainerSpec,
    node_address: &str,
) -> Result<Vec<(IpAddr, String)>, SpecError> {
    let mut entries = Vec::new();
    for line in &spec.hosts {
        let Some(entry) = parse_host(line, node_address) else {
            return Err(SpecError::Invalid { field: "host entry", value: line.clone() });
        };
        entries.push(entry);
    }
    Ok(entries)
}

fn parse_host(line: &str, node_address: &str) -> Option<(IpAddr, String)> {
    let (ip, name) = hosts::split_entry(line)?;
    let ip = if ip == hosts::HOST_GATEWAY { node_address } else { ip };
    Some((ip.parse().ok()?, name))
}

/// Returns whether the task uses the host network, and therefore the host's hostname.
pub fn uses_host_network(task: &swarm_api::TaskSpec) -> bool {
    task.networks.first().is_some_and(|network| network.target == "host")
}

/// Returns the container's `resolv.conf`, or `None` to use the host's file.
fn resolv_conf(
    spec: &ContainerSpec,
    task: &swarm_api::TaskSpec,
    host_resolv_conf: &ResolvConf,
) -> Option<String> {
    let overrides = dns_overrides(&spec.dns.clone().unwrap_or_default());

    // A task without networks has no names to resolve in the cluster. If it specifies name servers,
    // it queries them directly, as in Docker.
    let has_name_servers = spec.dns.as_ref().is_some_and(|dns| !dns.nameservers.is_empty());
    let bypasses_resolver =
        uses_host_network(task) || (task.networks.is_empty() && has_name_servers);
    if !bypasses_resolver {
        return Some(host_resolv_conf.for_container(&overrides).to_string());
    }

    if overrides == DnsOverrides::default() && !host_resolv_conf.is_customized {
        return None;
    }
    Some(host_resolv_conf.for_host_network(&overrides).to_string())
}

fn to_engine_mount(mount: &Mount, expander: &Expander<'_>) -> Result<engine::Mount, SpecError> {
    let source = expander.expand_value(&mount.source)?;

    // A template can insert arbitrary text, such as a label, which must not escape the directory
    // that the spec names. A source without templates is taken as it is.
    let was_expanded = source != mount.source;
    let is_relative_bind = mount.r#type() == Type::Bind && !source.starts_with('/');
    let has_parent_component = source.split('/').any(|component| component == "..");
    if was_expanded && (is_relative_bind || has_parent_component) {
        return Err(SpecError::Invalid { field: "expanded mount source", value: source });
    }

    let read_only = mount.read_only;
    let kind = match mount.r#type() {
        Type::Bind => engine::MountKind::Bind {
            source: PathBuf::from(source),
            read_only,
            propagation: parse_propagation(&mount.bind_propagation)?,
            recursive: !mount.bind_nonrecursive,
        },
        Type::Volume => engine::MountKind::Volume {
            name: source,
            read_only,
            nocopy: mount.volume_nocopy,
            labels: expand_values(&mount.volume_labels, expander)?,
            driver: mount.volume_driver.clone(),
            options: expand_values(&mount.volume_driver_opts, expander)?,
        },
        Type::Image => engine::MountKind::Image { reference: source },
        Type::Tmpfs => {
            let mut options = mount.tmpfs_options.clone();
            if read_only {
                options.push("ro".to_owned());
            }
            engine::MountKind::Tmpfs {
                size: u64::try_from(mount.tmpfs_size_bytes).ok().filter(|size| *size > 0),
                mode: Some(mount.tmpfs_mode).filter(|mode| *mode > 0),
                options,
            }
        }
    };

    let subpath = match mount.r#type() {
        Type::Image => mount.image_subpath.as_str(),
        Type::Volume => &mount.volume_subpath,
        _ => "",
    };
    let options = engine::MountOptions {
        subpath: subpath.into(),
        create_source: mount.bind_create_source,
        writable_submounts: mount.bind_read_only_nonrecursive,
        ..engine::MountOptions::default()
    };

    let target = expander.expand_value(&mount.target)?;
    Ok(engine::Mount { options, ..engine::Mount::new(target, kind) })
}

fn expand_values(
    pairs: &BTreeMap<String, String>,
    expander: &Expander<'_>,
) -> Result<BTreeMap<String, String>, TemplateError> {
    pairs.iter().map(|(key, value)| Ok((key.clone(), expander.expand_value(value)?))).collect()
}

fn parse_propagation(text: &str) -> Result<engine::Propagation, SpecError> {
    let name = if text.is_empty() { "rprivate" } else { text };
    engine::Propagation::from_mount_option(name)
        .ok_or_else(|| SpecError::Invalid { field: "bind propagation", value: text.to_owned() })
}

fn to_engine_apparmor(options: &AppArmorOptions) -> Option<String> {
    match options.mode() {
        app_armor_options::Mode::Default => None,
        app_armor_options::Mode::Disabled => Some(swarm_engine::apparmor::UNCONFINED.to_owned()),
        app_armor_options::Mode::Profile => Some(options.profile.clone()),
    }
}

fn to_engine_seccomp(options: Option<&SeccompOptions>) -> engine::Seccomp {
    let Some(options) = options else { return engine::Seccomp::Default };
    match options.mode() {
        seccomp_options::Mode::Default => engine::Seccomp::Default,
        seccomp_options::Mode::Unconfined => engine::Seccomp::Unconfined,
        seccomp_options::Mode::Custom => engine::Seccomp::Profile(options.profile.clone()),
    }
}

fn to_engine_ulimit(limit: &swarm_api::Ulimit) -> engine::Ulimit {
    // -1 means unlimited, which the kernel represents as the maximum value.
    engine::Ulimit {
        name: limit.name.clone(),
        soft: u64::try_from(limit.soft).unwrap_or(u64::MAX),
        hard: u64::try_from(limit.hard).unwrap_or(u64::MAX),
    }
}

fn to_engine_healthcheck(config: &HealthConfig) -> engine::Healthcheck {
    engine::Healthcheck {
        test: config.test.clone(),
        interval: positive_duration(&config.interval),
        timeout: positive_duration(&config.timeout),
        start_period: positive_duration(&config.start_period),
        start_interval: positive_duration(&config.start_interval),
        retries: Some(config.retries).filter(|retries| *retries > 0),
    }
}

fn positive_duration(duration: &Option<prost_types::Duration>) -> Option<Duration> {
    duration.as_ref().map(to_std).filter(|duration| !duration.is_zero())
}

fn log_config(LogDriver { name, options }: LogDriver) -> engine::LogConfig {
    engine::LogConfig { driver: name, options, ..engine::LogConfig::default() }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use swarm_api::id::IdBuf;
    use swarm_api::{FileTarget, SecretReference, TaskSpec};

    fn task(spec: ContainerSpec) -> Task {
        Task {
            id: "t1".into(),
            slot: 1,
            spec: Some(TaskSpec { container: Some(spec), ..TaskSpec::default() }.into()),
            ..Task::default()
        }
    }

    #[test]
    fn relative_secret_target_is_under_run_secrets() {
        let assignments = Assignments {
            secrets: [(IdBuf::new("s1"), Arc::new(b"x".to_vec().into()))].into(),
            ..Assignments::default()
        };
        let reference = |target: &str| SecretReference {
            secret_id: "s1".into(),
            secret_name: "db".into(),
            file: Some(FileTarget { name: target.into(), mode: 0o400, ..Default::default() }),
            env: None,
        };
        let spec = ContainerSpec {
            secrets: vec![reference(""), reference("/etc/key")],
            ..Default::default()
        };
        let actual =
            container_spec(&task(spec), &assignments, &Context::default(), &ResolvConf::default())
                .unwrap();
        let targets: Vec<_> = actual.files.iter().map(|f| f.target.display().to_string()).collect();
        assert_eq!(targets, ["/run/secrets/db", "/etc/key"]);
    }

    #[test]
    fn host_network_uses_host_resolv_conf() {
        let mut task = task(ContainerSpec::default());
        let host =
            swarm_api::NetworkAttachmentConfig { target: "host".into(), ..Default::default() };
        task.spec.as_mut().unwrap().networks.push(host);
        let actual = container_spec(
            &task,
            &Assignments::default(),
            &Context::default(),
            &ResolvConf::default(),
        )
        .unwrap();
        assert_eq!(actual.resolv_conf, None);
    }

    #[test]
    fn converts_privileges() {
        let mut privileges = swarm_api::Privileges::default();
        for option in ["no-new-privileges", "seccomp=unconfined", "apparmor=web"] {
            privileges.apply_option(option, |_| Ok(String::new())).unwrap();
        }
        let build = |privileges| {
            let spec = ContainerSpec { privileges, ..Default::default() };
            let (assignments, context) = (Assignments::default(), Context::default());
            container_spec(&task(spec), &assignments, &context, &ResolvConf::default()).unwrap()
        };
        let custom = build(Some(privileges));
        assert!(custom.no_new_privileges);
        assert_eq!(custom.seccomp, engine::Seccomp::Unconfined);
        assert_eq!(custom.apparmor.as_deref(), Some("web"));
        let plain = build(None);
        assert!(!plain.no_new_privileges && plain.apparmor.is_none());
        assert_eq!(plain.seccomp, engine::Seccomp::Default);
    }

    #[test]
    fn missing_secret_error_includes_name() {
        let reference = SecretReference { secret_name: "db".into(), ..Default::default() };
        let spec = ContainerSpec { secrets: vec![reference], ..Default::default() };
        let actual = container_spec(
            &task(spec),
            &Assignments::default(),
            &Context::default(),
            &ResolvConf::default(),
        );
        assert_eq!(actual.unwrap_err().to_string(), "secret db is not available on this node");
    }

    #[test]
    fn expands_templated_config() {
        let data = |text: &str| Arc::new(text.as_bytes().to_vec().into());
        let template = "{{.Task.Slot}} {{env \"X\"}} {{secret \"key\"}}";
        let assignments = Assignments {
            secrets: [(IdBuf::new("s1"), data("s3cret"))].into(),
            configs: [(IdBuf::new("c1"), data(template)), (IdBuf::new("c2"), data(template))]
                .into(),
            config_templates: [IdBuf::new("c1")].into(),
            ..Assignments::default()
        };
        let file = |name: &str| Some(FileTarget { name: name.into(), ..Default::default() });
        let config = |id: &str| swarm_api::ConfigReference {
            config_id: id.into(),
            config_name: id.into(),
            file: file(&format!("/{id}")),
        };
        let secret = SecretReference {
            secret_id: "s1".into(),
            secret_name: "s1".into(),
            file: file("key"),
            env: None,
        };
        let spec = ContainerSpec {
            env: vec!["X=slot {{.Task.Slot}}".into()],
            secrets: vec![secret],
            configs: vec![config("c1"), config("c2")],
            ..Default::default()
        };
        let context = Context { task_slot: "3".into(), ..Context::default() };
        let actual =
            container_spec(&task(spec), &assignments, &context, &ResolvConf::default()).unwrap();
        let text = |index: usize| String::from_utf8(actual.files[index].data.to_vec()).unwrap();
        assert_eq!(text(1), "3 slot 3 s3cret");
        assert_eq!(text(2), template);
    }

    #[test]
    fn expanded_mount_source_rejects_parent_component() {
        let source = "/tenants/{{.Service.Labels.dir}}".to_owned();
        let bind = Mount { r#type: Type::Bind.into(), source, ..Mount::default() };
        for (dir, is_valid) in [("a..b", true), ("..", false), ("a/../../etc", false)] {
            let service_labels = [("dir".to_owned(), dir.to_owned())].into();
            let context = Context { service_labels, ..Context::default() };
            assert_eq!(to_engine_mount(&bind, &Expander::new(&context)).is_ok(), is_valid, "{dir}");
        }
    }

    #[test]
    fn env_mounts_and_files_share_template_budget() {
        let label = "{{.Service.Labels.a}}";
        let service_labels = [("a".to_owned(), "x".repeat(1_500_000))].into();
        let context = Context { service_labels, ..Context::default() };
        let assignments = Assignments {
            configs: [(IdBuf::new("c"), Arc::new(label.as_bytes().to_vec().into()))].into(),
            config_templates: [IdBuf::new("c")].into(),
            ..Assignments::default()
        };
        let mut spec = ContainerSpec {
            env: vec![format!("A={label}")],
            mounts: vec![Mount { target: label.into(), ..Mount::default() }],
            ..Default::default()
        };
        let create =
            |spec| container_spec(&task(spec), &assignments, &context, &ResolvConf::default());
        assert!(create(spec.clone()).is_ok());
        spec.configs
            .push(swarm_api::ConfigReference { config_id: "c".into(), ..Default::default() });
        let error = create(spec).map(drop).unwrap_err().to_string();
        assert!(error.contains("exceed their limit"), "{error}");
    }

    #[test]
    fn host_gateway_resolves_to_node_address() {
        let lines = ["host-gateway docker.internal", "10.0.0.1 db"].map(str::to_owned);
        let spec = ContainerSpec { hosts: lines.into(), ..Default::default() };
        let actual = parse_hosts(&spec, "192.0.2.7").unwrap();
        let entries: Vec<String> = actual.iter().map(|(ip, name)| format!("{ip} {name}")).collect();
        assert_eq!(entries, ["192.0.2.7 docker.internal", "10.0.0.1 db"]);
    }

    #[test]
    fn expands_templates_and_overrides_swarm_labels() {
        let spec = ContainerSpec {
            env: vec!["SLOT={{.Task.Slot}}".into()],
            labels: [("com.docker.swarm.task.id".to_owned(), "mine".to_owned())].into(),
            ..Default::default()
        };
        let context = Context { task_slot: "1".into(), ..Context::default() };
        let mut task = task(spec);
        let claim = |kind: &str, count, names: &[&str]| {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            GenericResource { kind: kind.into(), count, names }
        };
        task.assigned_generic_resources = vec![claim("gpu", 0, &["A", "B"]), claim("ssd", 2, &[])];
        let actual =
            container_spec(&task, &Assignments::default(), &context, &ResolvConf::default())
                .unwrap();
        assert_eq!(actual.env, ["SLOT=1", "DOCKER_RESOURCE_GPU=A,B", "DOCKER_RESOURCE_SSD=2"]);
        assert_eq!(actual.labels["com.docker.swarm.task.id"], "t1");
        assert_eq!(actual.resolv_conf.unwrap(), "nameserver 127.0.0.11\noptions ndots:0\n");
    }
}
