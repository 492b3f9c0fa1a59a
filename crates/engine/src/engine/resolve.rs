//! Merges a container spec with its image config according to Docker's rules: command, environment, health check
//! and limits.

use std::collections::HashMap;

use swarm_image::ImageConfig;
use swarm_image::excerpt;

use crate::profile;
use crate::profile::device::normalize_access;
use crate::spec::{ContainerSpec, Healthcheck, MountKind, Ulimit};
use crate::ulimit;

/// Default `PATH` for images that do not set one.
pub const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the command line: the entrypoint followed by the command. An entrypoint in the spec discards the image's command.
pub fn args(spec: &ContainerSpec, image: &ImageConfig) -> Result<Vec<String>, String> {
    let entrypoint = spec.entrypoint.as_ref().unwrap_or(&image.entrypoint);
    let cmd = if !spec.cmd.is_empty() {
        &spec.cmd[..]
    } else if spec.entrypoint.is_none() {
        &image.cmd
    } else {
        &Vec::new()
    };
    let args: Vec<String> = entrypoint.iter().chain(cmd).cloned().collect();
    if args.is_empty() { Err("no command specified".to_owned()) } else { Ok(args) }
}

/// Returns the working directory, which must be absolute and defaults to `/`.
pub fn workdir(spec: &ContainerSpec, image: &ImageConfig) -> Result<String, String> {
    match spec.workdir.as_ref().unwrap_or(&image.working_dir).as_str() {
        "" => Ok("/".to_owned()),
        path if path.starts_with('/') => Ok(path.to_owned()),
        path => Err(format!("working directory \"{}\" must be an absolute path", excerpt(path))),
    }
}

/// Returns the environment. Spec variables override image variables, and a name without a value unsets the variable.
pub fn env(spec: &ContainerSpec, image: &ImageConfig, hostname: &str) -> Vec<String> {
    let defaults = [DEFAULT_PATH.to_owned(), format!("HOSTNAME={hostname}")];
    // Index by name, because a linear search could take minutes for a very large environment.
    let mut indexes = HashMap::new();
    let mut env: Vec<Option<&String>> = Vec::new();
    for entry in defaults.iter().chain(&image.env).chain(&spec.env) {
        let index = *indexes.entry(entry.split('=').next()).or_insert(env.len());
        let value = Some(entry).filter(|entry| entry.contains('='));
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
pub fn validate(spec: &ContainerSpec) -> Result<(), String> {
    for device in &spec.devices {
        if normalize_access(&device.access).is_none() {
            let (mode, path) = (&device.access, device.source.display());
            return Err(format!(
                "invalid access mode {mode:?} for device {path}: expected a combination of r, w \
                 and m"
            ));
        }
    }
    if let Some(profile) = &spec.apparmor {
        swarm_shim::apparmor::check_profile(profile)?;
    }
    for limit in &spec.ulimits {
        if ulimit::resource(&limit.name).is_none() {
            return Err(format!("unknown ulimit {:?}", limit.name));
        }
    }
    if let Some(limit) = spec.ulimits.iter().find(|limit| limit.soft > limit.hard) {
        let Ulimit { name, soft, hard } = limit;
        return Err(format!("invalid ulimit {name}: soft limit {soft} exceeds hard limit {hard}"));
    }
    swarm_shim::runtime::check_sysctls(&spec.sysctls)?;
    for mount in &spec.mounts {
        let target = mount.target.display();
        if !mount.target.is_absolute() {
            return Err(format!("mount target {target} must be an absolute path"));
        }
        if let MountKind::Bind { propagation, recursive: false, .. } = &mount.kind
            && propagation.is_shared()
        {
            return Err(format!(
                "non-recursive bind mount on {target} does not support shared propagation"
            ));
        }
    }
    for file in &spec.files {
        if !file.target.is_absolute() {
            let target = file.target.display();
            return Err(format!("file target {target} must be an absolute path"));
        }
    }
    const MIN_MEMORY: u64 = 4 << 20;
    match spec.resources.memory {
        Some(memory) if memory < MIN_MEMORY => {
            Err(format!("memory limit {memory} must be at least 4MiB"))
        }
        _ => Ok(()),
    }
}

/// Returns the container's capabilities. If the host cannot restrict devices, `CAP_MKNOD` is dropped unless the spec
/// explicitly adds it.
pub fn capabilities(
    spec: &ContainerSpec,
    can_restrict_devices: bool,
) -> Result<Vec<String>, String> {
    if spec.privileged {
        return Ok(profile::available_capabilities());
    }
    let mut caps = profile::resolve_capabilities(&spec.cap_add, &spec.cap_drop)?;
    if spec.cap_add.iter().any(|name| matches!(&*name.to_ascii_uppercase(), "ALL" | "CAP_ALL")) {
        // The daemon itself may lack capabilities, for example if the host is a container.
        let available = profile::available_capabilities();
        caps.retain(|name| available.contains(name));
    }
    let grants_mknod = |name: &String| {
        matches!(name.to_ascii_uppercase().as_str(), "MKNOD" | "CAP_MKNOD" | "ALL" | "CAP_ALL")
    };
    if !can_restrict_devices && !spec.cap_add.iter().any(grants_mknod) {
        caps.retain(|name| name != "CAP_MKNOD");
    }
    Ok(caps)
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
        assert_eq!(args(&spec, &image()).unwrap_err(), "no command specified");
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
        let error = resolve(None, "app/../x").unwrap_err();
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
            validate(&spec).err().unwrap_or_default()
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
