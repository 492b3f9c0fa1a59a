//! Maps the RPCs of the `Migrations` service to their handlers and audited objects.

use std::sync::Arc;

use swarm_control::ControlContext;

use crate::state::SharedState;
use crate::{finish, plan, request, status};

pub(crate) struct MigrationService {
    pub context: ControlContext,
    pub state: Arc<SharedState>,
}

swarm_control::control_service! {
    impl migrations_server::Migrations for MigrationService;

    get_migration_plan(GetMigrationPlanRequest) -> GetMigrationPlanResponse = plan::get;
    apply_migration(ApplyMigrationRequest) -> ApplyMigrationResponse = request::apply(state),
        audit |request, _| describe(&request.stacks);
    undo_migration(UndoMigrationRequest) -> UndoMigrationResponse = request::undo(state),
        audit |request, _| describe(&request.stacks);
    finish_migration(FinishMigrationRequest) -> FinishMigrationResponse = finish::finish(state),
        audit |request, _| if request.confirm { "migration" } else { "migration (preview)" }.to_owned();
    get_migration_status(GetMigrationStatusRequest) -> GetMigrationStatusResponse =
        status::get(state);
}

fn describe(stacks: &[String]) -> String {
    if stacks.is_empty() { "all stacks".to_owned() } else { format!("stack {}", stacks.join(", ")) }
}
