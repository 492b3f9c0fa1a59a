//! Leadership lifecycle. Starts the leader's services and controllers when this manager is elected,
//! and stops them when it loses leadership. This module is the only writer of [`LeaderState`].
//!
//! A panic in a component does not end a term, because stored data may cause it on every manager,
//! and the user needs a leader to remove that data. Controllers, the orchestrator and the
//! dispatcher are retried with backoff, and the log broker runs each subscription in a separate
//! task.
//!
//! If an actor returns because it cannot use the store, another manager takes over or this manager
//! restarts all actors. Repeated failures of that kind shut the node down.

use std::sync::Arc;
use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_api::Node;
use swarm_api::id::IdBuf;
use swarm_ca::Credentials;
use swarm_control::service::one_off::OneOffExpiry;
use swarm_control::stack::outcome::OutcomeRecorder;
use swarm_controller::clock::Clock;
use swarm_controller::{Controllers, Statuses, Supervisor};
use swarm_dispatcher::DispatchError;
use swarm_dispatcher::Dispatcher;
use swarm_dispatcher::logs::Broker;
use swarm_dispatcher::usage::UsageAggregator;
use swarm_identity::credential_dates::CredentialDates;
use swarm_identity::root_rotation::RotationReconciler;
use swarm_identity::tunnel_secret::TunnelSecretRotation;
use swarm_orchestrator::OrchestratorError;
use swarm_orchestrator::rebalance::automatic::Balancer;
use swarm_raft_store::{Leadership, Replica, Store, StoreError};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::autoscale::{Autoscaler, IdleScaler};
use crate::leader::bootstrap;
use crate::leader::bootstrap::ClusterSeed;
use crate::leader::release_check::ReleaseCheck;
use crate::leader::spare_managers::SpareManagerController;
use crate::leader::state::{LeaderServices, LeaderState};
use crate::leader::transfer::LeadershipTransfer;
use crate::raft::membership;
use crate::raft::membership::{AddressRecorder, RoleManager};

/// Time allowed for actors to exit after leadership is lost.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before leading again after an actor failure, which allows another manager to take over.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Time to wait for the replica to report a leadership loss after an actor has exited. An actor can
/// notice the loss first. Long enough for a busy host.
const LOSS_DETECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of consecutive failed terms after which the failure is considered permanent.
const MAX_FAILED_TERMS: u32 = 5;
/// Minimum duration of a term that resets the count of consecutive failures.
const MIN_STABLE_TERM: Duration = Duration::from_secs(60);

