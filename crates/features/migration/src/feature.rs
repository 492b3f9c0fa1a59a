//! Registers the parts of this feature with a manager.

use std::sync::Arc;

use swarm_control::ControlContext;
use swarm_control::write::WriteChecks;
use swarm_controller::Controllers;
use swarm_manager::feature::{Core, Feature, Services, Term};
use swarm_problem::Checks;
use swarm_raft_store::View;
use swarm_rpc::migrations_server::MigrationsServer;

use crate::controller::Mover;
use crate::problems::{ChangedSources, StalledMove};
use crate::rpc::MigrationService;
use crate::state::SharedState;
use crate::write_check::{AUTHOR, MigrationRules};

/// The moves of stacks from and to a Docker Swarm on the same hosts.
#[derive(Default)]
pub struct Migration {
    state: Arc<SharedState>,
}

impl Feature for Migration {
    fn name(&self) -> &'static str {
        "migration"
    }

    fn add_write_checks(&self, checks: &mut WriteChecks) {
        checks.add(MigrationRules);
    }

    fn add_problem_checks(&self, _: &ControlContext, checks: &mut Checks<View>) {
        checks.add(ChangedSources);
        checks.add(StalledMove);
    }

    fn add_services(&self, core: &Core, services: &mut Services) {
        let service =
            MigrationService { context: migration_context(core), state: self.state.clone() };
        services.add_forwarded(MigrationsServer::new(service));
    }

    fn add_leader_controllers(&self, core: &Core, _: &Term, controllers: &mut Controllers) {
        let mut context = migration_context(core);
        context.user = AUTHOR.into();
        controllers.add(Mover::new(context, self.state.clone()));
    }
}

/// The assessment of a stack decides about its data. The steps then exchange the services for forms
/// without mounts and back, which must not fail while the stack is stopped.
fn migration_context(core: &Core) -> ControlContext {
    let mut context = core.context.clone();
    context.acceptance.is_unconditional = true;
    context
}
