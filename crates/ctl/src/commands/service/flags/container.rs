//! Options for the container process and its environment.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use swarm_api::container::{docker_socket, host_access, userns};
use swarm_api::{ContainerSpec, Device, DockerSocket, Privileges, Userns};

use crate::input;

/// Flag value that restores the image's default entrypoint, or clears the list of added or dropped
/// capabilities.
const RESET: &str = "RESET";

/// Value of `--device` that removes all devices.
const NO_DEVICE: &str = "none";

// Container options for `service create` and `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct ContainerFlags {
    /// Working directory of the process
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// User to run as (format: NAME|UID[:GROUP|GID])
    #[arg(short, long)]
    user: Option<String>,
    /// Container hostname
    #[arg(long)]
    hostname: Option<String>,
    /// Replace the image's ENTRYPOINT, using shell quoting ("" clears it and requires a command,
    /// RESET restores the default)
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Run an init process as PID 1 to reap zombies and relay signals
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    init: Option<bool>,
    /// Allocate a pseudo-TTY
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true",
          require_equals = true)]
    #[arg(value_name = "true|false")]
    tty: Option<bool>,
    /// Make the root filesystem read-only
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    read_only: Option<bool>,
    /// Signal that requests a graceful stop
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// Time between the stop signal and SIGKILL (default: 10s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    stop_grace_period: Option<Duration>,
    /// Add Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    cap_add: Vec<String>,
    /// Drop Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    cap_drop: Vec<String>,
    /// Security options (no-new-privileges[=false], seccomp=FILE|unconfined|builtin,
    /// apparmor=PROFILE|unconfined|default)
    #[arg(long, value_name = "OPTION")]
    security_opt: Vec<String>,
    /// User namespace mode: "host" (container root is root on the node), "private" (container users
    /// are unprivileged on the node), "auto" (private if possible) or "default" (see 'swarmctl
    /// cluster update --default-userns')
    #[arg(long, value_name = "MODE", value_parser = userns::parse)]
    userns: Option<Userns>,
    /// Docker API access for containers that mount /var/run/docker.sock: "full" (root access to
    /// every node), "read-only", "off" (the container is not started) or "default" (see 'swarmctl
    /// cluster update --default-docker-socket')
    #[arg(long, value_name = "ACCESS", value_parser = docker_socket::parse)]
    docker_socket: Option<DockerSocket>,
    /// Give the container all capabilities and host devices (equivalent to root on the node)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    privileged: Option<bool>,
    /// Allow access to a host device (format: /dev/PATH[:/dev/PATH[:rwm]] or vendor.com/class=name;
    /// "none" removes all devices)
    #[arg(long, value_name = "DEVICE")]
    device: Vec<String>,
    /// OOM killer score adjustment (-1000 to 1000)
    #[arg(long, value_name = "N", allow_negative_numbers = true,
          value_parser = clap::value_parser!(i64).range(-1000..=1000))]
    oom_score_adj: Option<i64>,
}

impl ContainerFlags {
    /// Updates `container` with the specified options.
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
                command => crate::commands::service::split_command("--entrypoint", command)?,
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
            privileges.apply_option(option, |path| input::read_text_file(path))?;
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
            if self.device.iter().any(|text| text == NO_DEVICE) {
                access.devices.clear();
            }

            access
                .devices
                .retain(|old| !added.iter().any(|new| host_access::has_same_target(old, new)));
            access.devices.extend(added);
        });
        Ok(())
    }

    /// Applies `--cap-add` and `--cap-drop`. Dropping a previously added capability only removes it
    /// from the add list, and vice versa. A capability passed to both options is added.
    fn apply_capabilities(&self, container: &mut ContainerSpec) {
        let mut added: BTreeSet<String> = container.cap_add.drain(..).collect();
        let mut dropped: BTreeSet<String> = container.cap_drop.drain(..).collect();
        let mut to_add = normalize_capabilities(&self.cap_add);
        let mut to_drop = normalize_capabilities(&self.cap_drop);

        if to_add.remove(RESET) {
            added.clear();
        }
        if to_drop.remove(RESET) {
            dropped.clear();
        }

        for capability in to_drop.difference(&to_add) {
            if !added.remove(capability) {
                dropped.insert(capability.clone());
            }
        }
        for capability in to_add {
            if !dropped.remove(&capability) {
                added.insert(capability);
            }
        }

        container.cap_add = added.into_iter().collect();
        container.cap_drop = dropped.into_iter().collect();
    }
}

/// Normalizes capability names, e.g. `net_admin` to `CAP_NET_ADMIN`.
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
