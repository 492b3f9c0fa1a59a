//! Registers the controllers that run on every manager, and the leader's controllers of features.

use std::sync::Arc;

use swarm_access::managers::Managers;
use swarm_access::managers::address_book::AddressBookSync;
use swarm_controller::Controllers;
use swarm_identity::cluster_keys::KeySync;
use swarm_identity::revoke::Revocation;

use super::{Manager, NodeStorage, PeerChannels};
use crate::auto_update::ImageUpdater;
use crate::backup::schedule::SnapshotScheduler;
use crate::backup::upload::AutomaticUploads;
use crate::canary::CanaryAnalyzer;
use crate::certificate::{AcmeController, CertificateInventory};
use crate::control::context::ControlContext;
use crate::control::registry::controller::RegistryController;
use crate::control::registry_content::collection::GarbageCollector;
use crate::file_replication::FileReplication;
use crate::leader::audit_forwarder::AuditForwarder;
use crate::leader::term::{Term, TermControllers};
use crate::notify::{Delivery, Detector};
use crate::problems::monitor::Monitor;
use crate::raft::log_limits::LogLimitSync;

impl Manager {
    /// Starts the controllers that run regardless of leadership.
    pub(super) fn spawn_controllers(&self, storage: Option<NodeStorage>, peers: PeerChannels) {
        let replica = &self.0.replica;
        let clock = &self.0.clock;

        let mut controllers = Controllers::default();
        controllers
            .add(Revocation { store: self.store(), credentials: self.0.credentials.clone() });
        controllers.add(LogLimitSync(replica.clone()));
        controllers.add(AddressBookSync {
            replica: replica.clone(),
            address_book: self.0.announcer.address_book.clone(),
        });
        controllers.add(AuditForwarder {
            recorder: self.0.audit_recorder.clone(),
            store: self.store(),
            clock: clock.clone(),
            leader_state: self.0.leader_state.clone(),
            peers,
        });
        if let Some(storage) = storage {
            controllers.add(KeySync::new(storage.key_store, Arc::new(replica.clone())));
            controllers.add(SnapshotScheduler {
                replica: replica.clone(),
                clock: clock.clone(),
                dir: storage.snapshot_dir,
                started_at: clock.now(),
            });
        }
        if let Some(scanner) = self.0.scanner.clone() {
            self.0.inventory.set_scanner(scanner.host.clone());
            controllers.add(FileReplication { scanner, inventory: self.0.inventory.clone() });
        }

        let statuses = self.0.controller_statuses.clone();
        let run = controllers.run(self.store(), clock.clone(), statuses, self.0.cancel.clone());
        self.0.task_tracker.spawn(run);
    }

    /// Returns the leader's controllers of features, which need the clients in `storage`.
    pub(super) fn term_controllers(&self, storage: Option<NodeStorage>) -> TermControllers {
        let manager = self.clone();
        Arc::new(move |term, controllers| {
            controllers.add(Monitor::new(manager.0.problems.clone()));
            if let Some(storage) = &storage {
                manager.add_feature_controllers(storage, term, controllers);
            }
        })
    }

    fn add_feature_controllers(
        &self,
        storage: &NodeStorage,
        term: &Term,
        controllers: &mut Controllers,
    ) {
        let Term { store, clock, dispatcher } = term;

        controllers.add(CertificateInventory { store: store.clone(), clock: clock.clone() });
        controllers.add(AcmeController {
            store: store.clone(),
            clock: clock.clone(),
            dispatcher: dispatcher.clone(),
        });
        controllers.add(CanaryAnalyzer::new(
            store.clone(),
            clock.clone(),
            dispatcher.traffic(),
            self.0.canaries.clone(),
        ));

        controllers.add(Detector {
            store: store.clone(),
            clock: clock.clone(),
            checks: self.0.problems.checks.clone(),
        });
        controllers.add(Delivery {
            store: store.clone(),
            clock: clock.clone(),
            sender: storage.webhook_sender.clone(),
        });

        // Only reads use the managers, and the controller reads in transactions.
        let mut context = ControlContext::new(store.clone(), Managers::Standalone, clock.clone());
        context.set_admission(self.0.admission.clone());
        controllers.add(RegistryController(context));
        controllers.add(GarbageCollector::new(
            store.clone(),
            Managers::Replicated(self.0.replica.clone()),
            clock.clone(),
            self.0.credentials.clone(),
            self.0.audit_recorder.clone(),
            self.0.admission.clone(),
        ));

        controllers.add(ImageUpdater {
            store: store.clone(),
            clock: clock.clone(),
            registry: storage.image_registry.clone(),
            admission: self.0.admission.clone(),
            recorder: self.0.audit_recorder.clone(),
            node_id: self.0.credentials.identity().node_id.clone(),
        });
        if let Some(scanner) = &self.0.scanner {
            controllers.add(scanner.clone());
            controllers.add(self.0.inventory.clone());
        }
        if let Some(uploader) = &self.0.uploader {
            controllers.add(AutomaticUploads(uploader.clone()));
        }
        (storage.leader_controllers)(term, controllers);
    }
}
