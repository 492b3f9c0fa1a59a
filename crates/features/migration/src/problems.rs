//! Reports a move that does not advance, and a migrated service that someone has changed on Docker.

use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{MigrationStep, StackMigration};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use crate::record;

/// Time in one step after which a move counts as stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

const STALLED: Kind = Kind::new(
    "migration-stalled",
    Severity::Error,
    "The move of a stack from or to Docker Swarm does not advance, and its services may be down.",
);
const SOURCE_CHANGED: Kind = Kind::new(
    "migration-source-changed",
    Severity::Error,
    "A service that is moving or has moved from Docker Swarm was changed there, and may run twice.",
);

pub(crate) struct ChangedSources;

impl Check<View> for ChangedSources {
    fn kinds(&self) -> &'static [Kind] {
        &[SOURCE_CHANGED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for migration in view.all::<StackMigration>().filter(|m| !m.changed_service.is_empty()) {
            let stack = migration.name();
            let cause = format!(
                "service {} was changed or removed on Docker, where it may run on outdated data",
                migration.changed_service
            );
            let remedy = format!(
                "stop whatever deploys to Docker, and run 'swarmctl migrate apply --force {stack}' or \
                 'swarmctl migrate undo --force {stack}'"
            );
            report.add(&SOURCE_CHANGED, Object::of(migration), cause, remedy);
        }
    }
}

pub(crate) struct StalledMove;

impl Check<View> for StalledMove {
    fn kinds(&self) -> &'static [Kind] {
        &[STALLED]
    }

    fn check(&self, view: &View, now: UnixTime, report: &mut Report) {
        // Preparing stops nothing, and takes as long as the volumes need.
        let active = record::active(view);
        let Some(migration) = active.filter(|m| m.step() != MigrationStep::Preparing) else {
            return;
        };

        let started_at = migration.step_started_at.map_or(now, UnixTime::from);
        if now.saturating_duration_since(started_at) >= STALL_TIMEOUT {
            let cause =
                format!("its move has been in one step for {} s or more", STALL_TIMEOUT.as_secs());
            let remedy =
                "see the reason in 'swarmctl migrate status', and remove it or reverse the move";
            report
                .add(&STALLED, Object::of(migration), cause, remedy)
                .since(migration.step_started_at);
        }
    }
}
