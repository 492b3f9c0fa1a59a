//! Starts and stops the local manager, so that the node has the role that the cluster assigns to it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use swarm_api::NodeRole;
use swarm_controller::clock::Clock;
use swarm_manager::{ManagerConfig, ManagerError, Mode, NodeStorage, StoreError};

use super::{MemberInner, NOT_A_MANAGER, other_manager_addrs};
use crate::features::{self, ExternalSystems};
use crate::host::Host;
use crate::membership::key_store::NodeKeyStore;
use crate::sops::SopsProcess;

const MANAGER_STOPPING: &str = "this node is being demoted to a worker";
/// Delay before retrying a failed role change.
const RETRY_DELAY: Duration = Duration::from_secs(2);

impl MemberInner {
    /// Starts the local manager, and routes manager calls to it.
    pub(super) async fn start_manager(&self, mode: Mode) -> Result<()> {
        let state = &self.host.state_dir;
        let key_store = NodeKeyStore::new(state.clone(), self.certificate_renewer.clone());
        let systems = ExternalSystems::new(&self.host, &self.credentials, self.agent.fetcher())?;
        let config = ManagerConfig {
            credentials: self.credentials.clone(),
            state_dir: state.raft_dir(),
            advertise_addr: self.managers.settings().await.advertise_addr,
            data_keys: state
                .load_or_create_data_keys()
                .context("failed to read store encryption keys")?,
            clock: Clock::system(),
            storage: Some(NodeStorage {
                key_store: Arc::new(key_store),
                snapshot_dir: state.snapshot_dir(),
                sops: Arc::new(SopsProcess(self.host.stack_helper.clone())),
            }),
            features: Box::new(move |env| features::list(env, systems)),
            address_book: self.managers.address_book().clone(),
        };

        let manager = self.managers.start_local_manager(config, mode).await?;
        self.host.manager_routes.set(manager.routes());
        self.host.controllers.send_replace(manager.controller_statuses());
        self.host.exit_on_failure(manager.watch_fatal_error());
        self.host.traces.trace_cluster(&manager);
        Ok(())
    }

    /// Applies each session message, and retries a failed role change without waiting for the next.
    pub(super) async fn apply_session_updates(&self) {
        let mut session = self.agent.session();
        loop {
            let message = session.borrow_and_update().message.clone();
            if let Some(message) = message {
                self.managers.apply_session(&message).await;
                self.certificate_renewer.apply_session(&message).await;

                let role = message.node.as_ref().map(|node| node.role());
                if let Some(role) = role
                    && let Err(error) = self.change_role(role).await
                {
                    let error = format!("{error:#}");
                    tracing::warn!(?role, error, "failed to change node role");
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            }

            if session.changed().await.is_err() {
                return;
            }
        }
    }

    /// Reconciles the certificate and the local manager with the role assigned by the cluster.
    ///
    /// A demotion stops the manager and then renews the certificate. A promotion renews the
    /// certificate first, because the manager needs it to join the Raft group.
    async fn change_role(&self, role: NodeRole) -> Result<()> {
        let is_manager = self.managers.local_manager().await.is_some();
        if self.credentials.identity().role == role && is_manager == (role == NodeRole::Manager) {
            return Ok(());
        }

        let settings = self.managers.settings().await;
        if role == NodeRole::Worker
            && let Some(manager) = self.managers.take_local_manager().await
        {
            // The node reports the role of its certificate, which is still a manager's. A client
            // could not tell a rejection from a failure of its request, so it retries for now.
            self.host.manager_routes.set_unavailable(MANAGER_STOPPING);
            self.managers.publish_addresses().await;
            manager.shutdown().await;

            // A failure must not leave a former manager in possession of the keys.
            match manager.save_before_demotion(self.host.state_dir.last_state_dir()).await {
                Ok(None) => {}
                Ok(Some(path)) => {
                    tracing::warn!(?path, "this manager has missed its demotion; saved its state");
                }
                Err(error) => tracing::error!(%error, "failed to save the state before a demotion"),
            }
        }

        // This must succeed before the renewal, which completes the demotion. A retry finds no
        // manager to stop, but may still find its data and keys.
        if role == NodeRole::Worker {
            let removal = self.host.state_dir.remove_manager_state();
            removal.context("failed to remove the Raft store")?;
            self.host.stack_helper.retain_checkouts(BTreeSet::new()).await;
        }

        if self.credentials.identity().role != role {
            // A demoted node has stopped its manager, so another one must issue the certificate.
            let managers = match role {
                NodeRole::Worker => other_manager_addrs(&settings),
                NodeRole::Manager => settings.managers.clone(),
            };
            self.certificate_renewer.renew(&managers).await?;
        }

        if role == NodeRole::Manager {
            self.start_manager(Mode::Join { manager_addrs: other_manager_addrs(&settings) })
                .await?;
            self.managers.publish_addresses().await;
        } else {
            self.host.manager_routes.reject_with(NOT_A_MANAGER);
        }

        tracing::info!(?role, "node role changed");
        Ok(())
    }
}

/// Suggests a recovery only for a corrupted store. Any other store is intact, for example one that
/// needs a newer daemon, and a recovery would discard the changes since the snapshot.
pub(super) fn explain_start_failure(error: anyhow::Error, host: &Host) -> anyhow::Error {
    let cause = error.downcast_ref::<ManagerError>();
    if !matches!(
        cause,
        Some(ManagerError::Store(StoreError::Corrupted(_) | StoreError::Diverged(_)))
    ) {
        return error.context("failed to start the manager");
    }

    error.context(format!(
        "failed to start the manager (if no other manager has the state in {}, run 'swarmd \
         recover' to restore the cluster from a snapshot)",
        host.state_dir.raft_dir().display()
    ))
}
