//! The list of this daemon's features. Removing a line from [`list`] removes the feature from the
//! manager, which then rejects its RPCs and the specs that need it.

#[cfg(test)]
pub mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use futures::future::BoxFuture;
use swarm_agent::images::fetch::Fetcher;
use swarm_backup::{Backup, BackupReader, ProcessClient, RepositoryClient};
use swarm_ca::Credentials;
use swarm_catalog::Templates;
use swarm_gitops::{Gitops, Syncer};
use swarm_history::History;
use swarm_ingress::{Ingress, RemoteAcmeServer};
use swarm_manager::Manager;
use swarm_manager::feature::{Environment, Feature};
use swarm_migration::Migration;
use swarm_notifications::{NetworkSender, NotificationSender, Notifications};
use swarm_registry::{EngineRegistry, ImageRegistry, Registry};
use swarm_stack_source::StackHelper;
use swarm_trust::node_admission::{self, PolicyLocation};
use swarm_trust::scanner::ScannerHost;
use swarm_trust::{CosignKeys, EngineScanner, EngineVerifier, ImageVerifier, ManagerSource, Trust};
use swarm_upgrade::Upgrade;
use tokio::sync::watch;

use crate::host::Host;
use crate::membership::Membership;

/// Returns the features, in the order in which their write checks run.
pub fn list(env: &Environment, systems: ExternalSystems) -> Vec<Box<dyn Feature>> {
    let snapshot_dir = systems.snapshot_dir;
    vec![
        Box::new(Ingress::new(Arc::new(RemoteAcmeServer))),
        Box::new(Backup::new(env, systems.backups, systems.repositories, snapshot_dir.clone())),
        Box::new(Trust::new(env, systems.verifier, Arc::new(CosignKeys), systems.scanner)),
        Box::new(Registry::new(env, systems.registries)),
        Box::new(Gitops::new(systems.syncer)),
        Box::new(Templates::new(systems.stack_helper)),
        Box::new(Notifications::new(systems.notifier)),
        Box::new(History::new(env)),
        Box::new(Upgrade::new(env, snapshot_dir)),
        Box::new(Migration::default()),
    ]
}

/// The systems that the features use outside the manager. Tests replace them, and keep the list.
pub struct ExternalSystems {
    backups: Arc<dyn BackupReader>,
    repositories: Arc<dyn RepositoryClient>,
    snapshot_dir: PathBuf,
    verifier: Arc<dyn ImageVerifier>,
    scanner: Arc<dyn ScannerHost>,
    registries: Arc<dyn ImageRegistry>,
    syncer: watch::Receiver<Option<Arc<Syncer>>>,
    stack_helper: StackHelper,
    notifier: Arc<dyn NotificationSender>,
}

impl ExternalSystems {
    /// Connects the features to this host. Fails if the volume helper or the scanner is
    /// unavailable.
    pub fn new(host: &Host, credentials: &Credentials, fetcher: Fetcher) -> Result<Self> {
        let cluster_id = credentials.identity().cluster_id.clone();
        Ok(Self {
            backups: Arc::new(credentials.clone()),
            repositories: Arc::new(ProcessClient::new(
                host.args.volume_program()?,
                host.args.node_name(),
            )),
            snapshot_dir: host.state_dir.snapshot_dir(),
            verifier: Arc::new(EngineVerifier(host.engine.clone())),
            scanner: Arc::new(EngineScanner::new(
                host.engine.clone(),
                fetcher,
                &host.state_dir.scanner_dir(),
            )?),
            registries: Arc::new(EngineRegistry(host.engine.clone())),
            syncer: host.gitops.subscribe(),
            stack_helper: host.stack_helper.clone(),
            notifier: Arc::new(NetworkSender { cluster_id }),
        })
    }
}

/// Applies the trust policy to the host's image store. Must precede serving any API.
pub async fn enforce_trust_policy(host: &Host) {
    let state_dir = host.state_dir.clone();
    let location = PolicyLocation {
        dir: host.state_dir.agent_dir(),
        has_membership: Arc::new(move || state_dir.has_membership()),
    };

    node_admission::enforce(
        host.engine.images(),
        host.state_dir.root(),
        location,
        host.session.subscribe(),
        host.cancel.clone(),
    )
    .await;
}

impl ManagerSource for Membership {
    fn running_manager(&self) -> BoxFuture<'_, Option<Manager>> {
        Box::pin(async move {
            let member = self.try_member()?;
            member.manager().await
        })
    }
}
