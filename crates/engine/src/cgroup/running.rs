//! Creates a container's cgroup, applies its limits, and freezes it. Freezing and the limits on cgroup v2 use libcgroups.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use libcgroups::common::{
    AnyCgroupManager, CgroupConfig, CgroupManager, ControllerOpt, FreezerState,
    create_cgroup_manager,
};
use libcontainer::oci_spec::runtime::LinuxResources;

use super::limits::oci_resources;
use super::v1::Hierarchies;
use super::{PROCS_FILE, ROOT, block_io, is_unified, restrict_devices};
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
        if cgroup.unified_directory().is_some() || !matches!(plan.devices, Devices::All(_)) {
            restrict_devices(&plan.cgroup, &rules(&plan.devices))?;
        }
        Ok(cgroup)
    }

    fn locate(cgroup: &str) -> Self {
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

    /// Moves the calling process, which must be single-threaded, into the cgroup. On cgroup v2, this waits for an RCU
    /// grace period, which takes 10 ms or more.
    pub fn enter(&self) -> io::Result<()> {
        match &self.0 {
            Location::V1(hierarchies) => hierarchies.enter(),
            Location::V2(directory) => fs::write(directory.join(PROCS_FILE), "0"),
        }
    }

    fn apply_limits(&self, plan: &Plan) -> io::Result<()> {
        let resources: LinuxResources = serde_json::from_value(oci_resources(plan))?;
        if let Location::V1(hierarchies) = &self.0 {
            return hierarchies.apply(&resources);
        }
        let options = ControllerOpt {
            resources: &resources,
            disable_oom_killer: plan.resources.oom_kill_disable,
            oom_score_adj: None,
            freezer_state: None,
        };
        let manager = libcgroups::v2::manager::Manager::new(ROOT.into(), (&plan.cgroup).into());
        manager.map_err(io::Error::other)?.apply(&options).map_err(io::Error::other)
    }
}

fn cgroup_manager(cgroup: &str) -> io::Result<AnyCgroupManager> {
    let config = CgroupConfig {
        cgroup_path: cgroup.into(),
        systemd_cgroup: false,
        container_name: String::new(),
    };
    let is_rootless = libcontainer::utils::is_in_new_userns().unwrap_or(false);
    Ok(create_cgroup_manager(config).map_err(io::Error::other)?.with_rootless(is_rootless))
}

/// Applies the plan's resource limits to a running container.
pub fn apply_limits(plan: &Plan) -> io::Result<()> {
    Cgroup::locate(&plan.cgroup).apply_limits(plan)
}

/// Freezes or thaws all processes of a container.
pub fn set_frozen(cgroup: &str, is_frozen: bool) -> io::Result<()> {
    let state = if is_frozen { FreezerState::Frozen } else { FreezerState::Thawed };
    cgroup_manager(cgroup)?.freeze(state).map_err(io::Error::other)
}

/// Returns whether the container's cgroup is frozen.
pub fn is_frozen(cgroup: &str) -> bool {
    let relative = cgroup.trim_start_matches('/');
    if is_unified() {
        let state = fs::read_to_string(Path::new(ROOT).join(relative).join("cgroup.freeze"));
        return state.is_ok_and(|state| state.trim() == "1");
    }
    let group = Path::new(ROOT).join("freezer").join(relative);
    fs::read_to_string(group.join("freezer.state")).is_ok_and(|state| state.trim() != "THAWED")
}
