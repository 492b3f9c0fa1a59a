//! The list of this daemon's features. Removing a line from [`list`] removes the feature from the
//! manager, which then rejects its RPCs and the specs that need it.

#[cfg(test)]
pub mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use swarm_agent::images::fetch::Fetcher;
use swarm_backup::{Backup, BackupReader, RepositoryClient};
use swarm_ca::Credentials;
use swarm_gitops::{Gitops, Syncer};
use swarm_ingress::Ingress;
use swarm_manager::feature::{Environment, Feature};
use swarm_notifications::{Notifications, WebhookSender};
use swarm_registry::{ImageRegistry, Registry};
use swarm_trust::scanner::ScannerHost;
use swarm_trust::{ImageVerifier, Trust};
use tokio::sync::watch;

use crate::host::Host;
use crate::image_registry::EngineRegistry;
use crate::key_codec::CosignKeys;
use crate::repository_client::ProcessClient;
use crate::scanner::EngineScanner;
use crate::webhook::HttpSender;

/// Returns the features, in the order in which their write checks run.
pub fn list(env: &Environment, systems: ExternalSystems) -> Vec<Box<dyn Feature>> {
    vec![
        Box::new(Ingress::default()),
        Box::new(Backup::new(env, systems.backups, systems.repositories, systems.snapshot_dir)),
        Box::new(Trust::new(env, systems.verifier, Arc::new(CosignKeys), systems.scanner)),
        Box::new(Registry::new(env, systems.registries)),
        Box::new(Gitops::new(systems.syncer)),
        Box::new(Notifications::new(systems.webhooks)),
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
    webhooks: Arc<dyn WebhookSender>,
}

impl ExternalSystems {
    pub fn new(host: &Host, credentials: &Credentials, fetcher: Fetcher) -> Result<Self> {
        let cluster_id = credentials.identity().cluster_id.clone();
        Ok(Self {
            backups: Arc::new(credentials.clone()),
            repositories: Arc::new(ProcessClient::new(&host.args)?),
            snapshot_dir: host.state_dir.snapshot_dir(),
            verifier: Arc::new(EngineRegistry(host.engine.clone())),
            scanner: Arc::new(EngineScanner::new(host.engine.clone(), fetcher, &host.state_dir)?),
            registries: Arc::new(EngineRegistry(host.engine.clone())),
            syncer: host.gitops.subscribe(),
            webhooks: Arc::new(HttpSender { cluster_id }),
        })
    }
}
