//! Applies the plan whenever the volume assignments or the copies change, and runs the operations
//! of this node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_api::{Volume, VolumeAssignment, VolumeOperationKind};
use swarm_engine::volume::CopyId;
use swarm_engine::{ContainerAction, ContainerEvent, EngineError};
use tokio::sync::broadcast;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, interval_at, sleep_until};

use super::context::{Context, OrchestratorErrors};
use super::operation::Operation;
use super::plan::{Action, plan};
use super::report::OperationKey;
use super::trial::Trials;
use super::{backup, destination, restore, snapshot, standby};
use crate::assignment::ById;

/// Delay before retrying failed actions. They are also retried when a container exits.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Interval between passes without any change, which detect copies that were deleted from the disk.
const RESCAN_INTERVAL: Duration = Duration::from_secs(300);

/// Operation ID with which the empty copy of an abandoned volume is sealed.
const ABANDON_OPERATION_ID: &str = "abandon";

/// Work that continues after its operation has ended.
type FollowUp = BoxFuture<'static, ()>;

/// The pending repetition of a failed pass.
struct Retry {
    /// Container events since the start of that pass. An exit may have released a volume.
    events: broadcast::Receiver<ContainerEvent>,
    deadline: Instant,
}

/// Reconciles the node's copies with its assignments, and owns the jobs of its operations.
pub struct Reconciler {
    context: Arc<Context>,
    trials: Arc<dyn Trials>,
    /// Operations in the assignments, including those whose job has already reported its result.
    operations: BTreeMap<OperationKey, AbortHandle>,
    jobs: JoinSet<Option<FollowUp>>,
}

impl Reconciler {
    pub fn new(context: Arc<Context>, trials: Arc<dyn Trials>) -> Self {
        Self { context, trials, operations: BTreeMap::new(), jobs: JoinSet::new() }
    }

    /// Reconciles until the session's assignment channel closes.
    pub async fn run(&mut self) {
        let mut assignments = self.context.assignments.clone();
        let mut changes = self.context.engine.volumes().subscribe_changes();

        // The assignments of the last pass. Setting this to `None` forces another pass.
        let mut applied: Option<ById<Volume, VolumeAssignment>> = None;
        let mut retry: Option<Retry> = None;
        let mut rescans = interval_at(Instant::now() + RESCAN_INTERVAL, RESCAN_INTERVAL);

        loop {
            if let Some(live) = self.context.live_assignments()
                && applied.as_ref() != Some(&live.volumes)
            {
                changes.mark_unchanged();
                // Subscribe first, so that a container that exits during the pass triggers the
                // retry.
                let events = self.context.engine.subscribe_events();
                let is_complete = self.reconcile(&live.volumes).await;
                retry = if is_complete {
                    None
                } else {
                    Some(Retry { events, deadline: Instant::now() + RETRY_DELAY })
                };
                applied = Some(live.volumes.clone());
            }

            tokio::select! {
                changed = assignments.changed() => if changed.is_err() { return },
                Ok(()) = changes.changed() => applied = None,
                () = self.context.rescan.notified() => applied = None,
                _ = rescans.tick() => applied = None,
                () = retry_due(&mut retry) => {
                    applied = None;
                    retry = None;
                }
                Some(result) = self.jobs.join_next() => match result {
                    Ok(Some(follow_up)) => {
                        self.jobs.spawn(async {
                            follow_up.await;
                            None
                        });
                    }
                    // Propagate the panic to stop the daemon, because the operation is in an
                    // unknown state.
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Ok(None) | Err(_) => {}
                },
            }
        }
    }

    /// Aborts all jobs, which kills their processes and unpauses their containers.
    pub async fn shutdown(mut self) {
        self.jobs.shutdown().await;
    }

    /// Runs one pass. Returns `false` if it must be retried.
    async fn reconcile(&mut self, assigned: &ById<Volume, VolumeAssignment>) -> bool {
        self.sync_operations(assigned);

        let errors = self.apply_plan(assigned).await;
        let is_complete = errors.is_empty();
        self.publish_errors(errors);
        is_complete
    }

    /// Plans and applies the changes.
    async fn apply_plan(&self, assigned: &ById<Volume, VolumeAssignment>) -> OrchestratorErrors {
        let copies = match self.context.engine.volumes().copies().await {
            Ok(copies) => copies,
            Err(error) => {
                let no_volume = None;
                return BTreeMap::from([(no_volume, error.to_string())]);
            }
        };

        let volumes = assigned
            .values()
            .filter_map(|assigned| assigned.volume.as_ref())
            .map(|volume| (volume.id(), volume))
            .collect();
        let plan = plan(&self.context.node_id, &volumes, &copies);
        self.context.reports.set_copies(plan.states, &copies);

        let mut errors = BTreeMap::new();
        for action in plan.actions {
            // Skip an action if an earlier one for the same volume has failed. If the old copy was
            // not retired, for example, the new one cannot take its name. Deletions have no name,
            // and do not depend on each other.
            let name = action.name().map(str::to_owned);
            if name.is_some() && errors.contains_key(&name) {
                continue;
            }
            if let Err(error) = apply(&self.context, action).await {
                errors.insert(name, error.to_string());
            }
        }
        errors
    }

