//! Classifies the fields of a container spec. See the parent module for the rules.

use std::collections::BTreeMap;

use swarm_api::container::mount::Type;
use swarm_api::container::{host_access, userns};
use swarm_api::stack::policy::PermissionKind;
use swarm_api::*;

use super::{MAX_LOCKED_BYTES, Need};

/// Capabilities that every container has, as with Docker.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// Prefixes of the sysctls that belong to the container's network, IPC or UTS namespace.
const NAMESPACED_SYSCTLS: [&str; 6] =
    ["net.", "fs.mqueue.", "kernel.msg", "kernel.sem", "kernel.shm", "kernel.domainname"];
/// Mount options of a tmpfs volume that neither change the kind of mount nor enable devices.
const TMPFS_OPTIONS: [&str; 12] = [
    "exec",
    "gid",
    "mode",
    "noatime",
    "nodev",
    "noexec",
    "nosuid",
    "nr_inodes",
    "ro",
    "rw",
    "size",
    "uid",
];

/// Returns the permissions that a container needs.
pub(super) fn needs(container: &ContainerSpec) -> Vec<Need> {
    let ContainerSpec {
        // The managers decide which images an operator may run.
        image: _,
        labels: _,
        command: _,
        args: _,
        // Any hostname is allowed, because its DNS record is visible only within the stack.
        hostname: _,
        env: _,
        dir: _,
        user: _,
        groups: _,
        init: _,
        tty: _,
        open_stdin: _,
        read_only: _,
        stop_signal: _,
        stop_grace_period: _,
        mounts,
        post_start,
        pre_stop,
        // They run with the rights of the container.
        checks: _,
        secrets,
        configs,
        hosts: _,
        dns,
        healthcheck,
        sysctls,
        cap_add,
        cap_drop: _,
        ulimits,
        oom_score_adj,
        privileges,
        userns: _,
        docker_socket: _,
        host_access,
        domainname: _,
        annotations,
        // Classified in the `cgroup` module.
        cgroup: _,
        pull_policy: _,
        // Joining a shareable namespace is host access.
        ipc_mode: _,
        // The managers compare it with the runtime of the stack's policy.
        runtime,
    } = container;

    allow_files(secrets, configs);
    if let Some(DnsConfig { nameservers: _, search: _, options: _ }) = dns {}
    healthcheck.iter().for_each(allow_healthcheck);

    let mut host_access_reasons: Vec<String> =
        host_access.iter().filter_map(describe_host_access).collect();
    host_access_reasons.extend(mounts.iter().filter_map(restricted_mount));
    host_access_reasons.extend(post_start.iter().chain(pre_stop).filter_map(restricted_hook));
    host_access_reasons.extend(sysctls.keys().filter_map(|name| restricted_sysctl(name)));
    // A runtime takes settings from annotations, such as gVisor's `dev.gvisor.spec.mount.*`.
    // Otherwise only the hooks of CDI devices read them, and devices are host access.
    if !annotations.is_empty() && swarm_api::container::runtime::is_external(runtime) {
        host_access_reasons.push(format!("annotations for runtime {runtime}"));
    }
    if *oom_score_adj < 0 {
        host_access_reasons.push("a negative OOM score".into());
    }
    host_access_reasons.extend(match container.docker_socket() {
        DockerSocket::Default | DockerSocket::ReadOnly | DockerSocket::Off => None,
        DockerSocket::Full => Some("full access to the Docker API".into()),
    });

    // A private user namespace confines added capabilities and system calls, unless the kernel has
    // a flaw. They then need only a permission of their own.
    let weakened = weakened_confinement(cap_add, privileges.as_ref());
    host_access_reasons.extend(match container.userns() {
        Userns::Private => None,
        Userns::Default | Userns::Auto => {
            weakened.first().map(|need| format!("{} without --userns private", need.setting))
        }
        Userns::Host => Some("the host's user namespace".into()),
    });

    let mut needs = Vec::new();
    for reason in host_access_reasons {
        needs.push(Need::new(PermissionKind::HostAccess, reason));
    }
    needs.extend(weakened);
    needs.extend(ulimits.iter().filter_map(ulimit_need));
    needs
}

fn describe_host_access(access: &HostAccess) -> Option<String> {
    // Every field is host access.
    let is_set = *access != HostAccess::default();
    is_set.then(|| access.enabled_options().collect::<Vec<_>>().join(", "))
}

/// Returns the settings that make a container's confinement weaker than the default.
fn weakened_confinement(cap_add: &[String], privileges: Option<&Privileges>) -> Vec<Need> {
    let mut needs = Vec::new();
    for capability in cap_add {
        let name = userns::normalize_capability(capability);
        if !DEFAULT_CAPABILITIES.contains(&name.as_str()) {
            needs.push(Need::named(PermissionKind::Capability, &name));
        }
    }

    if privileges.is_some_and(has_custom_profile) {
        needs.push(Need::new(PermissionKind::SecurityProfiles, "a seccomp or AppArmor profile"));
    }
    needs
}

