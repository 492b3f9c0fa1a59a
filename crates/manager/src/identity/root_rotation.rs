//! Replaces the cluster's root certificate while everything runs. From the start of a rotation, certificates are issued by
//! the new root, which the old root has cross-signed, and every node is told to trust both. Each node then renews its
//! certificate. When all nodes have reported a certificate of the new root, it takes the place of the old one, and new join
//! tokens are made, as they contain the root's digest.
//!
//! The rotation waits for nodes that are down, because they would not be trusted when they come back; a user who does not
//! want to wait removes them. A second rotation replaces an unfinished one; a rotation back to the present root cancels it.

use std::time::SystemTime;

use swarm_api::{Cluster, JoinTokens, Node, NodeTlsInfo, RootCa, RootRotation};
use swarm_ca::{JoinToken, Root};
use swarm_raft_store::{Store, Subscription, View};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::error::ApiError;

#[cfg(test)]
mod tests;

/// Clients of Docker's API may know a root that was replaced so many times.
const MAX_CROSS_SIGNED: usize = 8;

/// Starts a rotation to `new`.
pub fn start(cluster: &mut Cluster, new: &Root, now: SystemTime) -> Result<(), ApiError> {
    let root_ca = cluster.root_ca.as_mut().ok_or_else(ApiError::initializing)?;
    let internal_error = |e: swarm_ca::CaError| ApiError::Internal(e.to_string());
    let current =
        Root::from_pem(&root_ca.certificate_pem, Some(&root_ca.key_pem)).map_err(internal_error)?;
    if current.has_same_key(new) {
        // Every node still trusts this root. Nodes with certificates of the other root renew them again.
        return match root_ca.rotation.take() {
            Some(_) => Ok(()),
            None => Err(ApiError::Invalid(
                "the CA key is the one that the swarm's root has now: rotating to it would change \
                 nothing"
                    .into(),
            )),
        };
    }
    if root_ca.rotation.as_ref().is_some_and(|r| r.digest == new.digest()) {
        return Ok(());
    }
    let key_pem = new.key_pem().ok_or_else(|| ApiError::Internal("a root without key".into()))?;
    root_ca.rotation = Some(RootRotation {
        certificate_pem: new.certificate_pem().to_owned(),
        key_pem: key_pem.to_owned(),
        cross_signed_pem: current.cross_sign(new, now).map_err(internal_error)?,
        digest: new.digest(),
    });
    Ok(())
}

/// Whether all nodes use the new root; `None` if there is no rotation.
fn is_complete(view: &View) -> Option<bool> {
    let rotation = view.cluster()?.root_ca.as_ref()?.rotation.as_ref()?;
    Some(view.all::<Node>().all(|node| uses_root(node, &rotation.digest)))
}

/// Whether the node has reported that it trusts this root and has a certificate of it.
fn uses_root(node: &Node, root: &str) -> bool {
    let tls = node.description.as_ref().and_then(|d| d.tls.as_ref());
    let is_rotated = |t: &NodeTlsInfo| t.issuer == root && t.trust_roots.iter().any(|r| r == root);
    tls.is_some_and(is_rotated)
}

/// Replaces the present root by the new one.
fn finish(cluster: &mut Cluster) -> Result<(), ApiError> {
    let Some(old_ca) = cluster.root_ca.as_mut() else { return Ok(()) };
    let Some(rotation) = old_ca.rotation.take() else { return Ok(()) };
    let mut cross_signed_pem = std::mem::take(&mut old_ca.cross_signed_pem);
    cross_signed_pem.insert(0, rotation.cross_signed_pem);
    cross_signed_pem.truncate(MAX_CROSS_SIGNED);
    let root = Root::from_pem(&rotation.certificate_pem, None)
        .map_err(|error| ApiError::Internal(error.to_string()))?;
    let token = || JoinToken::generate(&root, &mut rand::rng()).to_string();
    cluster.root_ca = Some(RootCa {
        certificate_pem: rotation.certificate_pem,
        key_pem: rotation.key_pem,
        join_tokens: Some(JoinTokens { worker: token(), manager: token() }),
        rotation: None,
        digest: rotation.digest,
        cross_signed_pem,
    });
    Ok(())
}

/// Finishes rotations, on the leader.
pub struct RotationReconciler {
    store: Store,
    clock: Clock,
}

impl RotationReconciler {
    pub fn new(store: Store, clock: Clock) -> Self {
        Self { store, clock }
    }

    /// Runs until cancelled. An error means that this manager can no longer lead.
    pub async fn run(self, cancel: CancellationToken) -> Result<(), ApiError> {
        let mut commits = self.store.subscribe();
        loop {
            match self.reconcile().await {
                Ok(()) => {}
                Err(ApiError::Store(error)) if error.is_leadership_lost() => {
                    return Err(error.into());
                }
                // The next report of a node is the next attempt.
                Err(err) => tracing::warn!(%err, "could not finish the root rotation"),
            }
            tokio::select! {
                () = cancel.cancelled() => return Ok(()),
                () = wait_for_relevant_commit(&mut commits) => {}
            }
        }
    }

    async fn reconcile(&self) -> Result<(), ApiError> {
        if is_complete(&self.store.view()) != Some(true) {
            return Ok(());
        }
        let result = self.store.transact(self.clock.now_nanos(), |tx| {
            // A node may have joined meanwhile.
            if is_complete(tx.view()) != Some(true) {
                return Ok(false);
            }
            let Some(mut cluster) = tx.view().cluster().cloned() else { return Ok(false) };
            finish(&mut cluster)?;
            tx.update(cluster)?;
            Ok::<_, ApiError>(true)
        });
        if result.await? {
            tracing::info!("finished the root rotation");
        }
        Ok(())
    }
}

/// Waits for a commit that touches a node or the cluster.
async fn wait_for_relevant_commit(commits: &mut Subscription) {
    loop {
        let Ok(commit) = commits.next().await else {
            commits.resync();
            return;
        };
        let is_relevant = |c: &swarm_raft_store::Change| {
            c.object::<Node>().is_some() || c.object::<Cluster>().is_some()
        };
        if commit.changes.iter().any(is_relevant) {
            return;
        }
    }
}
