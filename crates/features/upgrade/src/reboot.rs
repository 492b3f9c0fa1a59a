//! Reboots hosts one at a time. Each node is drained for maintenance, rebooted and activated again,
//! and the next one waits until all nodes and services are back.
//!
//! Every step is stored before it is taken and can be repeated, so any leader continues. The
//! shutdown of the leader's host transfers the leadership.

mod conditions;
mod control;
mod controller;
#[cfg(test)]
mod tests;

use swarm_api::ClusterReboot;
use swarm_raft_store::View;

pub(crate) use self::control::{cancel, check, get, start};
pub(crate) use self::controller::RollingReboot;

/// Returns the latest reboot.
pub(crate) fn stored_reboot(view: &View) -> Option<&ClusterReboot> {
    view.cluster()?.reboot.as_ref()
}
