//! Container spec JSON.

use serde::{Deserialize, Serialize};
use swarm_api::container::host_access;
use swarm_api::{self as api, DockerSocket, IpcMode, PullPolicy, Userns};

use super::mount::Mount;
use super::privileges::Privileges;
use crate::wire::decode::{DecodeError, Result};
use crate::wire::name::{Name, Named, names};
use crate::wire::value::{Extension, Nanos, Never, ZeroIsUnset};
use crate::wire::{Mirror, StringMap, objects};

objects! {
    /// The container of a task.
    pub struct ContainerSpec mirrors api::ContainerSpec {
        image: String,
        labels: StringMap [omitempty],
        command: Vec<String> [omitempty],
        args: Vec<String> [omitempty],
        hostname: String [omitempty],
        env: Vec<String> [omitempty],
        dir: String [omitempty],
        user: String [omitempty],
        groups: Vec<String> [omitempty],
        privileges: Option<Privileges> [omitempty],
        init: Option<bool> [omitempty],
        stop_signal: String [omitempty],
        tty: bool as "TTY" [omitempty],
        open_stdin: bool [omitempty],
        read_only: bool [omitempty],
        mounts: Vec<Mount> [omitempty],
        stop_grace_period: Option<Nanos> [omitempty],
        healthcheck: Option<HealthConfig> [omitempty],
        hosts: Vec<String> [omitempty],
        dns: Option<DnsConfig> as "DNSConfig" [omitempty],
        secrets: Vec<SecretReference> [omitempty],
        configs: Vec<ConfigReference> [omitempty],
        sysctls: StringMap [omitempty],
        cap_add: Vec<String> as "CapabilityAdd" [omitempty],
        cap_drop: Vec<String> as "CapabilityDrop" [omitempty],
        ulimits: Vec<Ulimit> [omitempty],
        oom_score_adj: i64 [omitempty],
        userns: Extension<Name<Userns>> as "UsernsMode" [omitempty],
        docker_socket: Extension<Name<DockerSocket>> [omitempty],
        post_start: Extension<Vec<Hook>> [omitempty],
        pre_stop: Extension<Vec<Hook>> [omitempty],
        checks: Extension<Vec<TaskCheck>> [omitempty],
        host_access: Extension<ZeroIsUnset<HostAccess>> [omitempty],
        domainname: Extension<String> [omitempty],
        annotations: Extension<StringMap> [omitempty],
        cgroup: Extension<ZeroIsUnset<CgroupOptions>> [omitempty],
        pull_policy: Extension<Name<PullPolicy>> [omitempty],
        ipc_mode: Extension<Name<IpcMode>> [omitempty],
        runtime: Extension<String> [omitempty],
    } + {
        isolation: Name<Isolation>,
    }

    /// The host resources that a container can access. Docker services do not support these.
    pub struct HostAccess mirrors api::HostAccess {
        privileged: bool [omitempty],
        devices: Vec<Device> [omitempty],
        pid: bool as "HostPID" [omitempty],
        ipc: bool as "HostIPC" [omitempty],
        uts: bool as "HostUTS" [omitempty],
        cgroupns: bool as "HostCgroupns" [omitempty],
        cgroup_parent: String [omitempty],
        device_cgroup_rules: Vec<String> [omitempty],
        gpus: Vec<GpuRequest> as "GPUs" [omitempty],
        network_service: String [omitempty],
        pid_service: String as "PIDService" [omitempty],
        ipc_service: String as "IPCService" [omitempty],
    }

    /// The GPUs that a container uses.
    pub struct GpuRequest mirrors api::GpuRequest {
        driver: String [omitempty],
        count: u32 [omitempty],
        device_ids: Vec<String> as "DeviceIDs" [omitempty],
    }

    /// The cgroup settings of a container. Docker services do not support these.
    pub struct CgroupOptions mirrors api::CgroupOptions {
        swap_bytes: Option<i64> [omitempty],
        memory_swappiness: Option<u32> [omitempty],
        oom_kill_disable: bool [omitempty],
        cpu_shares: u64 [omitempty],
        cpu_period: u64 [omitempty],
        cpu_rt_runtime: u64 as "CpuRealtimeRuntime" [omitempty],
        cpu_rt_period: u64 as "CpuRealtimePeriod" [omitempty],
        cpuset_cpus: String [omitempty],
        cpuset_mems: String [omitempty],
        blkio_weight: u32 [omitempty],
        blkio_devices: Vec<BlockDeviceLimits> [omitempty],
    }

    /// The weight and rate limits of a block device.
    pub struct BlockDeviceLimits mirrors api::BlockDeviceLimits {
        path: String,
        weight: u32 [omitempty],
        read_bps: u64 [omitempty],
        write_bps: u64 [omitempty],
        read_iops: u64 as "ReadIOps" [omitempty],
        write_iops: u64 as "WriteIOps" [omitempty],
    }

    /// A command that runs after a container starts or before it stops. Docker services do not
    /// support these.
    pub struct Hook mirrors api::Hook {
        command: Vec<String>,
        user: String [omitempty],
        privileged: bool [omitempty],
        dir: String [omitempty],
        env: Vec<String> [omitempty],
        timeout: Option<Nanos> [omitempty],
    }

    /// A periodic command that withholds traffic or reports a problem. Docker services do not
    /// support these.
    pub struct TaskCheck mirrors api::TaskCheck {
        name: String,
        command: Vec<String>,
        interval: Option<Nanos> [omitempty],
        timeout: Option<Nanos> [omitempty],
        traffic: bool [omitempty],
        problem: String [omitempty],
        remedy: String [omitempty],
    }

    /// The health check of a container.
    pub struct HealthConfig mirrors api::HealthConfig {
        test: Vec<String> [omitempty],
        interval: ZeroIsUnset<Nanos> [omitempty],
        timeout: ZeroIsUnset<Nanos> [omitempty],
        start_period: ZeroIsUnset<Nanos> [omitempty],
        start_interval: ZeroIsUnset<Nanos> [omitempty],
        retries: u32 [omitempty],
    }

    /// The resolver configuration of a container.
    pub struct DnsConfig mirrors api::DnsConfig {
        nameservers: Vec<String> [omitempty],
        search: Vec<String> [omitempty],
        options: Vec<String> [omitempty],
    }

    /// A secret that a container receives. A variable is represented by a file name such as
    /// `env://NAME`.
    pub struct SecretReference {
        file: ZeroIsUnset<FileTarget>,
        secret_id: String as "SecretID",
        secret_name: String,
    }

    /// A config that a container receives.
    pub struct ConfigReference mirrors api::ConfigReference {
        file: ZeroIsUnset<FileTarget>,
        config_id: String as "ConfigID",
        config_name: String,
    } + {
        /// Used for credential specs, which are Windows-only.
        runtime: Option<Never> [omitempty],
    }

    /// The file that contains a secret or config.
    pub struct FileTarget mirrors api::FileTarget {
        name: String,
        uid: String as "UID",
        gid: String as "GID",
        mode: u32,
    }

    /// A resource limit of the container's processes.
    pub struct Ulimit mirrors api::Ulimit {
        name: String,
        soft: i64,
        hard: i64,
    }
}

