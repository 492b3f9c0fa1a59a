//! Moves a container's main process into its cgroup, applies limits, and freezes containers, using libcgroups.

use std::fs;
use std::io;
use std::path::Path;

use libcgroups::common::{
    AnyCgroupManager, CgroupConfig, CgroupManager, ControllerOpt, FreezerState,
    create_cgroup_manager,
};
use libcontainer::container::Container;
use libcontainer::oci_spec::runtime::LinuxResources;

use super::limits::oci_resources;
use super::scope::Scope;
use super::{PROCS_FILE, ROOT, block_io, is_unified, restrict_devices};
use crate::plan::{Devices, Plan};
use crate::profile::device::rules;

fn cgroup_manager(cgroup: &str) -> io::Result<AnyCgroupManager> {
    let config = CgroupConfig {
        cgroup_path: cgroup.into(),
        systemd_cgroup: false,
        container_name: String::new(),
    };
    let is_rootless = libcontainer::utils::is_in_new_userns().unwrap_or(false);
    Ok(create_cgroup_manager(config).map_err(io::Error::other)?.with_rootless(is_rootless))
}

/// Creates the plan's cgroup, moves the process `pid` into it, and applies the limits and device rules.
pub fn add_main_process(plan: &Plan, pid: i32) -> io::Result<()> {
    add_process(&plan.cgroup, pid)?;
    apply_limits(plan)?;
    block_io::apply(&plan.cgroup, &plan.resources.block_io)?;
    // On cgroup v1, the device rules are applied with the limits.
    if is_unified() { restrict_devices(&plan.cgroup, &rules(&plan.devices)) } else { Ok(()) }
}

fn add_process(cgroup: &str, pid: i32) -> io::Result<()> {
    // libcgroups would enable controllers in all ancestors, including those that systemd manages.
    if Scope::of(cgroup).is_some() {
        let group = Path::new(ROOT).join(cgroup.trim_start_matches('/'));
        fs::create_dir_all(&group)?;
        return fs::write(group.join(PROCS_FILE), pid.to_string());
    }
    // libcgroups uses the `Pid` type of a different nix version, which can only be obtained through `Container`.
    let pid = Container::default().set_pid(pid).pid().ok_or(io::ErrorKind::InvalidInput)?;
    cgroup_manager(cgroup)?.add_task(pid).map_err(io::Error::other)
}

/// Applies the plan's resource limits to a running container.
pub fn apply_limits(plan: &Plan) -> io::Result<()> {
    let mut resources = oci_resources(plan);
    // A privileged container inherits the device rules of its parent cgroup.
    let has_v1_rules = !is_unified() && !matches!(plan.devices, Devices::All(_));
    if let Some(fields) = resources.as_object_mut().filter(|_| !has_v1_rules) {
        fields.remove("devices");
    }
    let resources: LinuxResources = serde_json::from_value(resources)?;
    let options = ControllerOpt {
        resources: &resources,
        disable_oom_killer: plan.resources.oom_kill_disable,
        oom_score_adj: None,
        freezer_state: None,
    };
    cgroup_manager(&plan.cgroup)?.apply(&options).map_err(io::Error::other)?;
    // On cgroup v1, applying limits resets the device rules. On v2, the BPF filter remains attached.
    if has_v1_rules { restrict_devices(&plan.cgroup, &rules(&plan.devices)) } else { Ok(()) }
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