fn has_custom_profile(privileges: &Privileges) -> bool {
    let Privileges { no_new_privileges: _, seccomp, apparmor, selinux_disabled: _ } = privileges;
    let has_seccomp = seccomp.as_ref().is_some_and(|SeccompOptions { mode, profile }| {
        *mode != i32::from(seccomp_options::Mode::Default) || !profile.is_empty()
    });
    let has_apparmor = apparmor.as_ref().is_some_and(|AppArmorOptions { mode, profile }| {
        *mode != i32::from(app_armor_options::Mode::Default) || !profile.is_empty()
    });
    has_seccomp || has_apparmor
}

/// Returns a description of the hook if it is host access.
fn restricted_hook(hook: &Hook) -> Option<String> {
    let Hook { command: _, user: _, privileged, dir: _, env: _, timeout: _ } = hook;
    privileged.then(|| host_access::PRIVILEGED_HOOK.into())
}

/// Returns a description of the mount if it is host access.
fn restricted_mount(mount: &Mount) -> Option<String> {
    let Mount {
        r#type: _,
        // The managers check that the stack owns the volume.
        source: _,
        target,
        read_only: _,
        bind_propagation: _,
        bind_nonrecursive: _,
        bind_create_source: _,
        bind_read_only_nonrecursive: _,
        bind_read_only_force_recursive: _,
        // Nodes resolve the subpath beneath the volume or image.
        volume_subpath: _,
        image_subpath: _,
        volume_nocopy: _,
        volume_labels: _,
        volume_driver,
        volume_driver_opts,
        tmpfs_size_bytes: _,
        tmpfs_mode: _,
        tmpfs_options: _,
    } = mount;
    match mount.r#type() {
        Type::Tmpfs => None,
        // The managers decide which images an operator may use.
        Type::Image => None,
        // A plugin runs as root, and its options can select any storage that the node can reach.
        Type::Volume if !swarm_api::container::mount::is_local_driver(volume_driver) => {
            Some(format!("a volume of the plugin {volume_driver} at {target}"))
        }
        Type::Volume if is_plain_or_tmpfs(volume_driver_opts) => None,
        // File servers authenticate the node rather than the stack, so any stack could reach
        // another stack's data.
        Type::Volume => Some(format!("a volume with a device or network share at {target}")),
        Type::Bind => Some(format!("a bind mount at {target}")),
    }
}

/// Returns whether the options describe a plain volume or a tmpfs. Templated mount options are
/// rejected, because they can expand to any value.
fn is_plain_or_tmpfs(options: &BTreeMap<String, String>) -> bool {
    if options.is_empty() {
        return true;
    }

    let is_tmpfs = options.get("type").is_some_and(|kind| kind == "tmpfs");
    is_tmpfs
        && options.iter().all(|(key, value)| match key.as_str() {
            "type" | "device" => true,
            "o" => !value.contains("{{") && value.split(',').all(is_tmpfs_option),
            _ => false,
        })
}

fn is_tmpfs_option(option: &str) -> bool {
    let name = option.split_once('=').map_or(option, |(name, _)| name).trim();
    name.is_empty() || TMPFS_OPTIONS.contains(&name)
}

fn restricted_sysctl(name: &str) -> Option<String> {
    let is_namespaced = NAMESPACED_SYSCTLS.iter().any(|prefix| name.starts_with(prefix));
    (!is_namespaced || name.contains('/')).then(|| format!("sysctl {name}"))
}

fn ulimit_need(limit: &Ulimit) -> Option<Need> {
    let Ulimit { name, soft, hard } = limit;
    match name.to_ascii_lowercase().as_str() {
        "as" | "core" | "cpu" | "data" | "fsize" | "locks" | "nofile" | "nproc" | "rss"
        | "rttime" | "sigpending" | "stack" => None,
        "memlock" | "msgqueue" => {
            // A negative value means unlimited.
            let is_bounded = [soft, hard].iter().all(|n| (0..=MAX_LOCKED_BYTES).contains(*n));
            let setting = format!("ulimit {name} above {MAX_LOCKED_BYTES}");
            (!is_bounded).then(|| Need::new(PermissionKind::Limits, setting))
        }
        // `nice` and `rtprio` let the container starve the node's own processes.
        _ => Some(Need::new(PermissionKind::HostAccess, format!("ulimit {name}"))),
    }
}

/// Allows any secret and config references. The managers check that the stack owns the referenced
/// objects.
fn allow_files(secrets: &[SecretReference], configs: &[ConfigReference]) {
    for SecretReference { secret_id: _, secret_name: _, file, env } in secrets {
        if let Some(FileTarget { name: _, uid: _, gid: _, mode: _ }) = file {}
        if let Some(EnvTarget { name: _, from_dotenv: _ }) = env {}
    }
    for ConfigReference { config_id: _, config_name: _, file: _ } in configs {}
}

/// Allows any health check. The destructuring forces new fields to be classified.
fn allow_healthcheck(config: &HealthConfig) {
    let HealthConfig {
        test: _,
        interval: _,
        timeout: _,
        start_period: _,
        start_interval: _,
        retries: _,
    } = config;
}
