//! Container spec JSON.

use serde_json::{Value, json};
use swarm_api::{
    AppArmorOptions, ContainerSpec, DnsConfig, DockerSocket, FileTarget, HealthConfig, HostAccess,
    Mount, Privileges, SeccompOptions, Userns, app_armor_options, docker_socket, mount,
    seccomp_options, userns,
};

use crate::{ObjectBuilder, base64, duration_nanos, map_to_json, to_json_array};

pub(super) fn container(c: &ContainerSpec) -> Value {
    let ulimits =
        to_json_array(&c.ulimits, |u| json!({"Name": u.name, "Soft": u.soft, "Hard": u.hard}));
    let secret = |s: &swarm_api::SecretReference| {
        file("Secret", &s.secret_id, &s.secret_name, s.file.as_ref())
    };
    let config = |s: &swarm_api::ConfigReference| {
        file("Config", &s.config_id, &s.config_name, s.file.as_ref())
    };
    ObjectBuilder::default()
        .set("Image", c.image.as_str())
        .set_non_empty("Labels", map_to_json(&c.labels))
        .set_non_empty("Command", c.command.clone())
        .set_non_empty("Args", c.args.clone())
        .set_non_empty("Hostname", c.hostname.as_str())
        .set_non_empty("Env", c.env.clone())
        .set_non_empty("Dir", c.dir.as_str())
        .set_non_empty("User", c.user.as_str())
        .set_non_empty("Groups", c.groups.clone())
        .set_some("Privileges", c.privileges.as_ref().map(privileges))
        .set_non_empty("UsernsMode", userns_mode(c.userns()))
        .set_non_empty("DockerSocket", docker_socket_mode(c.docker_socket()))
        .set_non_empty("HostAccess", c.host_access.as_ref().map(host_access))
        .set_some("Init", c.init)
        .set_non_empty("StopSignal", c.stop_signal.as_str())
        .set_non_empty("TTY", c.tty)
        .set_non_empty("OpenStdin", c.open_stdin)
        .set_non_empty("ReadOnly", c.read_only)
        .set_non_empty("Mounts", to_json_array(&c.mounts, mount_json))
        .set_some(
            "StopGracePeriod",
            c.stop_grace_period.as_ref().map(|grace| duration_nanos(Some(grace))),
        )
        .set_some("Healthcheck", c.healthcheck.as_ref().map(healthcheck))
        .set_non_empty("Hosts", c.hosts.clone())
        .set_some("DNSConfig", c.dns.as_ref().map(dns))
        .set_non_empty("Secrets", to_json_array(&c.secrets, secret))
        .set_non_empty("Configs", to_json_array(&c.configs, config))
        .set("Isolation", "default")
        .set_non_empty("Sysctls", map_to_json(&c.sysctls))
        .set_non_empty("CapabilityAdd", c.cap_add.clone())
        .set_non_empty("CapabilityDrop", c.cap_drop.clone())
        .set_non_empty("Ulimits", ulimits)
        .set_non_empty("OomScoreAdj", c.oom_score_adj)
        .build()
}

/// Converts the host access settings, an extension that Docker services do not support.
fn host_access(access: &HostAccess) -> Value {
    let devices: Vec<String> =
        access.devices.iter().map(swarm_api::host_access::format_device).collect();
    ObjectBuilder::default()
        .set_non_empty("Privileged", access.privileged)
        .set_non_empty("Devices", devices)
        .set_non_empty("HostPID", access.pid)
        .set_non_empty("HostIPC", access.ipc)
        .build()
}

/// Returns the name of the user namespace mode, or `None` for the default.
pub fn userns_mode(userns: Userns) -> Option<&'static str> {
    (userns != Userns::Default).then(|| userns::as_str(userns))
}

/// Returns the name of the access mode for a mounted Docker socket, or `None` for the default.
fn docker_socket_mode(access: DockerSocket) -> Option<&'static str> {
    (access != DockerSocket::Default).then(|| docker_socket::as_str(access))
}

fn dns(dns: &DnsConfig) -> Value {
    ObjectBuilder::default()
        .set_non_empty("Nameservers", dns.nameservers.clone())
        .set_non_empty("Search", dns.search.clone())
        .set_non_empty("Options", dns.options.clone())
        .build()
}

