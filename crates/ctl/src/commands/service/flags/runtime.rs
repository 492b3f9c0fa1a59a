//! Options for GPUs, namespaces and other settings of `docker run` that Docker services do not
//! have.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::container::{gpu, host_access};
use swarm_api::{ContainerSpec, GpuRequest, HostAccess, IpcMode, PullPolicy};

use crate::input::labels;

/// Value of a list option that removes all entries.
const NONE: &str = "none";

// Runtime options for `service create` and `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct RuntimeFlags {
    /// GPUs that each task uses ("all", a count, device=ID[,ID...], or "none"). Tasks run on nodes
    /// that have them
    #[arg(long, value_name = "GPUS")]
    gpus: Option<String>,
    /// Add a device cgroup rule, e.g. 'c 189:* rwm' ("none" removes all rules)
    #[arg(long, value_name = "RULE")]
    device_cgroup_rule: Vec<String>,
    /// PID namespace mode ("private", "host", "service:NAME")
    #[arg(long, value_name = "MODE")]
    pid: Option<String>,
    /// IPC namespace mode ("private", "shareable", "none", "host", "service:NAME")
    #[arg(long, value_name = "MODE")]
    ipc: Option<String>,
    /// Use the network namespace of a task of this service on the same node ("" removes the
    /// setting)
    #[arg(long, value_name = "SERVICE")]
    network_service: Option<String>,
    /// UTS namespace mode
    #[arg(long, value_name = "MODE", value_parser = ["host", "private"])]
    uts: Option<String>,
    /// Cgroup namespace mode
    #[arg(long, value_name = "MODE", value_parser = ["host", "private"])]
    cgroupns: Option<String>,
    /// Parent cgroup of the container
    #[arg(long, value_name = "CGROUP")]
    cgroup_parent: Option<String>,
    /// Container NIS domain name
    #[arg(long, value_name = "NAME")]
    domainname: Option<String>,
    /// Set an OCI annotation ("none" removes all annotations)
    #[arg(long, value_name = "KEY=VALUE")]
    annotation: Vec<String>,
    /// When nodes pull the image. "always" has no effect on an image that is pinned to a digest
    #[arg(long, value_name = "POLICY", value_parser = ["missing", "always", "never"])]
    pull: Option<String>,
    /// OCI runtime. Tasks run on nodes that have it ("" selects each node's default)
    #[arg(long, value_name = "NAME")]
    runtime: Option<String>,
}

impl RuntimeFlags {
    /// Updates `container` with the specified options.
    pub fn apply(&self, container: &mut ContainerSpec) -> Result<()> {
        let mut access = container.host_access.clone().unwrap_or_default();
        self.apply_devices(&mut access)?;
        self.apply_namespaces(&mut access)?;
        container.edit_host_access(|stored| *stored = access);

        match self.ipc.as_deref() {
            Some("shareable") => container.set_ipc_mode(IpcMode::Shareable),
            Some(NONE) => container.set_ipc_mode(IpcMode::None),
            Some(_) => container.set_ipc_mode(IpcMode::Private),
            None => {}
        }
        match self.pull.as_deref() {
            Some("always") => container.set_pull_policy(PullPolicy::Always),
            Some("never") => container.set_pull_policy(PullPolicy::Never),
            Some(_) => container.set_pull_policy(PullPolicy::Missing),
            None => {}
        }

        if let Some(name) = &self.runtime {
            if name == gpu::NVIDIA_RUNTIME {
                bail!("nvidia is not a runtime: use --gpus");
            }
            container.runtime = swarm_api::container::runtime::canonical(name).to_owned();
        }
        if let Some(name) = &self.domainname {
            container.domainname.clone_from(name);
        }
        for annotation in &self.annotation {
            match annotation.as_str() {
                NONE => container.annotations.clear(),
                _ => container.annotations.extend(labels::parse(std::slice::from_ref(annotation))?),
            }
        }
        Ok(())
    }

    fn apply_devices(&self, access: &mut HostAccess) -> Result<()> {
        if let Some(text) = &self.gpus {
            access.gpus = Vec::from_iter(parse_gpus(text)?);
        }
        for rule in &self.device_cgroup_rule {
            if rule == NONE {
                access.device_cgroup_rules.clear();
            } else if !access.device_cgroup_rules.contains(rule) {
                host_access::parse_device_rule(rule)?;
                access.device_cgroup_rules.push(rule.clone());
            }
        }
        Ok(())
    }

    fn apply_namespaces(&self, access: &mut HostAccess) -> Result<()> {
        if let Some(mode) = &self.pid {
            (access.pid, access.pid_service) = parse_mode("--pid", mode, &["private"])?;
        }
        if let Some(mode) = &self.ipc {
            let own_modes = ["private", "shareable", NONE];
            (access.ipc, access.ipc_service) = parse_mode("--ipc", mode, &own_modes)?;
        }

        access.uts = self.uts.as_ref().map_or(access.uts, |mode| mode == "host");
        access.cgroupns = self.cgroupns.as_ref().map_or(access.cgroupns, |mode| mode == "host");
        if let Some(service) = &self.network_service {
            access.network_service.clone_from(service);
        }
        if let Some(parent) = &self.cgroup_parent {
            access.cgroup_parent.clone_from(parent);
        }
        Ok(())
    }
}

/// Returns whether the mode selects the host's namespace, and the name of the service whose
/// namespace it selects.
fn parse_mode(flag: &str, mode: &str, own_modes: &[&str]) -> Result<(bool, String)> {
    match mode.strip_prefix("service:") {
        Some(service) if !service.is_empty() => Ok((false, service.to_owned())),
        None if mode == "host" || own_modes.contains(&mode) => Ok((mode == "host", String::new())),
        _ => bail!(
            "invalid {flag} {mode:?}: expected {}, host or service:NAME",
            own_modes.join(", ")
        ),
    }
}

fn parse_gpus(text: &str) -> Result<Option<GpuRequest>> {
    let text = text.trim_matches('"');
    let mut request = GpuRequest::default();

    match text.strip_prefix("device=") {
        Some(ids) => request.device_ids = ids.split(',').map(String::from).collect(),
        None if text == NONE => return Ok(None),
        None => request.count = gpu::parse_count(text)?,
    }
    request.check()?;
    Ok(Some(request))
}
