//! Backups and verifications, and the backup policy of a volume.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_control::in_use::bound_tasks;
use swarm_control::operator::ownership::stack_name;
use swarm_control::volume::{lookup, operation};
use swarm_identity::backup_target;
use swarm_orchestrator::volume::users::{VolumeUsers, slot_claims, unbound_reason};
use swarm_raft_store::View;
use swarm_rpc::prelude::*;
use swarm_spec::permission;
use swarm_spec::volume::policy::{self, BackupPolicy, PolicyError};
use swarm_spec::volume::{claim, command_scope};

/// Backup policy and the service that declares it.
pub struct DeclaredPolicy<'v> {
    pub service: &'v Service,
    pub policy: BackupPolicy,
}

impl<'v> DeclaredPolicy<'v> {
    /// Returns the policy of the first service in `users` that declares one for the volume `name`.
    pub fn find(view: &View, users: &[&'v Service], name: &str) -> Option<Self> {
        for &service in users {
            // Computing the claims is more expensive than this test.
            let mut mounts = service.task_spec().into_iter().flat_map(claim::named_mounts);
            if !mounts.any(|mount| mount.volume_labels.contains_key(policy::TARGET_LABEL)) {
                continue;
            }

            for claim in slot_claims(view, service, name).into_iter().flatten() {
                if claim.name == name
                    && let Ok(Some(policy)) = policy::backup(&claim.mount.volume_labels)
                {
                    return Some(Self { service, policy });
                }
            }
        }
        None
    }

    /// Returns the policy of the volume `name`.
    pub fn of(view: &'v View, name: &str) -> Option<Self> {
        Self::find(view, &VolumeUsers::new(view).of(name), name)
    }

    /// Returns the retention policy. Operators can change the declared one, so it is extended to the
    /// minimum that an admin has set for the stack.
    ///
    /// Nothing expires before the first scheduled verification has passed, because the only intact
    /// backup could be among the expired ones.
    pub fn retention(&self, volume: &Volume) -> Option<BackupRetention> {
        if self.policy.verify_schedule.is_some() && volume.verified_backup_id.is_empty() {
            return None;
        }

        let minimum = self.service.restrictions.as_ref().map(StackPolicy::backup_retention);
        let min_age_seconds = minimum.unwrap_or_default().as_secs();
        Some(BackupRetention { min_age_seconds, ..self.policy.retention? })
    }

    /// Sets what a verification does with the restored files. The commands run in a temporary
    /// container of the declaring service, so they need no further authorization.
    pub fn configure_verification(&self, operation: &mut VolumeOperation) {
        self.configure_restore(operation);
        operation.check_health = self.policy.check_health;
    }

    /// Sets the command that loads a dump, and limits it to the service's current rights.
    pub fn configure_restore(&self, operation: &mut VolumeOperation) {
        self.service.name().clone_into(&mut operation.service);
        operation.restore_command.clone_from(&self.policy.restore);
        operation.command_scopes = vec![command_scope::of_service(self.service)];
    }

    /// Returns the pre-backup command. It can run in a container of any of the volume's `users` or
    /// remaining tasks, so this fails if the author of the policy may not be allowed to run
    /// commands in one of them.
    pub fn command(
        &self,
        view: &View,
        volume: &Volume,
        users: &[&Service],
    ) -> Result<String, ApiError> {
        // Only an admin can change a service that has host access.
        let needs_check =
            !self.policy.before.is_empty() && !has_host_access(self.service.task_spec());
        if needs_check && let Some(other) = self.find_protected_user(view, volume, users) {
            return Err(ApiError::Conflict(format!(
                "the pre-backup command of service {} is not allowed, because {other} also uses \
                 the volume and has host access or belongs to another stack",
                self.service.name()
            )));
        }
        Ok(self.policy.before.clone())
    }

    /// Describes a service or task that uses the volume, and has host access or belongs to another
    /// stack than the policy.
    fn find_protected_user(
        &self,
        view: &View,
        volume: &Volume,
        users: &[&Service],
    ) -> Option<String> {
        let own_stack = stack_name(self.service);
        for &service in users {
            if stack_name(service) != own_stack || has_host_access(service.task_spec()) {
                return Some(format!("service {}", service.name()));
            }
        }

        // A task can outlive its service, or the spec that mounted the volume.
        for task in bound_tasks(view, volume) {
            let stack = stack::namespace(task.service_annotations.as_ref());
            if stack != own_stack || has_host_access(task.spec.as_deref()) {
                return Some(format!("task {}", task.slot_name()));
            }
        }
        None
    }
}

fn has_host_access(spec: Option<&TaskSpec>) -> bool {
    spec.and_then(permission::first_host_access).is_some()
}

/// Returns the scopes of the volume's `users` and remaining tasks, against which a pre-backup
/// command is authorized.
pub fn user_scopes(view: &View, volume: &Volume, users: &[&Service]) -> Vec<CommandScope> {
    let of_services = users.iter().map(|service| command_scope::of_service(service));
    let of_tasks = bound_tasks(view, volume).map(command_scope::of_task);

    let mut scopes = Vec::new();
    for scope in of_services.chain(of_tasks) {
        if !scopes.contains(&scope) {
            scopes.push(scope);
        }
    }
    scopes
}

/// Starts a backup. The volume's policy supplies the settings that the request omits.
pub async fn back_up(
    context: &ControlContext,
    request: BackupVolumeRequest,
) -> Result<VolumeOperationResponse, ApiError> {
    if request.before.len() > policy::MAX_COMMAND_LEN {
        return Err(ApiError::Invalid(PolicyError::CommandTooLong.to_string()));
    }

    let id = operation::new_id(context);
    let now = context.clock.now();
    context
        .write_idempotent(|tx| {
            let view = tx.view().clone();
            let volume = lookup::managed_or_adopted(context, &view, &request.volume)?;
            let node = operation::copy_node(&view, &volume)?;

            let mut operation = operation::new(&id, VolumeOperationKind::Backup, node.id(), now);
            operation.target = select_target(&view, volume.name(), &request.target)?;
            operation.before.clone_from(&request.before);
            operation.accept_shrink = request.accept_shrink;
            operation.new_repository = request.new_repository;

            let users = VolumeUsers::new(&view).of(volume.name());
            check_not_bypassed(&view, &volume, &users)?;
            operation.command_scopes = user_scopes(&view, &volume, &users);
            if let Some(declared) = DeclaredPolicy::find(&view, &users, volume.name()) {
                declared.service.name().clone_into(&mut operation.service);
                operation.exclude.clone_from(&declared.policy.exclude);
                if operation.before.is_empty() {
                    operation.before = declared.command(&view, &volume, &users)?;
                }
                // The retention policy must not delete backups in another target.
                if declared.policy.target == operation.target {
                    operation.retention = declared.retention(&volume);
                }
            }

            operation::start(tx, volume, operation, now)
        })
        .await?;

    operation::respond(context, &id, &request.volume)
}

/// Rejects a backup of data that the services no longer use. For example, a volume was managed on
/// w1, then got the label `swarm.sharing=per-node`, and the only task now runs on w2.
fn check_not_bypassed(view: &View, volume: &Volume, users: &[&Service]) -> Result<(), ApiError> {
    let name = volume.name();
    let mut other_node = None;

    for service in users {
        // The tasks of a bound service follow the volume, also if they are not on its node yet.
        if service.is_global() || unbound_reason(view, service, name).is_none() {
            return Ok(());
        }

        for task in view.tasks_by_service(service.id()).filter(|task| task.should_run()) {
            if task.node_id == volume.node_id {
                return Ok(());
            }
            other_node = view.node_of(task).or(other_node);
        }
    }

    let Some(node) = other_node else { return Ok(()) };
    Err(ApiError::Conflict(format!(
        "volume {name} cannot be backed up: the cluster tracks its data on node {}, but its tasks \
         use a separate volume on node {}",
        volume.hostname,
        node.hostname()
    )))
}

/// Starts a verification of the volume's backups.
pub async fn verify(
    context: &ControlContext,
    request: VerifyVolumeRequest,
) -> Result<VolumeOperationResponse, ApiError> {
    let id = operation::new_id(context);
    let now = context.clock.now();
    context
        .write_idempotent(|tx| {
            let volume = lookup::managed(context, tx.view(), &request.volume)?;
            let node = operation::copy_node(tx.view(), &volume)?;
            let mut operation = VolumeOperation {
                target: select_target(tx.view(), volume.name(), &request.target)?,
                source_volume: volume.name().to_owned(),
                ..operation::new(&id, VolumeOperationKind::Verify, node.id(), now)
            };
            if let Some(declared) = DeclaredPolicy::of(tx.view(), volume.name()) {
                declared.configure_verification(&mut operation);
            }
            operation::start(tx, volume, operation, now)
        })
        .await?;
    operation::respond(context, &id, &request.volume)
}

/// Returns the target for the volume `name`: `requested`, that of its policy, that of its last
/// backup, or the only one.
pub(crate) fn select_target(view: &View, name: &str, requested: &str) -> Result<String, ApiError> {
    let named = match requested {
        "" => DeclaredPolicy::of(view, name).map(|declared| declared.policy.target),
        requested => Some(requested.to_owned()),
    };
    if let Some(target) = named {
        return Ok(backup_target::find(view, &target)?.name.clone());
    }

    let status = view.by_name::<Volume>(name).and_then(|volume| volume.backup.as_ref());
    let last = status.and_then(|status| backup_target::find(view, &status.target).ok());
    match (last, &stored_cluster(view)?.backup_targets[..]) {
        (Some(target), _) | (None, [target]) => Ok(target.name.clone()),
        (None, targets) => Err(ApiError::Invalid(format!(
            "volume {name}: a backup target is required: {}",
            backup_target::describe_choices(targets)
        ))),
    }
}
