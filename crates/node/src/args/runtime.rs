//! Container runtime flags, which have the names and syntax of the dockerd flags.

use std::num::NonZeroU64;
use std::path::PathBuf;

use clap::ValueEnum;
use swarm_api::container::runtime;
use swarm_engine::cgroup::driver::Driver;
use swarm_engine::{OciRuntime, RuntimeConfig, SharedMemory, Sharing, Ulimit, cdi, ulimit};

/// Container runtime flags.
#[derive(Debug, clap::Args)]
pub struct RuntimeArgs {
    /// Directory of CDI spec files; an empty value disables CDI (repeatable)
    #[arg(long, value_name = "DIR", default_values = cdi::DEFAULT_SPEC_DIRS)]
    cdi_spec_dir: Vec<String>,
    /// Default IPC mode of standalone containers
    #[arg(long, value_name = "MODE", default_value = "private")]
    default_ipc_mode: IpcMode,
    /// Default cgroup namespace of standalone containers and build steps (default: private on
    /// cgroup v2, host on cgroup v1)
    #[arg(long, value_name = "MODE")]
    default_cgroupns_mode: Option<CgroupnsMode>,
    /// Default ulimit for containers; -1 is unlimited (repeatable)
    #[arg(long, value_name = "NAME=SOFT[:HARD]", value_parser = parse_ulimit)]
    default_ulimit: Vec<Ulimit>,
    /// Default size of /dev/shm in containers (default: 64m)
    #[arg(long, value_name = "SIZE", value_parser = parse_shm_size)]
    default_shm_size: Option<NonZeroU64>,
    /// Cgroup driver; auto selects systemd if it manages this host's cgroup v2 hierarchy and
    /// --cgroup-parent is not a path
    #[arg(long, value_name = "DRIVER", default_value = "auto")]
    cgroup_driver: CgroupDriver,
    /// Register an OCI runtime. Its arguments follow the path, separated by spaces (repeatable)
    #[arg(long, value_name = "NAME=PATH", value_parser = parse_runtime)]
    add_runtime: Vec<OciRuntime>,
    /// Runtime of containers that do not specify one; runc is the built-in runtime
    #[arg(long, value_name = "NAME", default_value = runtime::BUILT_IN)]
    default_runtime: String,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum CgroupDriver {
    Auto,
    Systemd,
    Cgroupfs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum IpcMode {
    Private,
    Shareable,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum CgroupnsMode {
    Host,
    Private,
}

impl RuntimeArgs {
    /// Returns the engine's runtime settings.
    pub fn to_config(&self) -> RuntimeConfig {
        let dirs = self.cdi_spec_dir.iter().filter(|dir| !dir.is_empty());
        RuntimeConfig {
            cdi_spec_dirs: dirs.map(PathBuf::from).collect(),
            default_ulimits: self.default_ulimit.clone(),
            default_shm_size: self.default_shm_size.map(NonZeroU64::get),
            default_shm: match self.default_ipc_mode {
                IpcMode::Private => SharedMemory::Private,
                IpcMode::Shareable => SharedMemory::Shareable,
            },
            default_cgroup_namespace: match self.default_cgroupns_mode {
                Some(CgroupnsMode::Host) => Sharing::Host,
                Some(CgroupnsMode::Private) => Sharing::Private,
                None => RuntimeConfig::default().default_cgroup_namespace,
            },
            cgroup_driver: match self.cgroup_driver {
                CgroupDriver::Auto => None,
                CgroupDriver::Systemd => Some(Driver::Systemd),
                CgroupDriver::Cgroupfs => Some(Driver::Cgroupfs),
            },
            runtimes: self.add_runtime.clone(),
            default_runtime: self.default_runtime.clone(),
        }
    }
}

/// Error returned for an invalid value of a runtime flag.
#[derive(Debug, thiserror::Error)]
enum RuntimeArgError {
    #[error("expected a size such as 64m, got {0:?}")]
    ShmSize(String),
    #[error("expected NAME=SOFT[:HARD], such as nofile=1024:4096, got {0:?}")]
    UlimitSyntax(String),
    #[error("unknown ulimit {0:?}: expected a name such as nofile or memlock")]
    UnknownUlimit(String),
    #[error("the soft limit exceeds the hard limit in {0:?}")]
    SoftExceedsHard(String),
    #[error("expected NAME=PATH, such as runsc=/usr/bin/runsc, got {0:?}")]
    RuntimeSyntax(String),
    #[error(transparent)]
    RuntimeName(#[from] runtime::InvalidName),
    #[error("the runtime name {0:?} is reserved: choose another name")]
    ReservedRuntime(String),
}

/// Parses `NAME=PATH [ARGUMENT…]`. The path is absolute, or the name of a system's program.
fn parse_runtime(text: &str) -> Result<OciRuntime, RuntimeArgError> {
    let (name, command) = text.split_once('=').unwrap_or_default();
    let mut words = command.split_whitespace();
    let Some(path) = words.next().filter(|path| path.starts_with('/') || !path.contains('/'))
    else {
        return Err(RuntimeArgError::RuntimeSyntax(text.to_owned()));
    };

    runtime::check_name(name)?;
    if !runtime::is_external(name) {
        return Err(RuntimeArgError::ReservedRuntime(name.to_owned()));
    }
    let args = words.map(str::to_owned).collect();
    Ok(OciRuntime { name: name.to_owned(), path: path.into(), args })
}

fn parse_shm_size(text: &str) -> Result<NonZeroU64, RuntimeArgError> {
    if let Ok(bytes) = swarm_api::text::size::parse_ram(text)
        && let Ok(bytes) = u64::try_from(bytes)
        && let Some(bytes) = NonZeroU64::new(bytes)
    {
        Ok(bytes)
    } else {
        Err(RuntimeArgError::ShmSize(text.to_owned()))
    }
}

/// Parses `NAME=SOFT[:HARD]`. The hard limit defaults to the soft limit.
fn parse_ulimit(text: &str) -> Result<Ulimit, RuntimeArgError> {
    let Some(swarm_api::Ulimit { name, soft, hard }) = swarm_spec::kernel::parse_ulimit(text)
    else {
        return Err(RuntimeArgError::UlimitSyntax(text.to_owned()));
    };
    // -1 becomes the kernel's value for unlimited.
    let (soft, hard) = (soft.cast_unsigned(), hard.cast_unsigned());

    if ulimit::resource(&name).is_none() {
        return Err(RuntimeArgError::UnknownUlimit(name));
    }
    if soft > hard {
        return Err(RuntimeArgError::SoftExceedsHard(text.to_owned()));
    }
    Ok(Ulimit { name, soft, hard })
}
