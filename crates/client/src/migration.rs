//! Descriptions of a stack's place in a migration from Docker Swarm, for the CLI and the web UI.
//! They can contain text from Docker, which callers must escape.

use swarm_api::{MigrationSide, MigrationStep};
use swarm_rpc::StackLocation;

/// Returns where the stack runs, or where it is moving.
pub fn describe_location(stack: &StackLocation) -> &'static str {
    match (stack.destination(), stack.step()) {
        (MigrationSide::Docker, MigrationStep::Done) => "Docker",
        (MigrationSide::Cluster, MigrationStep::Done) => "this cluster",
        (MigrationSide::Docker, _) => "moving to Docker",
        (MigrationSide::Cluster, _) => "moving to this cluster",
    }
}

/// Returns the state of the stack's move, such as `preparing (step 1 of 6)`. Empty for a stack on
/// Docker that has never moved or has returned on request.
pub fn describe_state(stack: &StackLocation) -> &'static str {
    if !stack.changed_service.is_empty() {
        return "stopped";
    }
    if stack.is_queued {
        return "queued";
    }

    match stack.step() {
        MigrationStep::Preparing => "preparing (step 1 of 6)",
        MigrationStep::Stopping => "stopping writers (step 2 of 6)",
        MigrationStep::Copying => "copying volumes (step 3 of 6)",
        MigrationStep::Starting => "starting services (step 4 of 6)",
        MigrationStep::Switching => "switching ports (step 5 of 6)",
        MigrationStep::Retiring => "retiring old tasks (step 6 of 6)",
        MigrationStep::Done if stack.destination() == MigrationSide::Cluster => "moved",
        MigrationStep::Done if stack.error.is_empty() => "",
        MigrationStep::Done => "undone",
    }
}

/// Returns the reasons for the state: a change on Docker, the wait of the current step, and the
/// failure of the last move.
pub fn describe_details(stack: &StackLocation) -> String {
    let mut details = Vec::new();
    if !stack.changed_service.is_empty() {
        details.push(format!("service {} was changed on Docker", stack.changed_service));
    }
    details.extend([&stack.progress, &stack.error].into_iter().filter(|t| !t.is_empty()).cloned());
    details.join("; ")
}