/// Why a [`TermRunner`] has given up.
#[derive(Debug, thiserror::Error)]
pub enum LeadershipError {
    /// The replica no longer reports leadership changes.
    #[error("Raft replica stopped")]
    ReplicaStopped,
    /// Too many consecutive terms have failed. Contains the last failure.
    #[error("this manager cannot act as leader: {0}")]
    RepeatedFailures(#[source] TermError),
}

/// Why a term ended although this manager was still the leader.
#[derive(Debug, thiserror::Error)]
pub enum TermError {
    /// The replica no longer reports leadership changes.
    #[error("Raft replica stopped")]
    ReplicaStopped,
    /// The writes at the start of the term failed.
    #[error("failed to assume leadership: {0}")]
    TakeOver(#[source] ApiError),
    /// The orchestrator returned an error.
    #[error("orchestrator failed: {0}")]
    Orchestrator(#[source] OrchestratorError),
    /// The dispatcher returned an error.
    #[error("dispatcher failed: {0}")]
    Dispatcher(#[source] DispatchError),
    /// The actor with this name returned without an error.
    #[error("{0} exited unexpectedly")]
    ActorExited(&'static str),
    /// An actor panicked in the code that supervises its work.
    #[error("actor panicked: {0}")]
    ActorPanicked(#[source] JoinError),
    /// There was no actor to supervise.
    #[error("no actor was started")]
    NoActors,
}

/// The components that the controllers of one term use.
pub struct Term {
    pub store: Store,
    pub clock: Clock,
    pub dispatcher: Dispatcher,
    pub log_broker: Broker,
}

/// Adds controllers at the start of each term.
pub type TermControllers = Arc<dyn Fn(&Term, &mut Controllers) + Send + Sync>;

/// Runs this manager's successive terms as leader.
pub struct TermRunner {
    pub replica: Replica,
    pub store: Store,
    pub clock: Clock,
    pub local_node_id: IdBuf<Node>,
    /// Used to check that a new manager accepts connections. `None` if there is no real network.
    pub credentials: Option<Credentials>,
    /// Initial state for an empty store. Set only on the first manager of a new cluster.
    pub seed: Option<ClusterSeed>,
    pub leader_state: watch::Sender<LeaderState>,
    /// The controllers other than those of the core.
    pub controllers: TermControllers,
    pub statuses: Statuses,
    pub cancel: CancellationToken,
}

impl TermRunner {
    /// Runs until canceled. An error is fatal for the node.
    pub async fn run(self) -> Result<(), LeadershipError> {
        let mut leadership = self.replica.watch_leadership();
        let mut failures = 0;

        while !self.cancel.is_cancelled() {
            let state = leadership.borrow_and_update().clone();
            if !state.is_leader {
                self.publish_remote_leader(&state);
                tokio::select! {
                    () = self.cancel.cancelled() => break,
                    changed = leadership.changed() => {
                        changed.map_err(|_| LeadershipError::ReplicaStopped)?;
                    }
                }
                continue;
            }

            let start = Instant::now();
            let Err(error) = self.run_term(&mut leadership, state.term).await else {
                // Losing an election is not a failure.
                failures = 0;
                continue;
            };

            failures = if start.elapsed() >= MIN_STABLE_TERM { 1 } else { failures + 1 };
            if failures >= MAX_FAILED_TERMS {
                return Err(LeadershipError::RepeatedFailures(error));
            }
            self.step_down(&error.to_string()).await;
        }

        self.publish(LeaderState::Unknown);
        Ok(())
    }

    /// Publishes the leader that Raft reports while this manager is not leading.
    fn publish_remote_leader(&self, state: &Leadership) {
        let Some(leader) = &state.leader else { return self.publish(LeaderState::Unknown) };
        let is_unchanged = match &*self.leader_state.borrow() {
            LeaderState::Remote { leader: published, .. } => published == leader,
            LeaderState::Local { .. } | LeaderState::Unknown => false,
        };

        if leader.node_id == self.local_node_id {
            // This manager was elected but has not started its services yet.
            self.publish(LeaderState::Unknown);
        } else if !is_unchanged {
            // Publishing cancels the previous token, so it must happen only for a new leader.
            let term_ended = self.cancel.child_token();
            self.publish(LeaderState::Remote { leader: leader.clone(), term_ended });
        }
    }

    /// Publishes the new leader state and cancels the previous term.
    fn publish(&self, state: LeaderState) {
        if let LeaderState::Remote { term_ended, .. } | LeaderState::Local { term_ended, .. } =
            self.leader_state.send_replace(state)
        {
            term_ended.cancel();
        }
    }

    /// Runs one term. Returns `Ok` on leadership loss or shutdown, and an error if a leader
    /// component fails.
    async fn run_term(
        &self,
        leadership: &mut watch::Receiver<Leadership>,
        raft_term: u64,
    ) -> Result<(), TermError> {
        let term_ended = self.cancel.child_token();
        let mut actors = Actors::default();

        // The Raft term is compared too, because the watch can skip a loss and a reelection.
        let term_changed = |state: &Leadership| !state.is_leader || state.term != raft_term;

        let mut outcome = tokio::select! {
            biased;
            () = self.cancel.cancelled() => Ok(()),
            result = leadership.wait_for(term_changed) => {
                result.map(|_| ()).map_err(|_| TermError::ReplicaStopped)
            }
            error = self.run_actors(&term_ended, &mut actors) => Err(error),
        };

        if outcome.is_err() && self.is_shutdown_or_leadership_lost(leadership, term_changed).await {
            outcome = Ok(());
        }

        // Withdraw the services before stopping them, so that no new request is routed to them.
        self.publish(LeaderState::Unknown);
        term_ended.cancel();
        tokio::join!(join_all(&mut actors.services), join_all(&mut actors.jobs));
        outcome
    }

    /// Returns whether an actor exited only because of a shutdown or leadership loss.
    async fn is_shutdown_or_leadership_lost(
        &self,
        leadership: &mut watch::Receiver<Leadership>,
        term_changed: impl FnMut(&Leadership) -> bool,
    ) -> bool {
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => true,
            result = leadership.wait_for(term_changed) => result.is_ok(),
            () = tokio::time::sleep(LOSS_DETECTION_TIMEOUT) => false,
        }
    }

    /// Starts and supervises the actors. Returns the reason for the first failure.
    async fn run_actors(&self, term_ended: &CancellationToken, actors: &mut Actors) -> TermError {
        while let Err(error) = self.take_over().await {
            if !is_timeout(&error) {
                return TermError::TakeOver(error);
            }
            tracing::info!(%error, "waiting for quorum before assuming leadership");
            tokio::time::sleep(RETRY_DELAY).await;
        }

        let services = Arc::new(self.start_services(term_ended, &mut actors.services));
        let mut stop_jobs = self.start_jobs(&services, term_ended, &mut actors.jobs);
        self.publish(LeaderState::Local {
            services: services.clone(),
            term_ended: term_ended.clone(),
        });
        tracing::info!("this manager is now the leader");

        let exit = loop {
            tokio::select! {
                exit = actors.services.join_next() => break exit,
                exit = actors.jobs.join_next() => break exit,
                () = self.clock.wait_for_step() => {}
            }

            // The jobs have derived timers and histories from the former time. They start again as
            // they would on a new leader, whose clock can differ too. The sessions stay open,
            // because a wrong clock can make the certificates invalid that new ones need.
            tracing::warn!("the system clock has jumped; restarting the leader's jobs");
            stop_jobs.cancel();
            join_all(&mut actors.jobs).await;
            stop_jobs = self.start_jobs(&services, term_ended, &mut actors.jobs);
        };

        match exit {
            Some(Ok(Ok(name))) => TermError::ActorExited(name),
            Some(Ok(Err(error))) => error,
            Some(Err(error)) => TermError::ActorPanicked(error),
            None => TermError::NoActors,
        }
    }

    /// Applies all committed entries, then writes the initial cluster state and manager addresses
    /// if needed.
    async fn take_over(&self) -> Result<(), ApiError> {
        self.replica.read_barrier().await?;
        bootstrap::ensure_initialized(&self.store, &self.clock, self.seed.as_ref()).await?;
        let members: Vec<_> = self.replica.members().into_iter().map(|m| m.member).collect();
        membership::store_manager_addresses(&self.store, &self.clock, &members).await
    }

    /// Starts the dispatcher and the log broker.
    fn start_services(
        &self,
        term_ended: &CancellationToken,
        actors: &mut JoinSet<ActorExit>,
    ) -> LeaderServices {
        let store = &self.store;
        let managers = Managers::Replicated(self.replica.clone());

        let dispatcher = Dispatcher::with_managers(
            store.clone(),
            managers,
            self.clock.clone(),
            term_ended.clone(),
        );
        let supervisor = Supervisor::new("dispatcher", &self.statuses, self.clock.clone());
        actors.spawn(run_dispatcher(dispatcher.clone(), supervisor, term_ended.clone()));

        let log_broker = Broker::new(store.clone(), term_ended.clone());
        let broker_task = log_broker.clone().run();
        actors.spawn(async {
            broker_task.await;
            Ok("log broker")
        });

        LeaderServices { dispatcher, log_broker }
    }

    /// Starts the orchestrator and the controllers. Returns a token that stops only them.
    fn start_jobs(
        &self,
        services: &LeaderServices,
        term_ended: &CancellationToken,
        actors: &mut JoinSet<ActorExit>,
    ) -> CancellationToken {
        let store = &self.store;
        let stop = term_ended.child_token();

        let orchestrator = swarm_orchestrator::run_with_clock(
            store.clone(),
            self.clock.clone(),
            self.statuses.clone(),
            stop.clone(),
        );
        actors.spawn(async {
            orchestrator.await.map_err(TermError::Orchestrator)?;
            Ok("orchestrator")
        });

        let term = Term {
            store: store.clone(),
            clock: self.clock.clone(),
            dispatcher: services.dispatcher.clone(),
            log_broker: services.log_broker.clone(),
        };
        let mut controllers = self.core_controllers(&services.dispatcher);
        (self.controllers)(&term, &mut controllers);
        let run =
            controllers.run(store.clone(), self.clock.clone(), self.statuses.clone(), stop.clone());
        actors.spawn(async {
            run.await;
            Ok("controllers")
        });

        stop
    }

    /// Returns the controllers that every leader runs.
    fn core_controllers(&self, dispatcher: &Dispatcher) -> Controllers {
        let Self { replica, store, clock, local_node_id, .. } = self;
        let managers = Managers::Replicated(replica.clone());
        let mut controllers = Controllers::default();

        controllers.add(AddressRecorder { replica: replica.clone(), clock: clock.clone() });
        controllers.add(RoleManager {
            store: store.clone(),
            managers: managers.clone(),
            clock: clock.clone(),
            local_node_id: local_node_id.clone(),
            credentials: self.credentials.clone(),
        });
        let credentials = self.credentials.clone();
        controllers.add(SpareManagerController::new(
            store.clone(),
            managers,
            clock.clone(),
            credentials,
        ));
        controllers
            .add(LeadershipTransfer { replica: replica.clone(), dispatcher: dispatcher.clone() });

        controllers.add(RotationReconciler::new(store.clone(), clock.clone()));
        controllers.add(CredentialDates { store: store.clone(), clock: clock.clone() });
        controllers.add(TunnelSecretRotation { store: store.clone(), clock: clock.clone() });

        controllers.add(UsageAggregator {
            records: dispatcher.usage(),
            store: store.clone(),
            clock: clock.clone(),
        });
        controllers.add(Autoscaler::new(
            store.clone(),
            clock.clone(),
            dispatcher.usage(),
            dispatcher.traffic(),
        ));
        controllers.add(IdleScaler::new(store.clone(), clock.clone(), dispatcher.traffic()));
        controllers.add(ReleaseCheck {
            store: store.clone(),
            clock: clock.clone(),
            traffic: dispatcher.traffic(),
        });
        controllers.add(OneOffExpiry { store: store.clone(), clock: clock.clone() });
        controllers.add(Balancer { store: store.clone(), clock: clock.clone() });
        controllers.add(OutcomeRecorder { store: store.clone(), clock: clock.clone() });
        controllers
    }

    /// Transfers leadership to another manager after a failed term.
    async fn step_down(&self, reason: &str) {
        tracing::error!(reason, "stepping down as leader");
        let managers = Managers::Replicated(self.replica.clone());
        let handover = async {
            // If no other manager is available, this manager starts a new term after the delay.
            if let Err(error) = managers.transfer_leadership().await {
                tracing::debug!(%error, "failed to transfer leadership");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        self.cancel.run_until_cancelled(handover).await;
    }
}

/// The tasks of one term.
#[derive(Default)]
struct Actors {
    /// The dispatcher and the log broker. They serve the nodes, and last for the whole term.
    services: JoinSet<ActorExit>,
    /// The orchestrator and the controllers. They are restarted after a step of the clock.
    jobs: JoinSet<ActorExit>,
}

/// Waits for canceled actors to exit, and aborts them after [`SHUTDOWN_TIMEOUT`].
async fn join_all(actors: &mut JoinSet<ActorExit>) {
    let stopped = async { while actors.join_next().await.is_some() {} };
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, stopped).await.is_err() {
        actors.shutdown().await;
    }
}

/// Runs the dispatcher, and restarts it after each panic.
async fn run_dispatcher(
    dispatcher: Dispatcher,
    supervisor: Supervisor,
    term_ended: CancellationToken,
) -> ActorExit {
    let result = supervisor.run(&term_ended, || dispatcher.clone().run()).await;
    result.map_err(TermError::Dispatcher)?;
    Ok("dispatcher")
}

/// Returns whether the other managers failed to respond in time. This does not warrant stepping
/// down: if they are down, Raft revokes leadership anyway, and if the hosts are overloaded, the
/// next leader would time out too.
fn is_timeout(error: &ApiError) -> bool {
    matches!(error, ApiError::Store(StoreError::NoQuorum { .. } | StoreError::Timeout { .. }))
}

/// The name of an actor that has returned normally, or its error.
type ActorExit = Result<&'static str, TermError>;
