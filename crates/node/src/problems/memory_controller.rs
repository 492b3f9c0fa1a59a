//! Reports a host whose kernel cannot limit the memory of containers.

use swarm_api::time::UnixTime;
use swarm_engine::cgroup::ENABLE_MEMORY_CONTROLLER;
use swarm_problem::{Check, Kind, Object, Report, Severity};

const MEMORY_CONTROLLER_MISSING: Kind = Kind::new(
    "memory-controller-missing",
    Severity::Warning,
    "The kernel of a node cannot limit or measure the memory of containers.",
);

/// Checks whether the host has the memory controller of cgroups.
pub struct MemoryController;

impl Check<bool> for MemoryController {
    fn kinds(&self) -> &'static [Kind] {
        &[MEMORY_CONTROLLER_MISSING]
    }

    fn check(&self, is_available: &bool, _now: UnixTime, report: &mut Report) {
        if *is_available {
            return;
        }

        let cause = "containers run without their memory limits, because the kernel's memory \
                     controller is disabled";
        let object = Object::only("host");
        report.add(&MEMORY_CONTROLLER_MISSING, object, cause, ENABLE_MEMORY_CONTROLLER);
    }
}
