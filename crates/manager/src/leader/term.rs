//! This manager's terms as the leader: when it wins leadership, everything that only a leader does is started; when it loses
//! leadership, everything ends.
//!
//! It is the only writer of the [`LeaderState`]. An actor that ends by itself ends the term: another manager takes over, or this
//! one starts all of its actors anew. If that does not help either, the node is told to stop.

use std::sync::Arc;
use std::time::Duration;

use swarm_raft_store::{Leadership, Replica, Store, StoreError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::dispatch::Dispatcher;
use crate::error::ApiError;
use crate::identity::root_rotation::RotationReconciler;
use crate::identity::tunnel_secret;
use crate::leader::bootstrap;
use crate::leader::bootstrap::ClusterSeed;
use crate::leader::standby::StandbyController;
use crate::leader::state::{LeaderServices, LeaderState};
use crate::leader::transfer;
use crate::logs::Broker;
use crate::raft::managers::Managers;
use crate::raft::membership;
use crate::raft::membership::RoleManager;
use crate::reconcile;
use crate::reconcile::autoscale;
use crate::reconcile::rebalance::automatic;
use crate::usage;

/// How long actors may take to end when leadership does.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Between an actor's death and the next try to lead: another manager has had time to take over.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// An actor may be the first to learn that leadership is lost. The replica says so within this time, also on a busy host.
const LOSS_DETECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// After this many terms in a row that failed, this manager gives up: it will not lead any better the next time.
const MAX_FAILURES: u32 = 5;
/// A term of at least this length was a success, even if it ended by a failure.
const MIN_STABLE_TERM: Duration = Duration::from_secs(60);

/// Runs this manager's terms, one after the other.
pub struct TermRunner {
    pub replica: Replica,
    pub store: Store,
    pub clock: Clock,
    pub local_id: String,
    /// What to make of an empty store; only for the first manager of a new cluster.
    pub seed: Option<ClusterSeed>,
    pub leader_state: watch::Sender<LeaderState>,
    pub cancel: CancellationToken,
}

impl TermRunner {
    /// Runs until cancelled. An error is final: the node must stop.
    pub async fn run(self) -> Result<(), String> {
        let mut leadership = self.replica.leadership();
        let mut failures = 0;
        while !self.cancel.is_cancelled() {
            let state = leadership.borrow_and_update().clone();
            if !state.is_leader {
                self.follow(&state);
                tokio::select! {
                    () = self.cancel.cancelled() => break,
                    changed = leadership.changed() => {
                        changed.map_err(|_| "the replica has ended".to_owned())?;
                    }
                }
                continue;
            }
            let start = Instant::now();
            let Err(reason) = self.run_term(&mut leadership, state.term).await else {
                // Leadership that is lost to others is no failure.
                failures = 0;
                continue;
            };
            failures = if start.elapsed() >= MIN_STABLE_TERM { 1 } else { failures + 1 };
            if failures >= MAX_FAILURES {
                return Err(format!("this manager cannot lead: {reason}"));
            }
            self.step_down(&reason).await;
        }
        self.publish(LeaderState::Unknown);
        Ok(())
    }

    fn follow(&self, state: &Leadership) {
        let Some(leader) = &state.leader else { return self.publish(LeaderState::Unknown) };
        let current = self.leader_state.borrow().clone();
        let is_unchanged =
            matches!(current, LeaderState::Remote { leader: current, .. } if current == *leader);
        // This manager was elected, but has yet to start its services.
        if leader.node_id == self.local_id {
            self.publish(LeaderState::Unknown);
        } else if !is_unchanged {
            let term = self.cancel.child_token();
            self.publish(LeaderState::Remote { leader: leader.clone(), term });
        }
    }

    /// Says who leads now. Whatever was begun under the former leader ends.
    fn publish(&self, state: LeaderState) {
        if let LeaderState::Remote { term, .. } | LeaderState::Local { term, .. } =
            self.leader_state.send_replace(state)
        {
            term.cancel();
        }
    }

    /// Leads until leadership is lost or this manager stops (both fine), or something that a leader needs fails.
    async fn run_term(
        &self,
        leadership: &mut watch::Receiver<Leadership>,
        raft_term: u64,
    ) -> Result<(), String> {
        let term = self.cancel.child_token();
        let mut actors = JoinSet::new();
        let term_changed = |l: &Leadership| !l.is_leader || l.term != raft_term;
        let mut outcome = tokio::select! {
            biased;
            () = self.cancel.cancelled() => Ok(()),
            result = leadership.wait_for(term_changed) => {
                result.map(|_| ()).map_err(|_| "the replica has ended".to_owned())
            }
            reason = self.lead(&term, &mut actors) => Err(reason),
        };
        if outcome.is_err() && self.term_was_lost(leadership, term_changed).await {
            outcome = Ok(());
        }
        self.publish(LeaderState::Unknown);
        term.cancel();
        let join_all = async { while actors.join_next().await.is_some() {} };
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, join_all).await.is_err() {
            actors.shutdown().await;
        }
        outcome
    }

    /// Whether an actor's end was only the first sign that this manager stops or leads no more.
    async fn term_was_lost(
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

    /// Starts everything and watches over it. Returns only with the reason why it cannot go on.
    async fn lead(&self, term: &CancellationToken, actors: &mut JoinSet<ActorExit>) -> String {
        while let Err(error) = self.take_over().await {
            if !is_timeout(&error) {
                return format!("taking over failed: {error}");
            }
            tracing::info!(%error, "this manager does not lead yet: too few managers answer");
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let services = Arc::new(self.start(term, actors));
        self.publish(LeaderState::Local { services, term: term.clone() });
        tracing::info!("this manager leads");
        match actors.join_next().await {
            Some(Ok((name, Ok(())))) => format!("the {name} has ended"),
            Some(Ok((name, Err(reason)))) => format!("the {name} has failed: {reason}"),
            Some(Err(error)) => format!("an actor has panicked: {error}"),
            None => "no actor was started".into(),
        }
    }

    /// Reads all that is committed, and writes what must be there.
    async fn take_over(&self) -> Result<(), ApiError> {
        self.replica.read_barrier().await?;
        bootstrap::ensure(&self.store, &self.clock, self.seed.as_ref()).await?;
        let members: Vec<_> = self.replica.members().into_iter().map(|m| m.member).collect();
        membership::record_addresses(&self.store, &self.clock, &members).await
    }

    fn start(&self, term: &CancellationToken, actors: &mut JoinSet<ActorExit>) -> LeaderServices {
        let store = &self.store;
        let managers = Managers::Replicated(self.replica.clone());
        let reconciler = reconcile::run_with_clock(store.clone(), self.clock.clone(), term.clone());
        actors.spawn(async { ("reconciler", reconciler.await.map_err(|e| e.to_string())) });
        let address_sync =
            sync_manager_addresses(self.replica.clone(), store.clone(), self.clock.clone());
        let address_sync = term.clone().run_until_cancelled_owned(address_sync);
        actors.spawn(async { ("manager addresses", address_sync.await.unwrap_or(Ok(()))) });
        let dispatcher = Dispatcher::with_managers(
            store.clone(),
            managers.clone(),
            self.clock.clone(),
            term.clone(),
        );
        let scaler =
            autoscale::run(store.clone(), self.clock.clone(), dispatcher.usage(), term.clone());
        actors.spawn(async { ("autoscaler", scaler.await.map_err(|e| e.to_string())) });
        let usage_recorder =
            usage::run(dispatcher.usage(), store.clone(), self.clock.clone(), term.clone());
        actors.spawn(async {
            usage_recorder.await;
            ("records of usage", Ok(()))
        });
        let standby = StandbyController::new(store.clone(), managers.clone(), self.clock.clone());
        let standby = standby.run(term.clone());
        actors.spawn(async { ("spare managers", standby.await.map_err(|e| e.to_string())) });
        let roles =
            RoleManager::new(store.clone(), managers, self.clock.clone(), self.local_id.clone());
        let roles = roles.run(term.clone());
        actors.spawn(async { ("role manager", roles.await.map_err(|e| e.to_string())) });
        let transfer = transfer::run(self.replica.clone(), store.clone(), term.clone());
        actors.spawn(async {
            transfer.await;
            ("succession", Ok(()))
        });
        let rotation = RotationReconciler::new(store.clone(), self.clock.clone()).run(term.clone());
        actors.spawn(async { ("root rotation", rotation.await.map_err(|e| e.to_string())) });
        let secrets = tunnel_secret::run(store.clone(), self.clock.clone(), term.clone());
        actors.spawn(async { ("tunnel secret", secrets.await.map_err(|e| e.to_string())) });
        let balancer = automatic::run(store.clone(), self.clock.clone(), term.clone());
        actors.spawn(async { ("balancer", balancer.await.map_err(|e| e.to_string())) });
        let liveness = dispatcher.clone().run();
        actors.spawn(async { ("dispatcher", liveness.await.map_err(|e| e.to_string())) });
        let broker = Broker::new(store.clone(), term.clone());
        let broker_task = broker.clone().run();
        actors.spawn(async {
            broker_task.await;
            ("log broker", Ok(()))
        });
        LeaderServices { dispatcher, broker }
    }

    async fn step_down(&self, reason: &str) {
        tracing::error!(reason, "this manager gives up leadership");
        let managers = Managers::Replicated(self.replica.clone());
        let transfer = async {
            // Without another manager there is nobody to hand over to: then this one tries again.
            if let Err(error) = managers.transfer_leadership().await {
                tracing::debug!(%error, "no other manager could take over leadership");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        self.cancel.run_until_cancelled(transfer).await;
    }
}

/// Whether managers did not answer in time. That is no reason to give leadership up: were they lost, it would end by itself, and
/// on busy hosts the next leader would fare no better.
fn is_timeout(error: &ApiError) -> bool {
    matches!(error, ApiError::Store(StoreError::NoQuorum { .. } | StoreError::Timeout { .. }))
}

/// Writes down where managers are whenever the group's membership changes: a join may end between the change and its note.
async fn sync_manager_addresses(
    replica: Replica,
    store: Store,
    clock: Clock,
) -> Result<(), String> {
    let mut group = replica.group();
    loop {
        let members = group.borrow_and_update().clone();
        if let Err(error) = membership::record_addresses(&store, &clock, &members).await {
            tracing::info!(%error, "could not write the managers' addresses to the store yet");
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }
        if group.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// Which actor ended, and how.
type ActorExit = (&'static str, Result<(), String>);
