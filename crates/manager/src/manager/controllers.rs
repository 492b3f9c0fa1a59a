//! Registers the controllers that run on every manager, and the leader's controllers of features.

use std::path::PathBuf;
use std::sync::Arc;

use swarm_access::managers::address_book::{AddressBook, AddressBookSync};
use swarm_control::policy::transitions::PolicyTransitions;
use swarm_control::stack::clone::expiry::CloneExpiry;
use swarm_controller::Controllers;
use swarm_identity::cluster_keys::KeySync;
use swarm_identity::revoke::Revocation;
use swarm_raft_store::Replica;
use tokio::sync::watch;

use super::{Manager, NodeStorage, PeerChannels};
use crate::feature::Features;
use crate::leader::audit_forwarder::AuditForwarder;
use crate::leader::term::TermControllers;
use crate::problems::ProblemList;
use crate::problems::monitor::Monitor;
use crate::raft::log_limits::LogLimitSync;
use crate::snapshot::schedule::SnapshotScheduler;

impl Manager {
    /// Starts the controllers that run regardless of leadership.
    pub(super) fn spawn_controllers(
        &self,
        storage: Option<NodeStorage>,
        peers: PeerChannels,
        saved_keys_version: watch::Sender<u64>,
    ) {
        let replica = &self.0.replica;
        let clock = &self.0.clock;
        let mut controllers = manager_controllers(
            replica,
            &self.0.features,
            self.0.announcer.address_book.clone(),
            storage.as_ref().map(|storage| storage.snapshot_dir.clone()),
        );

        // The simulator lacks the TLS connections and the key files that these controllers need.
        controllers
            .add(Revocation { store: self.store(), credentials: self.0.credentials.clone() });
        controllers.add(AuditForwarder {
            recorder: self.0.audit_recorder.clone(),
            store: self.store(),
            clock: clock.clone(),
            leader_state: self.0.leader_state.clone(),
            peers,
        });
        if let Some(storage) = storage {
            let encrypted_store = Arc::new(replica.clone());
            controllers.add(KeySync::new(storage.key_store, encrypted_store, saved_keys_version));
        }

        let statuses = self.0.controller_statuses.clone();
        let run = controllers.run(self.store(), clock.clone(), statuses, self.0.cancel.clone());
        self.0.task_tracker.spawn(run);
    }

    pub(super) fn term_controllers(&self) -> TermControllers {
        term_controllers(self.0.features.clone(), self.0.problems.clone())
    }
}

/// Returns the controllers that run on every manager, whether it is real or simulated. Without a
/// `snapshot_dir`, the manager saves no automatic snapshots.
pub fn manager_controllers(
    replica: &Replica,
    features: &Features,
    address_book: AddressBook,
    snapshot_dir: Option<PathBuf>,
) -> Controllers {
    let clock = &features.core().context.clock;
    let mut controllers = Controllers::default();

    controllers.add(LogLimitSync(replica.clone()));
    controllers.add(AddressBookSync { replica: replica.clone(), address_book });
    if let Some(dir) = snapshot_dir {
        controllers.add(SnapshotScheduler {
            replica: replica.clone(),
            clock: clock.clone(),
            dir,
            started_at: clock.system_time(),
        });
    }

    features.add_manager_controllers(&mut controllers);
    controllers
}

/// Returns the leader's controllers that depend on the list of features.
pub(crate) fn term_controllers(features: Features, problems: ProblemList) -> TermControllers {
    Arc::new(move |term, controllers| {
        controllers.add(Monitor::new(problems.clone()));
        controllers.add(PolicyTransitions { context: features.core().context.clone() });
        controllers.add(CloneExpiry { context: features.core().context.clone() });
        features.add_leader_controllers(term, problems.checks.clone(), controllers);
    })
}
