//! Node-wide container runtime settings.

use std::path::PathBuf;

use crate::spec::{SharedMemory, Sharing, Ulimit};
use crate::{cdi, cgroup};

/// Node-wide container runtime settings. The defaults match Docker.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// Directories that contain CDI spec files. Later directories take precedence.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// Limits for containers that do not specify them.
    pub default_ulimits: Vec<Ulimit>,
    /// Size of `/dev/shm` in bytes for containers that do not specify one. `None` selects Docker's
    /// default.
    pub default_shm_size: Option<u64>,
    /// IPC mode of standalone containers that do not specify one.
    pub default_shm: SharedMemory,
    /// Cgroup namespace of standalone containers that do not specify one.
    pub default_cgroup_namespace: Sharing,
    /// Cgroup driver, or `None` to select one for the host.
    pub cgroup_driver: Option<cgroup::driver::Driver>,
}

impl Default for RuntimeConfig {
    fn default() -> Self {
        let namespace = if cgroup::is_unified() { Sharing::Private } else { Sharing::Host };
        Self {
            cdi_spec_dirs: cdi::DEFAULT_SPEC_DIRS.map(PathBuf::from).into(),
            default_ulimits: Vec::new(),
            default_shm_size: None,
            default_shm: SharedMemory::Private,
            default_cgroup_namespace: namespace,
            cgroup_driver: None,
        }
    }
}