    /// Logs the errors that are new, and passes all of them to the waiting tasks.
    fn publish_errors(&self, errors: OrchestratorErrors) {
        self.context.errors.send_if_modified(|previous| {
            for (volume, error) in &errors {
                if previous.get(volume) != Some(error) {
                    tracing::warn!(volume, error, "failed to reconcile volume");
                }
            }

            let is_different = *previous != errors;
            *previous = errors;
            is_different
        });
    }

    /// Starts the jobs of new operations and aborts those of ended ones.
    fn sync_operations(&mut self, assigned: &ById<Volume, VolumeAssignment>) {
        let context = &self.context;
        let local: BTreeMap<_, _> = assigned
            .values()
            .flat_map(|assignment| Operation::all(context, assignment))
            .filter(|operation| operation.spec.node_id() == context.node_id)
            .map(|operation| (operation.key(), operation))
            .collect();

        // Remove the operations that are no longer assigned, and abort their jobs.
        for (_, job) in self.operations.extract_if(.., |key, _| !local.contains_key(key)) {
            job.abort();
            context.operation_ended.send_replace(());
        }

        context.reports.set_operations(local.keys());
        for (key, operation) in local {
            let start = || self.jobs.spawn(execute(operation, self.trials.clone()));
            self.operations.entry(key).or_insert_with(start);
        }
    }
}

/// Runs an operation and reports its failure.
async fn execute(operation: Operation, trials: Arc<dyn Trials>) -> Option<FollowUp> {
    let result = match operation.spec.kind() {
        VolumeOperationKind::Move => destination::run(&operation).await.map(|()| None),
        VolumeOperationKind::Backup => backup::run(&operation).await,
        VolumeOperationKind::Restore => restore::restore(&operation, &*trials).await.map(|()| None),
        VolumeOperationKind::Verify => restore::verify(&operation, &*trials).await.map(|()| None),
        VolumeOperationKind::Standby => standby::receive(&operation).await.map(|()| None),
        VolumeOperationKind::Failover => standby::fail_over(&operation).await.map(|()| None),
        VolumeOperationKind::Snapshot if !operation.spec.backup_id.is_empty() => {
            restore::download(&operation, &*trials).await.map(|()| None)
        }
        VolumeOperationKind::Snapshot => snapshot::run(&operation).await.map(|()| None),
    };

    result.unwrap_or_else(|error| {
        operation.report_failure(&error);
        None
    })
}

async fn apply(context: &Context, action: Action) -> Result<(), EngineError> {
    let engine = &context.engine;
    let store = engine.volumes();

    let (id, change) = match &action {
        Action::Retire { name, id } => {
            engine.retire_copy(name, id).await?;
            (id, "retired")
        }
        Action::Promote { name, id } => {
            engine.promote_copy(name, id).await?;
            (id, "activated")
        }
        Action::Adopt { name, id, previous, labels } => {
            store.adopt(name, id, previous.clone(), labels.clone()).await?;
            (id, "registered")
        }
        Action::AdoptExisting { name, id, previous } => {
            let labels = store.get(name).await?.labels;
            store.adopt(name, id, previous.clone(), labels).await?;
            (id, "registered")
        }
        Action::Restage { name, source, id, labels } => {
            store.restage(name, source, id, labels.clone()).await?;
            (id, "renamed")
        }
        Action::Create { name, id, labels } => {
            create_empty_copy(context, name, id, labels.clone()).await?;
            (id, "created")
        }
        Action::DeleteStaged(id) => {
            store.delete_staged_copy(id).await?;
            (id, "deleted")
        }
        Action::Delete(id) => {
            store.delete_copy(id).await?;
            (id, "deleted")
        }
        Action::LiftFence { name, operation_id } => {
            return store.lift_fence(name, operation_id).await;
        }
    };

    tracing::info!(
        volume = action.name(),
        id = id.volume_id,
        generation = id.generation,
        "{change} volume copy"
    );
    Ok(())
}

/// Stages an empty copy and activates it like the result of a move. Fails if a plugin has a volume
/// of this name, because such a volume cannot be renamed.
async fn create_empty_copy(
    context: &Context,
    name: &str,
    id: &CopyId,
    labels: BTreeMap<String, String>,
) -> Result<(), EngineError> {
    let store = context.engine.volumes();
    if store.get(name).await.is_ok_and(|volume| volume.is_plugin()) {
        return Err(EngineError::WrongCopy(name.to_owned()));
    }

    store.stage(id, ABANDON_OPERATION_ID).await?;
    store.seal(id, ABANDON_OPERATION_ID, name, labels).await?;
    context.engine.promote_copy(name, id).await
}

/// Waits until a container exits or the deadline passes. Never returns if no retry is pending.
async fn retry_due(retry: &mut Option<Retry>) {
    let Some(Retry { events, deadline }) = retry else { return std::future::pending().await };
    let exit = async {
        while let Ok(event) = events.recv().await {
            if matches!(event.action, ContainerAction::Die(_)) {
                break;
            }
        }
    };
    tokio::select! {
        () = exit => {}
        () = sleep_until(*deadline) => {}
    }
}
