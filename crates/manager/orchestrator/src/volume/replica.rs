//! The consequences for a slot of the data that belongs to its replica: its [`anonymous`] volumes and
//! its [`host_directory`].

use std::collections::BTreeSet;

use swarm_api::id::Id;
use swarm_api::{Node, Service, Task};

use super::{anonymous, host_directory};
use crate::pass::Pass;

/// Reason that a start-first update stops a replica with data first.
pub(crate) const STOP_FIRST_REASON: &str =
    "tasks cannot write to a replica's data at the same time";

/// Records the data that the tasks of a service have reported. The service may have been removed.
pub(crate) fn reconcile(pass: &mut Pass<'_>, service_id: &Id<Service>) {
    anonymous::reconcile(pass, service_id);
    host_directory::record(pass, service_id);
}

/// Returns whether the task shares data with the other tasks of its slot, so that they must not
/// overlap.
pub(crate) fn has_data(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    !anonymous::of_replica(pass, task).is_empty()
        || host_directory::holding(pass, service, task).is_some()
}

/// Returns the slots that have anonymous volumes. Scaling removes them last, and fills them first.
pub(crate) fn slots_with_volumes(pass: &Pass<'_>, service: &Service) -> BTreeSet<u64> {
    let volumes = pass.anonymous_volumes(service.id(), 1..).into_iter();
    volumes.filter_map(|volume| Some(volume.anonymous.as_ref()?.slot)).collect()
}

/// Returns the node whose slot must remain when the service is scaled down to one replica.
pub(crate) fn directory_node<'p>(pass: &'p Pass<'_>, service: &Service) -> Option<&'p Id<Node>> {
    let directories = host_directory::find(pass.all_nodes(), service, service.task_spec()?);
    directories.first().map(|directory| directory.node.id())
}
