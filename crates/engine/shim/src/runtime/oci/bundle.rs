//! The `config.json` of a bundle, and the `process` object that `exec` takes:
//! <https://github.com/opencontainers/runtime-spec/blob/v1.0.2/config.md>.
//!
//! Resource limits are omitted, because the shim has already written them to the cgroup.

use std::collections::HashSet;
use std::io;
use std::path::Path;

use nix::sys::statvfs::{FsFlags, statvfs};
use serde_json::{Value, json};

use crate::error::{Context, OperationError};
use crate::oci_runtime::{OciRuntime, find_init};
use crate::plan::{Devices, Plan, SeccompFilter, ShmSource};
use crate::profile::device;
use crate::profile::seccomp::{Condition, allow_rules};
use crate::runtime::setup::config;
use crate::runtime::setup::mounts::StagedMount;
use crate::runtime::user::User;
use crate::spec::Sharing;

/// Path of the init program in the container. `/dev` is a tmpfs, so the mount hides no file of the
/// image.
const INIT_PATH: &str = "/dev/init";

/// Returns the configuration of a container whose root filesystem is mounted at `root`.
pub fn config(
    plan: &Plan,
    user: &User,
    env: &[String],
    root: &Path,
    staged: &[StagedMount],
) -> Result<Value, OperationError> {
    let mut mounts = system_mounts(plan);
    if plan.runtime.as_ref().is_some_and(OciRuntime::is_gvisor) {
        mounts.push(tmp_placeholder());
    }
    for mount in staged {
        mounts.push(bind_mount(&mount.source, &mount.target)?);
    }

    let mut config = config::render(plan, user, root);
    config["process"] = process(plan, user, env);
    if plan.init {
        let program = find_init().ok_or_else(|| io::Error::from(io::ErrorKind::NotFound));
        let program = program.context("failed to find init program")?;
        mounts.push(mount(&program, Path::new(INIT_PATH), "bind", "bind,ro,nosuid,nodev"));

        let mut args = vec![INIT_PATH, "--"];
        args.extend(plan.args.iter().map(String::as_str));
        config["process"]["args"] = json!(args);
    }
    config["mounts"] = mounts.into();

    let restricted = plan.restricted_paths.with_defaults(plan.system_paths);
    let linux = &mut config["linux"];
    linux["maskedPaths"] = restricted.masked.unwrap_or_default().into();
    linux["readonlyPaths"] = restricted.read_only.unwrap_or_default().into();
    linux["devices"] = device_nodes(plan).into();
    linux["resources"] = json!({ "devices": device_rules(plan) });
    if plan.seccomp == SeccompFilter::Default {
        linux["seccomp"] = default_seccomp(&plan.capabilities);
    }
    Ok(config)
}

/// Returns the description of a process that runs the command of `plan`.
pub fn process(plan: &Plan, user: &User, env: &[String]) -> Value {
    let mut rlimits = Vec::new();
    for limit in &plan.ulimits {
        let kind = format!("RLIMIT_{}", limit.name.to_uppercase());
        rlimits.push(json!({ "type": kind, "soft": limit.soft, "hard": limit.hard }));
    }

    // Linux clears the capabilities of other users at `execve`, but gVisor would keep them.
    let held: &[String] = if user.uid == 0 { &plan.capabilities } else { &[] };
    let mut process = json!({
        "terminal": plan.terminal.is_some(),
        "user": { "uid": user.uid, "gid": user.gid, "additionalGids": user.groups },
        "args": plan.args,
        "env": without_duplicates(env),
        "cwd": plan.workdir,
        "capabilities": { "bounding": plan.capabilities, "effective": held, "permitted": held },
        "rlimits": rlimits,
        "noNewPrivileges": plan.no_new_privileges,
    });

    if let Some(size) = plan.terminal {
        process["consoleSize"] = json!({ "height": size.rows, "width": size.columns });
    }
    if let Some(profile) = &plan.apparmor {
        process["apparmorProfile"] = json!(profile);
    }
    if let Some(score) = plan.oom_score_adj {
        process["oomScoreAdj"] = json!(score);
    }
    process
}

/// Keeps the last value of each variable, because not every runtime removes the earlier ones.
fn without_duplicates(env: &[String]) -> Vec<&String> {
    let mut names = HashSet::new();
    let mut kept: Vec<_> = env.iter().rev().filter(|e| names.insert(e.split('=').next())).collect();
    kept.reverse();
    kept
}

