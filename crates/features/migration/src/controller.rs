//! Runs the stored moves one at a time, and keeps watching the stacks that have moved.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::object::Stored;
use swarm_api::time::{UnixTime, to_std_or};
use swarm_api::{MigrationStep, StackMigration};
use swarm_control::ControlContext;
use swarm_controller::changes::affects;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, StoreError, View};
use tokio::time::Instant;

use crate::docker::spec::{self, Comparison};
use crate::error::{Incomplete, StepResult};
use crate::hosts::{self, Host, Source};
use crate::links::{self, Links};
use crate::plan;
use crate::record::{self, NewMove};
use crate::request::DEFAULT_READY_TIMEOUT;
use crate::state::SharedState;
use crate::steps::Attempt;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between checks while no stack is moving.
const WATCH_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which the list of hosts is reused.
const HOSTS_LIFETIME: Duration = Duration::from_secs(10);

/// The controller of one leadership term.
pub(crate) struct Mover {
    context: ControlContext,
    state: Arc<SharedState>,
    hosts: Mutex<Option<(Instant, Vec<Host>)>>,
    /// Since when this leader has reached Docker. Steps do not time out while nothing can run them.
    connected_since: Mutex<Option<Instant>>,
}

impl Controller for Mover {
    type Input = ();
    const NAME: &'static str = "migration";
    const MIN_RETRY_DELAY: Duration = Duration::from_millis(500);
    const MAX_RETRY_DELAY: Duration = Duration::from_secs(3);

    fn is_relevant(change: &Change) -> bool {
        affects::<StackMigration>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<()> {
        Jobs::single_if(view.count::<StackMigration>() > 0)
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let _guard = self.state.finish_lock.read().await;
        let view = self.context.store.view();
        let is_idle = view.all::<StackMigration>().all(record::has_returned);
        if is_idle && links::placeholders(&view).next().is_none() {
            return Ok(Next::on_change());
        }

        let source = match self.connect(&view).await {
            Ok(source) => source,
            Err(error) => {
                *self.connected_since.lock() = None;
                if let Some(migration) = record::active(&view) {
                    self.state.set_progress(migration, error.to_string());
                }
                return Err(JobError::failed(error));
            }
        };

        // The records must be older than the snapshot, and current. A leader that was cut off could
        // otherwise restart a writer that its successor has stopped.
        self.context.managers.read_barrier().await?;
        if self.context.store.view().changes_since::<StackMigration>(&view).next().is_some() {
            return Ok(Next::immediately());
        }

        for migration in view.all::<StackMigration>() {
            let mut updated = migration.clone();
            review(&mut updated, &source, || self.new_move(&view));
            if updated != *migration {
                self.save(updated).await?;
                return Ok(Next::immediately());
            }
        }

        match record::active(&view) {
            Some(migration) => self.advance(&view, &source, migration).await,
            None => self.maintain_links(&view, &source).await,
        }
    }
}

impl Mover {
    pub fn new(context: ControlContext, state: Arc<SharedState>) -> Self {
        Self { context, state, hosts: Mutex::default(), connected_since: Mutex::default() }
    }

    async fn connect(&self, view: &View) -> StepResult<Source> {
        let cached = self.hosts.lock().take();
        let (found_at, hosts) = match cached {
            Some((found_at, hosts)) if found_at.elapsed() < HOSTS_LIFETIME => (found_at, hosts),
            _ => {
                let hosts = hosts::discover(&self.context).await?;
                (Instant::now(), hosts.ok_or_else(hosts::no_docker_manager)?)
            }
        };

        let source = Source::read(&hosts).await?;
        plan::check_same_swarm(view, &source)?;
        *self.hosts.lock() = Some((found_at, hosts));
        Ok(source)
    }

    /// Attempts the current step of `migration`, and stores the result.
    async fn advance(
        &self,
        view: &View,
        source: &Source,
        migration: &StackMigration,
    ) -> Result<Next, JobError> {
        let elapsed = self.time_in_step(migration);
        let mut updated = migration.clone();
        let attempt = Attempt { context: &self.context, source, migration: &mut updated, elapsed };
        let result = attempt.run().await;

        let mut outcome = Ok(Next::after(POLL_INTERVAL));
        let mut progress = String::new();
        match result {
            Ok(()) => record::advance(&mut updated, self.context.clock.now()),
            Err(incomplete) => match abort_reason(migration, &incomplete, elapsed) {
                Some(reason) => record::abort(&mut updated, reason, self.new_move(view)),
                None => {
                    progress = incomplete.to_string();
                    if !matches!(incomplete, Incomplete::Waiting(_)) {
                        *self.hosts.lock() = None;
                        let stack = migration.name();
                        outcome = Err(JobError::failed(format!("stack {stack}: {incomplete}")));
                    }
                }
            },
        }

        self.state.set_progress(migration, progress);
        if updated != *migration {
            self.save(updated).await?;
        }
        outcome
    }

