//! Node-wide container runtime settings.

use std::path::PathBuf;

use swarm_shim::oci_runtime::OciRuntime;

use crate::spec::{SharedMemory, Sharing, Ulimit};
use crate::{cdi, cgroup};

/// Name of the built-in runtime, which is that of Docker's default.
const BUILT_IN_RUNTIME: &str = "runc";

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
    /// The registered runtimes, other than the built-in one.
    pub runtimes: Vec<OciRuntime>,
    /// Name of the runtime of containers that do not specify one.
    pub default_runtime: String,
}

/// Error returned for a runtime that is not registered. The message is Docker's.
#[derive(Debug, thiserror::Error)]
#[error("unknown or invalid runtime name: {0}")]
pub struct UnknownRuntime(String);

impl RuntimeConfig {
    /// Returns the runtime `name`, or the default one if `name` is empty. The built-in runtime is
    /// `None`.
    pub fn find_runtime(&self, name: &str) -> Result<Option<&OciRuntime>, UnknownRuntime> {
        let name = if name.is_empty() { self.default_runtime.as_str() } else { name };
        if name == BUILT_IN_RUNTIME {
            return Ok(None);
        }

        let found = self.runtimes.iter().find(|runtime| runtime.name == name);
        found.map(Some).ok_or_else(|| UnknownRuntime(name.to_owned()))
    }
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
            runtimes: Vec::new(),
            default_runtime: BUILT_IN_RUNTIME.to_owned(),
        }
    }
}
