//! Leader-only controllers that contact other systems through clients provided by the node.

use std::convert::Infallible;
use std::sync::Arc;

use futures::FutureExt;
use swarm_access::managers::Managers;
use swarm_raft_store::Store;

use super::Manager;
use crate::auto_update::{ImageRegistry, ImageUpdater};
use crate::canary::CanaryAnalyzer;
use crate::certificate;
use crate::control::registry::controller;
use crate::control::registry_content::collection::GarbageCollector;
use crate::job_runner;
use crate::leader::state::{LeaderState, LeaderWatch};
use crate::notify::{self, Delivery, WebhookSender};
use crate::scanner::ClusterScanner;

impl Manager {
    /// Starts the database updates, the scans of the services' images, and the copying of their files between the managers.
    fn start_scans(&self) {
        let Some(scanner) = self.0.scanner.clone() else { return };
        self.0.inventory.set_scanner(scanner.host.clone());
        let run = maintain_scanner(scanner, self.0.leader_state.clone());
        self.spawn_supervised("scanner files", self.until_cancelled(run.map(Ok)));
        let run = self.0.inventory.clone().run(self.0.leader_state.clone(), self.0.peers.clone());
        self.spawn_supervised("vulnerability inventory", self.until_cancelled(run.map(Ok)));
    }

    /// Starts automatic image updates, notifications and `sync_stacks`. They run while this manager is the leader.
    pub fn start_controllers<F: Future<Output = Infallible> + Send + 'static>(
        &self,
        registry: Arc<dyn ImageRegistry>,
        sender: Arc<dyn WebhookSender>,
        sync_stacks: impl Fn(Store) -> F + Send + Sync + 'static,
    ) {
        self.start_scans();
        let (store, clock) = (self.store(), self.0.clock.clone());
        let delivery = Delivery { store: store.clone(), clock: clock.clone(), sender };
        let updater = ImageUpdater {
            store: store.clone(),
            clock: clock.clone(),
            registry,
            admission: self.0.admission.clone(),
            recorder: self.0.audit_recorder.clone(),
            node_id: self.0.credentials.identity().node_id.clone(),
        };
        let canaries = self.0.canaries.clone();
        let collector = GarbageCollector::new(
            store.clone(),
            Managers::Replicated(self.0.replica.clone()),
            clock.clone(),
            self.0.credentials.clone(),
            self.0.audit_recorder.clone(),
            self.0.admission.clone(),
        );
        let mut leader_state = self.0.leader_state.clone();
        let run = async move {
            loop {
                let state = leader_state.borrow_and_update().clone();
                if let LeaderState::Local { term_ended, services } = state {
                    let (traffic, statuses) = (services.dispatcher.traffic(), canaries.clone());
                    let analyzer =
                        CanaryAnalyzer::new(store.clone(), clock.clone(), traffic, statuses);
                    tokio::select! {
                        () = term_ended.cancelled() => {}
                        never = job_runner::run(&store, &updater) => match never {},
                        never = job_runner::run(&store, &delivery) => match never {},
                        never = certificate::run(&store, &clock, &services.dispatcher) => {
                            match never {}
                        }
                        never = controller::run(&store, &clock, &updater.admission) => {
                            match never {}
                        }
                        never = job_runner::run(&store, &collector) => match never {},
                        never = analyzer.run() => match never {},
                        never = sync_stacks(store.clone()) => match never {},
                        Err(error) = notify::detect(&store, &clock) => {
                            return Err(error.to_string());
                        }
                    }
                }
                if leader_state.changed().await.is_err() {
                    return Ok(());
                }
            }
        };
        self.spawn_supervised("controllers", self.until_cancelled(run));
    }
}

/// Replicates the files of the scanners, and updates their database while this manager is the leader.
async fn maintain_scanner(scanner: ClusterScanner, mut leader_state: LeaderWatch) {
    let store = scanner.replica.store();
    let updates = async {
        loop {
            let state = leader_state.borrow_and_update().clone();
            if let LeaderState::Local { term_ended, .. } = state {
                tokio::select! {
                    () = term_ended.cancelled() => {}
                    never = job_runner::run(&store, &scanner) => match never {},
                }
            }
            if leader_state.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = updates => {}
        never = scanner.replicate() => match never {},
    }
}