/// Converts the privileges. Docker always includes every field.
fn privileges(p: &Privileges) -> Value {
    let selinux = p
        .selinux_disabled
        .then(|| json!({"Disable": true, "User": "", "Role": "", "Type": "", "Level": ""}));
    ObjectBuilder::default()
        .set("CredentialSpec", Value::Null)
        .set("SELinuxContext", selinux)
        .set("Seccomp", p.seccomp.as_ref().map(seccomp))
        .set("AppArmor", p.apparmor.as_ref().map(app_armor))
        .set("NoNewPrivileges", p.no_new_privileges)
        .build()
}

fn seccomp(options: &SeccompOptions) -> Value {
    let mode = match options.mode() {
        seccomp_options::Mode::Default => "default",
        seccomp_options::Mode::Unconfined => "unconfined",
        seccomp_options::Mode::Custom => "custom",
    };
    ObjectBuilder::default()
        .set("Mode", mode)
        .set_non_empty("Profile", base64(options.profile.as_bytes()))
        .build()
}

fn app_armor(options: &AppArmorOptions) -> Value {
    let mode = match options.mode() {
        app_armor_options::Mode::Default => "default",
        app_armor_options::Mode::Disabled => "disabled",
        app_armor_options::Mode::Profile => "profile",
    };
    ObjectBuilder::default()
        .set("Mode", mode)
        .set_non_empty("Profile", options.profile.as_str())
        .build()
}

/// Converts a secret or config reference. `kind` is `Secret` or `Config`.
fn file(kind: &str, id: &str, name: &str, target: Option<&FileTarget>) -> Value {
    let target = target.cloned().unwrap_or_default();
    let file =
        json!({"Name": target.name, "UID": target.uid, "GID": target.gid, "Mode": target.mode});
    ObjectBuilder::default()
        .set("File", file)
        .set(&format!("{kind}ID"), id)
        .set(&format!("{kind}Name"), name)
        .build()
}

fn healthcheck(h: &HealthConfig) -> Value {
    ObjectBuilder::default()
        .set_non_empty("Test", h.test.clone())
        .set_non_empty("Interval", duration_nanos(h.interval.as_ref()))
        .set_non_empty("Timeout", duration_nanos(h.timeout.as_ref()))
        .set_non_empty("StartPeriod", duration_nanos(h.start_period.as_ref()))
        .set_non_empty("StartInterval", duration_nanos(h.start_interval.as_ref()))
        .set_non_empty("Retries", h.retries)
        .build()
}

/// Converts a mount of a service or standalone container.
pub fn mount_json(m: &Mount) -> Value {
    let kind = match m.r#type() {
        mount::Type::Volume => "volume",
        mount::Type::Bind => "bind",
        mount::Type::Tmpfs => "tmpfs",
    };
    let bind = ObjectBuilder::default()
        .set_non_empty("Propagation", m.bind_propagation.as_str())
        .set_non_empty("NonRecursive", m.bind_nonrecursive)
        .build();
    let tmpfs = ObjectBuilder::default()
        .set_non_empty("SizeBytes", m.tmpfs_size_bytes)
        .set_non_empty("Mode", m.tmpfs_mode)
        .set_non_empty("Options", tmpfs_options(&m.tmpfs_options))
        .build();
    ObjectBuilder::default()
        .set("Type", kind)
        .set_non_empty("Source", m.source.as_str())
        .set("Target", m.target.as_str())
        .set_non_empty("ReadOnly", m.read_only)
        .set_non_empty("BindOptions", bind)
        .set_some("VolumeOptions", volume_options(m))
        .set_non_empty("TmpfsOptions", tmpfs)
        .build()
}

/// Converts the volume options. Docker clients include `DriverConfig`, even if empty, whenever any option is set.
fn volume_options(m: &Mount) -> Option<Value> {
    let driver = ObjectBuilder::default()
        .set_non_empty("Name", m.volume_driver.as_str())
        .set_non_empty("Options", map_to_json(&m.volume_driver_opts))
        .build();
    let options = ObjectBuilder::default()
        .set_non_empty("NoCopy", m.volume_nocopy)
        .set_non_empty("Labels", map_to_json(&m.volume_labels));
    let is_default = driver == json!({}) && !m.volume_nocopy && m.volume_labels.is_empty();
    (!is_default).then(|| options.set("DriverConfig", driver).build())
}

/// Converts tmpfs options to `[key, value]` or `[key]` arrays.
fn tmpfs_options(options: &[String]) -> Value {
    let split_option = |option: &String| option.splitn(2, '=').map(Value::from).collect::<Vec<_>>();
    to_json_array(options, |option| split_option(option).into())
}
