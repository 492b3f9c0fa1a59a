//! Merges a container spec with its image config according to Docker's rules: command, environment,
//! health check and limits.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/commit.go>.

use std::collections::HashMap;
use std::path::PathBuf;

use swarm_image::ImageConfig;
use swarm_image::excerpt;
use swarm_shim::apparmor::ProfileError;
use swarm_shim::runtime::{SysctlError, check_sysctls};

use crate::profile::device::normalize_access;
use crate::profile::{self, UnknownCapability};
use crate::signal::{InvalidSignal, parse_signal};
use crate::spec::{ContainerSpec, Healthcheck, Mount, MountKind, Ulimit};
use crate::ulimit;

/// Default `PATH` for images that do not set one.
pub const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Minimum memory limit in bytes.
const MIN_MEMORY: u64 = 4 << 20;

/// The reason why a container spec is invalid.
#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    #[error("no command specified")]
    NoCommand,
    #[error("working directory \"{}\" must be an absolute path", excerpt(.0))]
    RelativeWorkdir(String),
    #[error("invalid access mode {mode:?} for device {path}: expected a combination of r, w and m")]
    DeviceAccess { path: PathBuf, mode: String },
    #[error("unknown ulimit {0:?}")]
    UnknownUlimit(String),
    #[error("invalid ulimit {}: soft limit {} exceeds hard limit {}", .0.name, .0.soft, .0.hard)]
    SoftLimitTooHigh(Ulimit),
    #[error("mount target {0} must be an absolute path")]
    RelativeMountTarget(PathBuf),
    #[error("non-recursive bind mount on {0} does not support shared propagation")]
    NonRecursiveShared(PathBuf),
    #[error("file target {0} must be an absolute path")]
    RelativeFileTarget(PathBuf),
    #[error("memory limit {0} must be at least 4MiB")]
    MemoryTooLow(u64),
    #[error(transparent)]
    AppArmor(#[from] ProfileError),
    #[error(transparent)]
    Sysctl(#[from] SysctlError),
}

/// Returns the command line: the entrypoint followed by the command. An entrypoint in the spec
/// discards the image's command.
pub fn args(spec: &ContainerSpec, image: &ImageConfig) -> Result<Vec<String>, SpecError> {
    let entrypoint = spec.entrypoint.as_ref().unwrap_or(&image.entrypoint);
    let cmd = if !spec.cmd.is_empty() {
        &spec.cmd[..]
    } else if spec.entrypoint.is_none() {
        &image.cmd
    } else {
        &Vec::new()
    };

    let args: Vec<String> = entrypoint.iter().chain(cmd).cloned().collect();
    if args.is_empty() { Err(SpecError::NoCommand) } else { Ok(args) }
}

/// Returns the working directory, which must be absolute and defaults to `/`.
pub fn workdir(spec: &ContainerSpec, image: &ImageConfig) -> Result<String, SpecError> {
    match spec.workdir.as_ref().unwrap_or(&image.working_dir).as_str() {
        "" => Ok("/".to_owned()),
        path if path.starts_with('/') => Ok(path.to_owned()),
        path => Err(SpecError::RelativeWorkdir(path.to_owned())),
    }
}

/// Returns the number of the stop signal, which defaults to `SIGTERM`.
pub fn stop_signal(spec: &ContainerSpec, image: &ImageConfig) -> Result<i32, InvalidSignal> {
    match spec.stop_signal.as_ref().unwrap_or(&image.stop_signal).as_str() {
        "" => Ok(libc::SIGTERM),
        name => parse_signal(name),
    }
}

/// Returns the environment. Spec variables override image variables, and a name without a value
/// unsets the variable.
pub fn env(spec: &ContainerSpec, image: &ImageConfig, hostname: &str) -> Vec<String> {
    let defaults = [DEFAULT_PATH.to_owned(), format!("HOSTNAME={hostname}")];

    // Index by name, because a linear search could take minutes for a very large environment.
    let mut indexes = HashMap::new();
    let mut env: Vec<Option<&String>> = Vec::new();
    for entry in defaults.iter().chain(&image.env).chain(&spec.env) {
        // A variable keeps the position of its first occurrence. `None` marks it as unset.
        let name = entry.split('=').next();
        let index = *indexes.entry(name).or_insert(env.len());
        let value = entry.contains('=').then_some(entry);
        match env.get_mut(index) {
            Some(existing) => *existing = value,
            None => env.push(value),
        }
    }
    env.into_iter().flatten().cloned().collect()
}

/// Returns the effective health check, or `None` if there is none or it is disabled.
pub fn healthcheck(spec: &ContainerSpec, image: &ImageConfig) -> Option<Healthcheck> {
    let inherited = image.healthcheck.as_ref().map(Healthcheck::from);
    let check = match (&spec.healthcheck, inherited) {
        (Some(custom), None) => custom.clone(),
        (Some(custom), Some(base)) => custom.with_defaults(base),
        (None, Some(base)) => base,
        (None, None) => return None,
    };

    let is_disabled = check.test.first().is_none_or(|kind| kind.is_empty() || kind == "NONE");
    (!is_disabled).then_some(check)
}

/// Validates the spec. Fails if it is invalid or requests an unsupported feature.
pub fn validate(spec: &ContainerSpec) -> Result<(), SpecError> {
    for device in &spec.devices {
        if normalize_access(&device.access).is_none() {
            return Err(SpecError::DeviceAccess {
                path: device.source.clone(),
                mode: device.access.clone(),
            });
        }
    }
    crate::apparmor::check(spec)?;
    validate_ulimits(&spec.ulimits)?;
    check_sysctls(&spec.sysctls)?;

    for mount in &spec.mounts {
        validate_mount(mount)?;
    }
    if let Some(file) = spec.files.iter().find(|file| !file.target.is_absolute()) {
        return Err(SpecError::RelativeFileTarget(file.target.clone()));
    }

    match spec.resources.memory {
        Some(memory) if memory < MIN_MEMORY => Err(SpecError::MemoryTooLow(memory)),
        _ => Ok(()),
    }
}

fn validate_ulimits(limits: &[Ulimit]) -> Result<(), SpecError> {
    if let Some(limit) = limits.iter().find(|limit| ulimit::resource(&limit.name).is_none()) {
        return Err(SpecError::UnknownUlimit(limit.name.clone()));
    }
    if let Some(limit) = limits.iter().find(|limit| limit.soft > limit.hard) {
        return Err(SpecError::SoftLimitTooHigh(limit.clone()));
    }
    Ok(())
}

fn validate_mount(mount: &Mount) -> Result<(), SpecError> {
    if !mount.target.is_absolute() {
        return Err(SpecError::RelativeMountTarget(mount.target.clone()));
    }
    if let MountKind::Bind { propagation, recursive: false, .. } = &mount.kind
        && propagation.is_shared()
    {
        return Err(SpecError::NonRecursiveShared(mount.target.clone()));
    }
    Ok(())
}

/// Returns the container's capabilities. If the host cannot restrict devices, `CAP_MKNOD` is
/// dropped unless the spec explicitly adds it.
pub fn capabilities(
    spec: &ContainerSpec,
    can_restrict_devices: bool,
) -> Result<Vec<String>, UnknownCapability> {
    if spec.privileged {
        return Ok(profile::available_capabilities());
    }

    let mut caps = profile::resolve_capabilities(&spec.cap_add, &spec.cap_drop)?;
    let adds_all = adds_capability(spec, "ALL");
    if adds_all {
        // The daemon itself may lack capabilities, for example if the host is a container.
        let available = profile::available_capabilities();
        caps.retain(|name| available.contains(name));
    }

    let adds_mknod = adds_all || adds_capability(spec, "MKNOD");
    if !can_restrict_devices && !adds_mknod {
        caps.retain(|name| name != "CAP_MKNOD");
    }
    Ok(caps)
}

/// Returns whether the spec adds `name`, in any case and with or without the prefix `CAP_`.
fn adds_capability(spec: &ContainerSpec, name: &str) -> bool {
    spec.cap_add.iter().any(|added| {
        let added = added.to_ascii_uppercase();
        added.strip_prefix("CAP_").unwrap_or(&added) == name
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{Device, DeviceFile};

    fn image() -> ImageConfig {
        ImageConfig {
            entrypoint: vec!["/entry".to_owned()],
            cmd: vec!["serve".to_owned()],
            env: vec!["A=1".to_owned(), "B=2".to_owned()],
            ..ImageConfig::default()
        }
    }

    #[test]
    fn spec_entrypoint_discards_image_command() {
        let mut spec = ContainerSpec::default();
        assert_eq!(args(&spec, &image()).unwrap(), ["/entry", "serve"]);
        spec.cmd = vec!["check".to_owned()];
        assert_eq!(args(&spec, &image()).unwrap(), ["/entry", "check"]);
        spec.cmd.clear();
        spec.entrypoint = Some(vec!["sh".to_owned()]);
        assert_eq!(args(&spec, &image()).unwrap(), ["sh"]);
        spec.entrypoint = Some(Vec::new());
        assert_eq!(args(&spec, &image()).unwrap_err().to_string(), "no command specified");
    }

    #[test]
    fn resolves_and_validates_workdir() {
        let resolve = |requested: Option<&str>, working_dir: &str| {
            let spec =
                ContainerSpec { workdir: requested.map(str::to_owned), ..Default::default() };
            let working_dir = working_dir.to_owned();
            workdir(&spec, &ImageConfig { working_dir, ..ImageConfig::default() })
        };
        assert_eq!(resolve(None, "").unwrap(), "/");
        assert_eq!(resolve(None, "/app").unwrap(), "/app");
        assert_eq!(resolve(Some("/srv"), "app").unwrap(), "/srv");
        let error = resolve(None, "app/../x").unwrap_err().to_string();
        assert_eq!(error, "working directory \"app/../x\" must be an absolute path");
    }

    #[test]
    fn overrides_adds_and_unsets_variables() {
        let overrides = ["A=9", "B", "C=3"].map(str::to_owned).to_vec();
        let spec = ContainerSpec { env: overrides, ..ContainerSpec::default() };
        let env = env(&spec, &image(), "h");
        assert_eq!(env[1..], ["HOSTNAME=h", "A=9", "C=3"]);
    }

    #[test]
    fn validates_device_access() {
        let device = |source: &str, target: &str, access: &str| {
            let access = access.to_owned();
            let (source, target, file) = (source.into(), target.into(), DeviceFile::default());
            let device = Device { source, target, access, file };
            let spec = ContainerSpec { devices: vec![device], ..ContainerSpec::default() };
            validate(&spec).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(device("/dev/null", "/dev/nothing", "rw"), "");
        assert!(device("/dev/null", "/dev/nothing", "x").contains("combination of r, w and m"));
    }

    #[test]
    fn disabled_healthcheck_resolves_to_none() {
        let test = vec!["NONE".to_owned()];
        let custom = Healthcheck { test, ..Healthcheck::default() };
        let spec = ContainerSpec { healthcheck: Some(custom), ..ContainerSpec::default() };
        assert_eq!(healthcheck(&spec, &image()), None);
    }
}
