//! Flags for privileges, devices and namespaces.

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_docker_types::container::{DeviceMapping, DeviceRequest, HostConfig};
use swarm_docker_types::non_empty;

use super::parse_pairs;
use crate::input;

#[derive(Args, Debug)]
pub struct SecurityFlags {
    /// Grant all privileges and host devices to the container (equivalent to root on the node)
    #[arg(long)]
    privileged: bool,
    /// Add a Linux capability (repeatable)
    #[arg(long, value_name = "CAPABILITY")]
    cap_add: Vec<String>,
    /// Drop a Linux capability (repeatable)
    #[arg(long, value_name = "CAPABILITY")]
    cap_drop: Vec<String>,
    /// Set a security option (no-new-privileges, seccomp=FILE|unconfined, apparmor=PROFILE;
    /// repeatable)
    #[arg(long, value_name = "OPTION")]
    security_opt: Vec<String>,
    /// Allow access to a host device (format: /dev/PATH[:/dev/PATH[:rwm]], or VENDOR/CLASS=NAME for
    /// CDI; repeatable)
    #[arg(long, value_name = "DEVICE")]
    device: Vec<String>,
    /// Allow devices that match a cgroup rule (e.g., 'c 42:* rmw'; repeatable)
    #[arg(long, value_name = "RULE")]
    device_cgroup_rule: Vec<String>,
    /// GPUs that the container may use ("all", a count, or device=NAME)
    #[arg(long, value_name = "GPUS")]
    gpus: Option<String>,
    /// Set a kernel parameter (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    sysctl: Vec<String>,
    /// PID namespace mode ("host", "container:NAME")
    #[arg(long, value_name = "MODE")]
    pid: Option<String>,
    /// IPC namespace mode ("host", "private", "shareable", "none", "container:NAME")
    #[arg(long, value_name = "MODE")]
    ipc: Option<String>,
    /// OCI runtime of the container
    #[arg(long, value_name = "NAME")]
    runtime: Option<String>,
    /// UTS namespace mode ("host")
    #[arg(long, value_name = "MODE")]
    uts: Option<String>,
    /// User namespace mode ("host")
    #[arg(long, value_name = "MODE")]
    userns: Option<String>,
    /// Cgroup namespace mode ("host", "private")
    #[arg(long, value_name = "MODE")]
    cgroupns: Option<String>,
}

impl SecurityFlags {
    /// Adds the flags to the `HostConfig` object. Fails if `--gpus` or `--sysctl` is invalid, or if
    /// a seccomp profile cannot be read.
    pub fn apply(&self, host_config: &mut HostConfig) -> Result<()> {
        let (cdi_names, device_paths): (Vec<_>, Vec<_>) = self
            .device
            .iter()
            .cloned()
            .partition(|device| !device.starts_with('/') && device.contains('='));

        let mut device_requests = Vec::new();
        if !cdi_names.is_empty() {
            device_requests.push(DeviceRequest {
                driver: "cdi".into(),
                device_ids: Some(cdi_names),
                ..DeviceRequest::default()
            });
        }
        if let Some(gpus) = &self.gpus {
            device_requests.push(parse_gpus(gpus)?);
        }

        let devices: Vec<_> = device_paths.iter().map(|path| parse_device(path)).collect();
        let options = self.security_opt.iter().map(|option| parse_security_opt(option));
        let options = options.collect::<Result<Vec<_>>>()?;

        host_config.privileged = self.privileged;
        host_config.cap_add = non_empty(self.cap_add.clone());
        host_config.cap_drop = non_empty(self.cap_drop.clone());
        host_config.security_opt = non_empty(options);
        host_config.devices = non_empty(devices);
        host_config.device_cgroup_rules = non_empty(self.device_cgroup_rule.clone());
        host_config.device_requests = non_empty::<Vec<_>>(device_requests);
        host_config.sysctls = parse_pairs("--sysctl", &self.sysctl)?;
        host_config.pid_mode = self.pid.clone().unwrap_or_default();
        host_config.runtime = self.runtime.clone().unwrap_or_default();
        host_config.ipc_mode = self.ipc.clone().unwrap_or_default();
        host_config.uts_mode = self.uts.clone().unwrap_or_default();
        host_config.userns_mode = self.userns.clone().unwrap_or_default();
        host_config.cgroupns_mode = self.cgroupns.clone().unwrap_or_default();
        Ok(())
    }
}

/// Parses a device mapping: `PATH[:PATH][:rwm]`.
fn parse_device(text: &str) -> DeviceMapping {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, permissions) = match parts[..] {
        [source, target, permissions] => (source, target, permissions),
        [source, target] if target.starts_with('/') => (source, target, "rwm"),
        [source, permissions] => (source, source, permissions),
        _ => (text, text, "rwm"),
    };
    DeviceMapping {
        path_on_host: source.to_owned(),
        path_in_container: target.to_owned(),
        cgroup_permissions: permissions.to_owned(),
    }
}

/// Replaces the file name in a `seccomp=FILE` option with the file's contents, because the file may
/// not exist on the node. Other options are returned unchanged.
fn parse_security_opt(option: &str) -> Result<String> {
    match option.split_once('=') {
        Some(("seccomp", file)) if !matches!(file, "unconfined" | "builtin" | "default") => {
            let profile =
                input::read_text_file(file).with_context(|| format!("failed to read {file}"))?;
            Ok(format!("seccomp={profile}"))
        }
        _ => Ok(option.to_owned()),
    }
}

fn parse_gpus(text: &str) -> Result<DeviceRequest> {
    let text = text.trim_matches('"');
    let capabilities = Some(vec![vec!["gpu".to_owned()]]);
    let mut request = DeviceRequest { capabilities, ..DeviceRequest::default() };

    if text == "all" {
        request.count = -1;
    } else if let Ok(count) = text.parse::<u32>() {
        request.count = count.into();
    } else if let Some(names) = text.strip_prefix("device=") {
        request.device_ids = Some(names.split(',').map(String::from).collect());
    } else {
        bail!("invalid --gpus \"{text}\": expected all, a number, or device=NAME");
    }
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_device_target_and_permissions() {
        let parse = |text: &str| {
            let device = parse_device(text);
            [device.path_on_host, device.path_in_container, device.cgroup_permissions].join(" ")
        };
        assert_eq!(parse("/dev/fuse"), "/dev/fuse /dev/fuse rwm");
        assert_eq!(parse("/dev/fuse:r"), "/dev/fuse /dev/fuse r");
        assert_eq!(parse("/dev/sda:/dev/xvda"), "/dev/sda /dev/xvda rwm");
        assert_eq!(parse("/dev/sda:/dev/xvda:r"), "/dev/sda /dev/xvda r");
    }

    #[test]
    fn parses_gpu_count_and_device_ids() {
        assert_eq!(parse_gpus("all").unwrap().count, -1);
        assert_eq!(parse_gpus("2").unwrap().count, 2);
        assert_eq!(parse_gpus("\"device=0,1\"").unwrap().device_ids.unwrap(), ["0", "1"]);
        assert!(parse_gpus("many").is_err());
    }
}
