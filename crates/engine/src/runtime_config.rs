//! Node-wide container runtime settings.

use std::path::PathBuf;

use crate::spec::{SharedMemory, Sharing};
use crate::{cdi, cgroup};

/// Node-wide container runtime settings. The defaults match Docker.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// Directories that contain CDI spec files. Later directories take precedence.
    pub cdi_spec_dirs: Vec<PathBuf>,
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
            default_shm: SharedMemory::Private,
            default_cgroup_namespace: namespace,
            cgroup_driver: None,
        }
    }
}
