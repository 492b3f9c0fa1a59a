//! The state of a stack's snapshots, as shown by the CLI and the web UI. Performs no I/O.

use swarm_api::snapshot_ref::Cause;
use swarm_rpc::stack_snapshot::State;

/// Returns why a snapshot was taken, such as `before an update`.
pub fn cause_name(cause: Cause) -> &'static str {
    match cause {
        Cause::Request => "request",
        Cause::Update => "before an update",
        Cause::Rollback => "before a rollback",
        Cause::Clone => "for a clone",
        Cause::Backup => "for a backup",
        Cause::Restore => "from a backup",
    }
}

/// Returns the lower-case name of a state.
pub fn state_name(state: State) -> &'static str {
    match state {
        State::Complete => "complete",
        State::Taking => "being taken",
        State::Incomplete => "incomplete",
    }
}
