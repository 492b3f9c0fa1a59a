//! Container runtime flags, which have the names and syntax of the dockerd flags.

use std::path::PathBuf;

use clap::ValueEnum;
use swarm_engine::cgroup::driver::Driver;
use swarm_engine::{RuntimeConfig, SharedMemory, Sharing, cdi};

/// Container runtime flags.
#[derive(Debug, clap::Args)]
pub struct RuntimeArgs {
    /// Directory of CDI spec files; an empty value disables CDI (repeatable)
    #[arg(long, value_name = "DIR", default_values = cdi::DEFAULT_SPEC_DIRS)]
    cdi_spec_dir: Vec<String>,
    /// Default IPC mode of standalone containers
    #[arg(long, value_name = "MODE", default_value = "private")]
    default_ipc_mode: IpcMode,
    /// Default cgroup namespace of standalone containers and build steps (default: private on cgroup v2, host on cgroup v1)
    #[arg(long, value_name = "MODE")]
    default_cgroupns_mode: Option<CgroupnsMode>,
    /// Cgroup driver; auto selects systemd if it manages this host's cgroup v2 hierarchy and --cgroup-parent is not a path
    #[arg(long, value_name = "DRIVER", default_value = "auto")]
    cgroup_driver: CgroupDriver,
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
        }
    }
}