    /// Follows the services that are deployed on Docker or removed from it between the moves.
    async fn maintain_links(&self, view: &View, source: &Source) -> Result<Next, JobError> {
        let mut away = view.all::<StackMigration>().filter(|m| !record::has_returned(m));
        if away.any(Links::are_needed) || links::placeholders(view).next().is_some() {
            let assessment = plan::assess(view, source, &Default::default());
            match Links::existing(&self.context, source, &assessment).reconcile().await {
                Ok(()) | Err(Incomplete::Waiting(_)) => {}
                Err(error) => return Err(JobError::failed(error)),
            }
        }
        Ok(Next::after(WATCH_INTERVAL))
    }

    fn time_in_step(&self, migration: &StackMigration) -> Duration {
        let clock = &self.context.clock;
        let stored = migration.step_started_at.map_or(UnixTime::EPOCH, UnixTime::from);
        let in_step = clock.now().saturating_duration_since(clock.start_of_wait(stored));

        in_step.min(self.connected_since.lock().get_or_insert_with(Instant::now).elapsed())
    }

    fn new_move(&self, view: &View) -> NewMove {
        NewMove::after(view, self.context.clock.now())
    }

    /// Stores `updated`, unless a request has changed the record since it was read.
    async fn save(&self, updated: StackMigration) -> Result<(), StoreError> {
        let write = self.context.store.transact(self.context.clock.now(), |tx| match tx
            .view()
            .get::<StackMigration>(
            updated.id(),
        ) {
            Some(stored) if stored.version() == updated.version() => tx.update(updated.clone()),
            _ => Ok(()),
        });
        write.await
    }
}

/// Returns the error with which a move to this cluster is reversed, if it should be.
fn abort_reason(
    migration: &StackMigration,
    incomplete: &Incomplete,
    elapsed: Duration,
) -> Option<String> {
    if !record::can_abort(migration) {
        return None;
    }
    if let Incomplete::Rejected(message) = incomplete {
        return Some(message.clone());
    }

    // Preparing causes no downtime, and a large volume can take hours.
    let timeout = to_std_or(migration.ready_timeout.as_ref(), DEFAULT_READY_TIMEOUT);
    let is_late = migration.step() != MigrationStep::Preparing && elapsed >= timeout;
    is_late.then(|| format!("timed out after {} s: {incomplete}", timeout.as_secs()))
}

/// Compares Docker's services with the record. Stores the digests of the migration's own updates, and
/// stops the move if someone else has changed a service.
fn review(migration: &mut StackMigration, source: &Source, new_move: impl FnOnce() -> NewMove) {
    // Once Docker serves the stack again, its users may change it.
    let is_back = !record::is_inbound(migration) && migration.step() >= MigrationStep::Retiring;
    if is_back || !migration.changed_service.is_empty() {
        return;
    }

    let is_done = record::is_done(migration);
    let mut redeployed = source.added_services(migration).pop();
    for service in &mut migration.services {
        let has_marker = source.form(&service.name).is_some();
        match spec::compare(service, source.service(&service.name), &migration.move_id) {
            Comparison::Expected => {}
            Comparison::Updated(digest) if !is_done => service.docker_spec_digest = digest,
            _ if spec::is_untouched(service) && !has_marker => {
                redeployed = Some(service.name.clone());
            }
            _ => migration.changed_service.clone_from(&service.name),
        }
    }

    // The service runs as its user wants, and the way back leaves it alone. So a database that has
    // been stopped need not wait for an admin, unless the ports have switched already.
    let Some(name) = redeployed.filter(|_| record::is_inbound(migration)) else { return };
    if record::can_abort(migration) && migration.changed_service.is_empty() {
        let error = format!("service {name} was changed on Docker during the move");
        record::abort(migration, error, new_move());
    } else {
        migration.changed_service = name;
    }
}