impl Mirror for SecretReference {
    type Api = api::SecretReference;

    fn from_api(secret: &api::SecretReference) -> Self {
        Self {
            file: Mirror::from_api(&secret.encoded_target()),
            secret_id: secret.secret_id.clone(),
            secret_name: secret.secret_name.clone(),
        }
    }

    fn into_api(self) -> Result<api::SecretReference> {
        let Self { file, secret_id, secret_name } = self;
        let mut secret =
            api::SecretReference { secret_id, secret_name, file: file.into_api()?, env: None };
        secret.decode_env_target();
        Ok(secret)
    }
}

impl ContainerSpec {
    /// Rejects secret and config references without an ID, a name or a file name, as SwarmKit does.
    pub(super) fn check_references(&self) -> Result<()> {
        for secret in &self.secrets {
            check_reference("secret", &secret.secret_id, &secret.secret_name, &secret.file)?;
        }
        for config in &self.configs {
            check_reference("config", &config.config_id, &config.config_name, &config.file)?;
        }
        Ok(())
    }
}

fn check_reference(kind: &str, id: &str, name: &str, file: &ZeroIsUnset<FileTarget>) -> Result<()> {
    if id.is_empty() || name.is_empty() {
        return Err(DecodeError::Invalid(format!("malformed {kind} reference")));
    }

    let message = match file.clone().into_api()? {
        None => format!("malformed {kind} reference, no target provided"),
        Some(file) if file.name.is_empty() => {
            format!("malformed file {kind} reference, invalid target file name provided")
        }
        Some(_) => return Ok(()),
    };
    Err(DecodeError::Invalid(message))
}

/// The isolation technology of a container. Linux has only one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Isolation {
    #[default]
    Default,
}

names! { Isolation { Default => "default" } }

names! {
    PullPolicy as pull_policy { Missing => "missing", Always => "always", Never => "never" }
    IpcMode as ipc_mode { Private => "private", Shareable => "shareable", None => "none" }
}

impl Named for Userns {
    const ALL: &'static [Self] = &[Self::Default, Self::Host, Self::Private, Self::Auto];

    fn name(self) -> &'static str {
        api::container::userns::as_str(self)
    }
}

impl Named for DockerSocket {
    const ALL: &'static [Self] = &[Self::Default, Self::Full, Self::ReadOnly, Self::Off];

    fn name(self) -> &'static str {
        api::container::docker_socket::as_str(self)
    }
}

/// A host device, in the syntax of `--device`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Device(pub String);

impl Mirror for Device {
    type Api = api::Device;

    fn from_api(api: &api::Device) -> Self {
        Self(host_access::format_device(api))
    }

    fn into_api(self) -> Result<api::Device> {
        host_access::parse_device(&self.0).map_err(|error| DecodeError::Invalid(error.to_string()))
    }
}
