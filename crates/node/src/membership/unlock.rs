//! Autolock support. A locked manager rejects requests until it receives the unlock key. Its
//! containers keep running.

use anyhow::{Context, Result};
use swarm_ca::{CertificateSubject, Identity, StoredIdentity, UnlockKey};
use swarm_upgrade::node::{UnlockKeyHandover, inherited_unlock_key};
use tonic::Status;

use crate::host::{Host, NO_CLUSTER};
use crate::membership::Membership;
use crate::state::settings::Settings;
use crate::state::vault::VaultError;

/// Error message returned for every request to a locked manager.
pub const LOCKED_MESSAGE: &str = "Swarm is encrypted and needs to be unlocked before it can be \
                                  used. Please use \"swarmctl cluster unlock\" to unlock it.";
const INVALID_KEY: &str = "swarm could not be unlocked: invalid key provided";

/// Membership details that are available while the keys are locked.
#[derive(Debug, Clone)]
pub struct LockedState {
    /// Subject of the node certificate, which is stored unencrypted.
    pub subject: CertificateSubject,
    pub settings: Settings,
}

/// Returns the means by which an upgrade passes the unlock key to the next daemon.
pub(super) fn key_handover(host: &Host) -> UnlockKeyHandover {
    let state = host.state_dir.clone();
    UnlockKeyHandover {
        run_dir: host.args.run_dir.clone(),
        current_key: Box::new(move || state.vault().unlock_key().map(|key| key.to_string())),
    }
}

/// Unlocks the node's files if the previous daemon has left the key for an upgrade.
pub(super) fn unlock_after_upgrade(host: &Host) {
    let Some(text) = inherited_unlock_key(&host.args.run_dir) else { return };
    let Ok(key) = text.parse::<UnlockKey>() else { return };

    // Autolock may have been disabled since the key was saved.
    let vault = host.state_dir.vault();
    if vault.is_locked().is_ok_and(|is_locked| is_locked)
        && let Err(error) = vault.unlock(&key)
    {
        tracing::warn!(%error, "failed to unlock the manager with the previous daemon's key");
    }
}

impl Membership {
    /// Returns the identity if all keys are accessible. Otherwise marks the node as locked and
    /// returns `None`.
    pub(super) fn identity_or_mark_locked(
        &self,
        stored: StoredIdentity,
        settings: &Settings,
    ) -> Result<Option<Identity>> {
        let subject = match stored {
            StoredIdentity::Locked(subject) => subject,
            StoredIdentity::Unlocked(identity) => {
                if !self.host.state_dir.vault().is_locked().context("failed to read keys")? {
                    return Ok(Some(*identity));
                }
                CertificateSubject {
                    node_id: identity.node_id.clone(),
                    role: identity.role,
                    cluster_id: identity.cluster_id.clone(),
                }
            }
        };

        *self.locked_state.lock() = Some(LockedState { subject, settings: settings.clone() });
        self.host.manager_routes.reject_with(LOCKED_MESSAGE);
        Ok(None)
    }

    /// Returns the locked state, or `None` if the node is not locked.
    pub fn locked_state(&self) -> Option<LockedState> {
        self.locked_state.lock().clone()
    }

    /// Clears the locked state after all keys have been deleted.
    pub(super) fn clear_lock(&self) {
        *self.locked_state.lock() = None;
        self.host.manager_routes.reject_with(NO_CLUSTER);
    }

    pub(super) fn ensure_unlocked(&self) -> Result<(), Status> {
        match self.locked_state() {
            Some(_) => Err(Status::failed_precondition(LOCKED_MESSAGE)),
            None => Ok(()),
        }
    }

    /// Validates the unlock key and resumes cluster membership.
    pub async fn unlock(&self, key: &str) -> Result<(), Status> {
        let mut current_member = self.member.lock().await;
        if self.locked_state().is_none() {
            let message = if current_member.is_some() {
                "swarm is not locked"
            } else {
                "this node is not part of a swarm"
            };
            return Err(Status::failed_precondition(message));
        }

        let key: UnlockKey = key.parse().map_err(|_| Status::permission_denied(INVALID_KEY))?;
        let state = self.host.state_dir.clone();
        let result = tokio::task::spawn_blocking(move || state.vault().unlock(&key)).await;
        match result.map_err(|error| Status::internal(error.to_string()))? {
            Ok(()) => {}
            Err(VaultError::InvalidKey) => return Err(Status::permission_denied(INVALID_KEY)),
            Err(error) => return Err(Status::internal(error.to_string())),
        }

        let member = self.reload().await.map_err(|error| Status::internal(format!("{error:#}")))?;
        *current_member = Some(member);
        *self.locked_state.lock() = None;
        tracing::info!("manager unlocked");
        Ok(())
    }
}
