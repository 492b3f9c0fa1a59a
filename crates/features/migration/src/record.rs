//! The transitions of a stored [`StackMigration`]. Pure.

use std::time::Duration;

use swarm_api::id::random_id;
use swarm_api::object::Stored;
use swarm_api::time::{UnixTime, to_proto};
use swarm_api::{Annotations, MigrationSide, MigrationStep, StackMigration};
use swarm_docker_source::AssessedStack;
use swarm_raft_store::View;

/// The identity and start time of a move.
pub(crate) struct NewMove {
    id: String,
    started_at: UnixTime,
}

impl NewMove {
    /// Returns a move whose ID sorts after those of all moves in `view`, which lets nodes reject a
    /// delayed request.
    pub fn after(view: &View, started_at: UnixTime) -> Self {
        Self { id: format!("{:020}-{}", view.version(), random_id()), started_at }
    }
}

/// Returns the record for moving an assessed stack here. It has no ID, position or move yet.
pub(crate) fn from_assessment(
    stack: &AssessedStack,
    docker_cluster_id: &str,
    ready_timeout: Duration,
) -> StackMigration {
    StackMigration {
        annotations: Some(Annotations { name: stack.plan.name.clone(), ..Annotations::default() }),
        docker_cluster_id: docker_cluster_id.to_owned(),
        ready_timeout: Some(to_proto(ready_timeout)),
        services: stack.services.clone(),
        volumes: stack.volumes.clone(),
        ..StackMigration::default()
    }
}

/// Starts a move to `destination`, wherever the last one has ended or stopped.
pub(crate) fn start(migration: &mut StackMigration, destination: MigrationSide, new: NewMove) {
    migration.set_destination(destination);
    migration.set_step(MigrationStep::Preparing);
    migration.step_started_at = Some(new.started_at.into());
    migration.move_id = new.id;
    migration.error.clear();
    migration.has_served &= destination == MigrationSide::Cluster;
}

/// Reverses a move to this cluster that cannot succeed.
pub(crate) fn abort(migration: &mut StackMigration, error: String, new: NewMove) {
    start(migration, MigrationSide::Docker, new);
    migration.error = error;
}

/// Returns whether a failure of the current step leads to [`abort`]. It does not once this cluster
/// serves the stack, because a return would then be a second outage.
pub(crate) fn can_abort(migration: &StackMigration) -> bool {
    let is_current_on_docker = migration.volume_side() == MigrationSide::Docker;
    let is_early = is_current_on_docker || migration.step() == MigrationStep::Starting;
    is_inbound(migration) && is_early && !migration.has_served
}

/// Ends the current step.
pub(crate) fn advance(migration: &mut StackMigration, now: UnixTime) {
    let next = match migration.step() {
        MigrationStep::Preparing => MigrationStep::Stopping,
        MigrationStep::Stopping => MigrationStep::Copying,
        MigrationStep::Copying => {
            migration.set_volume_side(migration.destination());
            migration.is_forced = false;
            MigrationStep::Starting
        }
        MigrationStep::Starting => {
            migration.has_served = is_inbound(migration);
            MigrationStep::Switching
        }
        MigrationStep::Switching => MigrationStep::Retiring,
        MigrationStep::Retiring | MigrationStep::Done => MigrationStep::Done,
    };

    migration.set_step(next);
    migration.step_started_at = Some(now.into());
}

/// Returns whether the stack is moving or has moved to this cluster.
pub(crate) fn is_inbound(migration: &StackMigration) -> bool {
    migration.destination() == MigrationSide::Cluster
}

pub(crate) fn is_done(migration: &StackMigration) -> bool {
    migration.step() == MigrationStep::Done
}

/// Returns whether the stack is back on Docker, so that the record describes only its past.
pub(crate) fn has_returned(migration: &StackMigration) -> bool {
    is_done(migration) && !is_inbound(migration)
}

/// Returns whether the move has yet to copy the volumes.
pub(crate) fn needs_copy(migration: &StackMigration) -> bool {
    migration.volume_side() != migration.destination()
}

/// Returns the move whose turn it is.
pub(crate) fn active(view: &View) -> Option<&StackMigration> {
    let unfinished = view.all::<StackMigration>().filter(|migration| !is_done(migration));
    unfinished
        .filter(|migration| migration.changed_service.is_empty())
        .min_by_key(|migration| (migration.position, migration.name()))
}

/// Returns the position at the end of the queue.
pub(crate) fn last_position(view: &View) -> u64 {
    view.all::<StackMigration>().map(|migration| migration.position).max().unwrap_or(0) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_move() -> NewMove {
        NewMove { id: "m".into(), started_at: UnixTime::EPOCH }
    }

    /// Returns a move to this cluster that has reached `step`.
    fn inbound_at(step: MigrationStep) -> StackMigration {
        let mut migration = StackMigration::default();
        start(&mut migration, MigrationSide::Cluster, new_move());
        while migration.step() != step {
            advance(&mut migration, UnixTime::EPOCH);
        }
        migration
    }

    #[test]
    fn copies_back_only_if_writers_may_have_started_here() {
        use MigrationStep::*;

        for step in [Preparing, Stopping, Copying, Starting, Switching, Retiring, Done] {
            let mut migration = inbound_at(step);
            start(&mut migration, MigrationSide::Docker, new_move());
            assert_eq!(needs_copy(&migration), step >= Starting, "{step:?}");
        }
    }

    #[test]
    fn canceled_undo_keeps_the_data_of_this_cluster() {
        let mut migration = inbound_at(MigrationStep::Done);
        start(&mut migration, MigrationSide::Docker, new_move());
        advance(&mut migration, UnixTime::EPOCH);
        advance(&mut migration, UnixTime::EPOCH);
        assert_eq!(migration.step(), MigrationStep::Copying);

        start(&mut migration, MigrationSide::Cluster, new_move());
        assert!(!needs_copy(&migration));
        assert!(!can_abort(&migration));
    }

    #[test]
    fn aborts_only_until_the_ports_switch() {
        assert!(can_abort(&inbound_at(MigrationStep::Preparing)));
        assert!(can_abort(&inbound_at(MigrationStep::Starting)));
        assert!(!can_abort(&inbound_at(MigrationStep::Switching)));

        // `apply --force` repeats the steps for a stack that is in production here.
        let mut repeated = inbound_at(MigrationStep::Done);
        start(&mut repeated, MigrationSide::Cluster, new_move());
        while !is_done(&repeated) {
            assert!(!can_abort(&repeated), "{:?}", repeated.step());
            advance(&mut repeated, UnixTime::EPOCH);
        }
    }
}
