//! Container spec JSON.

use serde_json::{Value, json};
use swarm_api::{
    AppArmorOptions, ContainerSpec, DnsConfig, DockerSocket, FileTarget, HealthConfig, HostAccess,
    Mount, Privileges, SeccompOptions, Userns, app_armor_options, docker_socket, mount,
    seccomp_options, userns,
};

use crate::{ObjectBuilder, base64, list, map, nanos};

pub(super) fn container(c: &ContainerSpec) -> Value {
    let ulimits = list(&c.ulimits, |u| json!({"Name": u.name, "Soft": u.soft, "Hard": u.hard}));
    let secret = |s: &swarm_api::SecretReference| {
        file("Secret", &s.secret_id, &s.secret_name, s.file.as_ref())
    };
    let config = |s: &swarm_api::ConfigReference| {
        file("Config", &s.config_id, &s.config_name, s.file.as_ref())
    };
    ObjectBuilder::default()
        .set("Image", c.image.as_str())
        .opt("Labels", map(&c.labels))
        .opt("Command", c.command.clone())
        .opt("Args", c.args.clone())
        .opt("Hostname", c.hostname.as_str())
        .opt("Env", c.env.clone())
        .opt("Dir", c.dir.as_str())
        .opt("User", c.user.as_str())
        .opt("Groups", c.groups.clone())
        .some("Privileges", c.privileges.as_ref().map(privileges))
        .opt("UsernsMode", userns_mode(c.userns()))
        .opt("DockerSocket", docker_access(c.docker_socket()))
        .opt("HostAccess", c.host_access.as_ref().map(host_access))
        .some("Init", c.init)
        .opt("StopSignal", c.stop_signal.as_str())
        .opt("TTY", c.tty)
        .opt("OpenStdin", c.open_stdin)
        .opt("ReadOnly", c.read_only)
        .opt("Mounts", list(&c.mounts, mount_json))
        .some("StopGracePeriod", c.stop_grace_period.as_ref().map(|grace| nanos(Some(grace))))
        .some("Healthcheck", c.healthcheck.as_ref().map(health))
        .opt("Hosts", c.hosts.clone())
        .some("DNSConfig", c.dns.as_ref().map(dns))
        .opt("Secrets", list(&c.secrets, secret))
        .opt("Configs", list(&c.configs, config))
        .set("Isolation", "default")
        .opt("Sysctls", map(&c.sysctls))
        .opt("CapabilityAdd", c.cap_add.clone())
        .opt("CapabilityDrop", c.cap_drop.clone())
        .opt("Ulimits", ulimits)
        .opt("OomScoreAdj", c.oom_score_adj)
        .build()
}

/// Converts the host access settings, an extension that Docker services do not support.
fn host_access(access: &HostAccess) -> Value {
    let devices: Vec<String> =
        access.devices.iter().map(swarm_api::host_access::format_device).collect();
    ObjectBuilder::default()
        .opt("Privileged", access.privileged)
        .opt("Devices", devices)
        .opt("HostPID", access.pid)
        .opt("HostIPC", access.ipc)
        .build()
}

/// Returns the name of the user namespace mode, or `None` for the default.
pub fn userns_mode(userns: Userns) -> Option<&'static str> {
    (userns != Userns::Default).then(|| userns::as_str(userns))
}

/// Returns the name of the access mode for a mounted Docker socket, or `None` for the default.
fn docker_access(access: DockerSocket) -> Option<&'static str> {
    (access != DockerSocket::Default).then(|| docker_socket::as_str(access))
}

fn dns(dns: &DnsConfig) -> Value {
    ObjectBuilder::default()
        .opt("Nameservers", dns.nameservers.clone())
        .opt("Search", dns.search.clone())
        .opt("Options", dns.options.clone())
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
        .opt("Profile", base64(options.profile.as_bytes()))
        .build()
}

fn app_armor(options: &AppArmorOptions) -> Value {
    let mode = match options.mode() {
        app_armor_options::Mode::Default => "default",
        app_armor_options::Mode::Disabled => "disabled",
        app_armor_options::Mode::Profile => "profile",
    };
    ObjectBuilder::default().set("Mode", mode).opt("Profile", options.profile.as_str()).build()
}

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

fn health(h: &HealthConfig) -> Value {
    ObjectBuilder::default()
        .opt("Test", h.test.clone())
        .opt("Interval", nanos(h.interval.as_ref()))
        .opt("Timeout", nanos(h.timeout.as_ref()))
        .opt("StartPeriod", nanos(h.start_period.as_ref()))
        .opt("StartInterval", nanos(h.start_interval.as_ref()))
        .opt("Retries", h.retries)
        .build()
}

fn mount_json(m: &Mount) -> Value {
    let kind = match m.r#type() {
        mount::Type::Volume => "volume",
        mount::Type::Bind => "bind",
        mount::Type::Tmpfs => "tmpfs",
    };
    let bind = ObjectBuilder::default()
        .opt("Propagation", m.bind_propagation.as_str())
        .opt("NonRecursive", m.bind_nonrecursive)
        .build();
    let tmpfs = ObjectBuilder::default()
        .opt("SizeBytes", m.tmpfs_size_bytes)
        .opt("Mode", m.tmpfs_mode)
        .opt("Options", tmpfs_options(&m.tmpfs_options))
        .build();
    ObjectBuilder::default()
        .set("Type", kind)
        .opt("Source", m.source.as_str())
        .set("Target", m.target.as_str())
        .opt("ReadOnly", m.read_only)
        .opt("BindOptions", bind)
        .some("VolumeOptions", volume(m))
        .opt("TmpfsOptions", tmpfs)
        .build()
}

/// Converts the volume options. Docker clients include `DriverConfig`, even if empty, whenever any option is set.
fn volume(m: &Mount) -> Option<Value> {
    let driver = ObjectBuilder::default()
        .opt("Name", m.volume_driver.as_str())
        .opt("Options", map(&m.volume_driver_opts))
        .build();
    let options = ObjectBuilder::default()
        .opt("NoCopy", m.volume_nocopy)
        .opt("Labels", map(&m.volume_labels));
    let is_default = driver == json!({}) && !m.volume_nocopy && m.volume_labels.is_empty();
    (!is_default).then(|| options.set("DriverConfig", driver).build())
}

/// Converts tmpfs options to `[key, value]` or `[key]` arrays.
fn tmpfs_options(options: &[String]) -> Value {
    let split_option = |option: &String| option.splitn(2, '=').map(Value::from).collect::<Vec<_>>();
    list(options, |option| split_option(option).into())
}