fn system_mounts(plan: &Plan) -> Vec<Value> {
    let access =
        |is_writable| if is_writable { "nosuid,noexec,nodev" } else { "nosuid,noexec,nodev,ro" };
    let new = |target: &str, kind: &str, options: &str| {
        mount(kind.as_ref(), target.as_ref(), kind, options)
    };
    let mut mounts = vec![
        new("/proc", "proc", "nosuid,noexec,nodev"),
        new("/dev", "tmpfs", "nosuid,strictatime,mode=755,size=65536k"),
        new("/dev/pts", "devpts", "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5"),
        new("/dev/mqueue", "mqueue", "nosuid,noexec,nodev"),
        new("/sys", "sysfs", access(plan.system_paths)),
        new("/sys/fs/cgroup", "cgroup", access(plan.system_paths || plan.writable_cgroups)),
    ];

    let shm = Path::new("/dev/shm");
    let bind_shm = |source| mount(source, shm, "bind", "bind,nosuid,noexec,nodev");
    match &plan.shm {
        _ if plan.ipc == Sharing::Host => mounts.push(bind_shm(shm)),
        ShmSource::Bind(source) => mounts.push(bind_shm(source)),
        ShmSource::None => {}
        ShmSource::Tmpfs => {
            let options = format!("nosuid,noexec,nodev,mode=1777,size={}", plan.shm_size);
            mounts.push(new("/dev/shm", "tmpfs", &options));
        }
    }
    mounts
}

/// Returns an entry that keeps `/tmp` in the root filesystem of a gVisor container.
///
/// Unless the configuration lists `/tmp`, gVisor covers an empty `/tmp` with a tmpfs that `cp`,
/// `diff` and `commit` cannot reach. gVisor skips an entry of an unknown type, so nothing is mounted
/// and no path of the image is resolved. See `mountTmp` and `getMountNameAndOptions` in
/// <https://github.com/google/gvisor/blob/master/runsc/boot/vfs.go>.
fn tmp_placeholder() -> Value {
    json!({ "destination": "/tmp", "type": "placeholder" })
}

/// Describes a bind mount with the flags of its source, which a runtime would otherwise reset.
fn bind_mount(source: &Path, target: &Path) -> Result<Value, OperationError> {
    let flags = statvfs(source).context("failed to read mount flags")?.flags();

    let mut options = vec!["rbind", "rprivate"];
    for (flag, name) in [
        (FsFlags::ST_RDONLY, "ro"),
        (FsFlags::ST_NOSUID, "nosuid"),
        (FsFlags::ST_NODEV, "nodev"),
        (FsFlags::ST_NOEXEC, "noexec"),
    ] {
        if flags.contains(flag) {
            options.push(name);
        }
    }
    Ok(mount(source, target, "bind", &options.join(",")))
}

fn mount(source: &Path, target: &Path, kind: &str, options: &str) -> Value {
    let options: Vec<&str> = options.split(',').collect();
    json!({ "source": source, "destination": target, "type": kind, "options": options })
}

/// Lists the device nodes other than the default ones, which every runtime creates.
fn device_nodes(plan: &Plan) -> Vec<Value> {
    let (listed, host) = match &plan.devices {
        Devices::All(listed) => (listed, device::host_devices()),
        Devices::Some(listed, _) => (listed, Vec::new()),
    };

    let mut nodes = Vec::new();
    for file in listed.iter().flat_map(device::expand).chain(host) {
        let Some(node) = device::resolve_node(&file) else { continue };
        nodes.push(json!({
            "path": file.target,
            "type": node.kind,
            "major": node.major,
            "minor": node.minor,
            "fileMode": node.mode,
            "uid": node.uid,
            "gid": node.gid,
        }));
    }
    nodes
}

/// Lists the rules of the container's cgroup again, because a runtime replaces them.
fn device_rules(plan: &Plan) -> Vec<Value> {
    let mut rules = vec![json!({ "allow": false, "access": "rwm" })];
    for rule in device::rules(&plan.devices) {
        let mut entry = json!({ "allow": true, "type": rule.kind, "access": rule.access });
        for (key, number) in [("major", rule.major), ("minor", rule.minor)] {
            if let Some(number) = number {
                entry[key] = json!(number);
            }
        }
        rules.push(entry);
    }
    rules
}

/// Returns the default profile for the native architecture only. 32-bit x86 could open any kind of
/// socket through `socketcall`, which only the built-in runtime can inspect.
fn default_seccomp(capabilities: &[String]) -> Value {
    let (rules, clone3_returns_enosys) = allow_rules(capabilities);

    let mut always_allowed = Vec::new();
    let mut syscalls = Vec::new();
    for (name, condition) in rules {
        let argument = match condition {
            None => {
                always_allowed.push(name);
                continue;
            }
            Some(Condition::Equal { arg, value }) => {
                json!({ "index": arg, "value": value, "op": "SCMP_CMP_EQ" })
            }
            Some(Condition::Masked { arg, mask, value }) => {
                json!({ "index": arg, "value": mask, "valueTwo": value, "op": "SCMP_CMP_MASKED_EQ" })
            }
        };
        syscalls.push(json!({ "names": [name], "action": "SCMP_ACT_ALLOW", "args": [argument] }));
    }

    syscalls.push(json!({ "names": always_allowed, "action": "SCMP_ACT_ALLOW" }));
    if clone3_returns_enosys {
        let errno = libc::ENOSYS;
        syscalls
            .push(json!({ "names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": errno }));
    }
    json!({ "defaultAction": "SCMP_ACT_ERRNO", "syscalls": syscalls })
}
