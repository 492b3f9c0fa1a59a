//! Creates a container's cgroup and applies its limits.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::limits::Limits;
use super::v1::Hierarchies;
use super::{CALLER_PID, PROCS_FILE, ROOT, block_io, is_unified, restrict_devices, v2};
use crate::plan::{Devices, Plan};
use crate::profile::device::rules;

/// The cgroup of a container, with its limits and device rules applied.
pub struct Cgroup(Location);

enum Location {
    V1(Hierarchies),
    V2(PathBuf),
}

impl Cgroup {
    /// Creates the plan's cgroup. On cgroup v2, its ancestors must have been prepared.
    pub fn create(plan: &Plan) -> io::Result<Self> {
        let cgroup = Self::locate(&plan.cgroup);
        match &cgroup.0 {
            Location::V1(hierarchies) => hierarchies.create()?,
            Location::V2(directory) => fs::create_dir_all(directory)?,
        }

        cgroup.apply_limits(plan)?;
        block_io::apply(&plan.cgroup, &plan.resources.block_io)?;

        // On cgroup v1, a privileged container inherits the device rules of its parent cgroup.
        let is_privileged = matches!(plan.devices, Devices::All(_));
        let inherits_rules = is_privileged && matches!(cgroup.0, Location::V1(_));
        if !inherits_rules {
            restrict_devices(&plan.cgroup, &rules(&plan.devices))?;
        }
        Ok(cgroup)
    }

    /// Returns the cgroup at the path `cgroup`, without creating it.
    pub fn locate(cgroup: &str) -> Self {
        Self(if is_unified() {
            Location::V2(Path::new(ROOT).join(cgroup.trim_start_matches('/')))
        } else {
            Location::V1(Hierarchies::of(cgroup))
        })
    }

    /// Returns the cgroup's directory on cgroup v2.
    pub fn unified_directory(&self) -> Option<&Path> {
        match &self.0 {
            Location::V1(_) => None,
            Location::V2(directory) => Some(directory.as_path()),
        }
    }

    /// Moves the calling process, which must be single-threaded, into the cgroup. On cgroup v2,
    /// this waits for an RCU grace period, which takes 10 ms or more.
    pub fn enter(&self) -> io::Result<()> {
        match &self.0 {
            Location::V1(hierarchies) => hierarchies.enter(),
            Location::V2(directory) => fs::write(directory.join(PROCS_FILE), CALLER_PID),
        }
    }

    fn apply_limits(&self, plan: &Plan) -> io::Result<()> {
        let limits = Limits::new(&plan.resources, &plan.cgroup);
        match &self.0 {
            Location::V1(hierarchies) => hierarchies.apply(&limits),
            Location::V2(directory) => v2::apply(directory, &limits),
        }
    }
}

/// Applies the plan's resource limits to a running container.
pub fn apply_limits(plan: &Plan) -> io::Result<()> {
    Cgroup::locate(&plan.cgroup).apply_limits(plan)
}
