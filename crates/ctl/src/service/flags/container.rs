//! Flags for the container's process and its environment.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use swarm_api::{
    ContainerSpec, Device, DockerSocket, Privileges, Userns, docker_socket, host_access, userns,
};

use crate::input;

/// The value that restores the image's own entrypoint.
const RESET: &str = "RESET";

/// The value that takes all devices away.
const NO_DEVICE: &str = "none";

/// Flags of both commands.
#[derive(Args, Debug, Default, PartialEq)]
pub struct ContainerFlags {
    /// Working directory
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// User, as NAME|UID[:GROUP|GID]
    #[arg(short, long)]
    user: Option<String>,
    /// Hostname of the container
    #[arg(long)]
    hostname: Option<String>,
    /// Program in place of the image's entrypoint, with shell quoting; "" for none (then a command must
    /// be given), RESET for the image's own again
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Run a small init as the container's first process
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    init: Option<bool>,
    /// Give the process a terminal, as some programs want one for their output
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true",
          require_equals = true)]
    tty: Option<bool>,
    /// Mount the root file system read-only
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    read_only: Option<bool>,
    /// Signal that asks the process to stop
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// How long to wait before the process is killed (10s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::duration::parse)]
    stop_grace_period: Option<Duration>,
    /// Add a Linux capability; repeatable
    #[arg(long, value_name = "CAPABILITY")]
    cap_add: Vec<String>,
    /// Drop a Linux capability; repeatable
    #[arg(long, value_name = "CAPABILITY")]
    cap_drop: Vec<String>,
    /// Security option; repeatable: no-new-privileges[=false], seccomp=FILE|unconfined|builtin,
    /// apparmor=PROFILE|unconfined|default
    #[arg(long, value_name = "OPTION")]
    security_opt: Vec<String>,
    /// Whose users the container has: "host" (root inside is root on the node), "private" (its own, nobody on the node),
    /// "auto" (private where that can be) or "default" (see 'update --default-userns')
    #[arg(long, value_name = "MODE", value_parser = userns::parse)]
    userns: Option<Userns>,
    /// What the container gets that mounts /var/run/docker.sock, Docker's API of the cluster: "full" (all that root can do, on
    /// every node), "read-only", "off" (it does not run) or "default" (see 'update --default-docker-socket')
    #[arg(long, value_name = "ACCESS", value_parser = docker_socket::parse)]
    docker_socket: Option<DockerSocket>,
    /// Give the container all rights and all devices of its node: root inside is root there
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    privileged: Option<bool>,
    /// Give the container a device of its node, as /dev/PATH[:/dev/PATH[:rwm]] or vendor.com/class=name; repeatable; "none"
    /// takes all away
    #[arg(long, value_name = "DEVICE")]
    device: Vec<String>,
    /// Whose processes the container sees: "host" (all of its node) or "private" (its own)
    #[arg(long, value_name = "MODE", value_parser = ["host", "private"])]
    pid: Option<String>,
    /// Whose shared memory and semaphores it uses: "host" (its node's) or "private" (its own)
    #[arg(long, value_name = "MODE", value_parser = ["host", "private"])]
    ipc: Option<String>,
    /// Preference of the kernel when memory runs out (-1000 to 1000)
    #[arg(long, value_name = "N", allow_negative_numbers = true,
          value_parser = clap::value_parser!(i64).range(-1000..=1000))]
    oom_score_adj: Option<i64>,
}

impl ContainerFlags {
    /// Writes the given flags into `container`.
    pub fn apply(&self, container: &mut ContainerSpec) -> Result<()> {
        let string_fields = [
            (&self.workdir, &mut container.dir),
            (&self.user, &mut container.user),
            (&self.hostname, &mut container.hostname),
            (&self.stop_signal, &mut container.stop_signal),
        ];
        for (flag, field) in string_fields {
            if let Some(value) = flag {
                field.clone_from(value);
            }
        }
        if let Some(command) = &self.entrypoint {
            container.command = match command.as_str() {
                RESET => Vec::new(),
                command if command.trim().is_empty() => vec![String::new()],
                command => crate::service::split_command("--entrypoint", command)?,
            };
        }
        container.init = self.init.or(container.init);
        container.tty = self.tty.unwrap_or(container.tty);
        container.read_only = self.read_only.unwrap_or(container.read_only);
        container.oom_score_adj = self.oom_score_adj.unwrap_or(container.oom_score_adj);
        if let Some(userns) = self.userns {
            container.set_userns(userns);
        }
        if let Some(access) = self.docker_socket {
            container.set_docker_socket(access);
        }
        if let Some(grace) = self.stop_grace_period {
            container.stop_grace_period = Some(swarm_api::time::to_proto(grace));
        }
        self.apply_host_access(container)?;
        self.apply_capabilities(container);
        self.apply_privileges(container)
    }

    fn apply_privileges(&self, container: &mut ContainerSpec) -> Result<()> {
        let mut privileges = container.privileges.take().unwrap_or_default();
        for option in &self.security_opt {
            privileges.set(option, input::read_text)?;
        }
        container.privileges = (privileges != Privileges::default()).then_some(privileges);
        Ok(())
    }

    fn apply_host_access(&self, container: &mut ContainerSpec) -> Result<()> {
        let added = self.device.iter().filter(|text| *text != NO_DEVICE);
        let added: Vec<Device> =
            added.map(|text| host_access::parse_device(text)).collect::<Result<_, _>>()?;
        container.edit_host_access(|access| {
            access.privileged = self.privileged.unwrap_or(access.privileged);
            access.pid = self.pid.as_ref().map_or(access.pid, |mode| mode == "host");
            access.ipc = self.ipc.as_ref().map_or(access.ipc, |mode| mode == "host");
            if self.device.iter().any(|text| text == NO_DEVICE) {
                access.devices.clear();
            }
            access
                .devices
                .retain(|old| added.iter().all(|new| !host_access::has_same_target(old, new)));
            access.devices.extend(added);
        });
        Ok(())
    }

    /// Changes the capabilities. Dropping one that was added before only removes it from the added ones, and the other way
    /// round. One that is given both ways is added.
    fn apply_capabilities(&self, container: &mut ContainerSpec) {
        let mut add: BTreeSet<String> = container.cap_add.drain(..).collect();
        let mut drop: BTreeSet<String> = container.cap_drop.drain(..).collect();
        let mut to_add = normalize_capabilities(&self.cap_add);
        let mut to_drop = normalize_capabilities(&self.cap_drop);
        if to_add.remove(RESET) {
            add.clear();
        }
        if to_drop.remove(RESET) {
            drop.clear();
        }
        for capability in to_drop.difference(&to_add) {
            if !add.remove(capability) {
                drop.insert(capability.clone());
            }
        }
        for capability in to_add {
            if !drop.remove(&capability) {
                add.insert(capability);
            }
        }
        container.cap_add = add.into_iter().collect();
        container.cap_drop = drop.into_iter().collect();
    }
}

/// Normalises names: `net_admin` is `CAP_NET_ADMIN`.
fn normalize_capabilities(names: &[String]) -> BTreeSet<String> {
    names
        .iter()
        .map(|name| name.trim().to_uppercase())
        .map(|name| match name.as_str() {
            "ALL" | RESET => name,
            other if other.starts_with("CAP_") => name,
            other => format!("CAP_{other}"),
        })
        .collect()
}
