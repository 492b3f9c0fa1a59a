//! Online root CA rotation. Once a rotation starts, certificates are issued by the new root CA,
//! which is cross-signed by the old one, and every node is configured to trust both. Each node then
//! renews its certificate. When all nodes report a certificate from the new root CA, it replaces
//! the old one and the join tokens are regenerated, because they contain the root CA digest.
//!
//! A rotation waits for nodes that are down, which would otherwise be untrusted on their return;
//! removing them unblocks it. A second rotation supersedes an unfinished one, and rotating back to
//! the current root CA cancels it.

use std::time::SystemTime;

use swarm_access::error::ApiError;
use swarm_api::{Cluster, JoinTokens, Node, RootCa, RootRotation};
use swarm_ca::{CaError, JoinToken, Root};
use swarm_controller::changes::affects;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, View};

#[cfg(test)]
mod tests;

/// Maximum number of cross-signed certificates retained for Docker API clients that still trust a
/// previous root CA.
const MAX_CROSS_SIGNED: usize = 8;

/// Starts a rotation to `new_root`. If `new_root` has the key of the current root CA, cancels the
/// rotation in progress, or fails if there is none.
pub fn start(cluster: &mut Cluster, new_root: &Root, now: SystemTime) -> Result<(), ApiError> {
    let root_ca = cluster.root_ca.as_mut().ok_or_else(ApiError::initializing)?;
    let current =
        Root::from_pem(&root_ca.certificate_pem, Some(&root_ca.key_pem)).map_err(internal_error)?;

    if current.has_same_key(new_root) {
        // Canceling is safe because every node still trusts the current root CA. Nodes that already
        // have a certificate from the abandoned root CA renew it again.
        return match root_ca.rotation.take() {
            Some(_) => Ok(()),
            None => Err(ApiError::Invalid(
                "the CA key is already used by the current root CA: rotation would have no effect"
                    .into(),
            )),
        };
    }

    if root_ca.rotation.as_ref().is_some_and(|r| r.digest == new_root.digest()) {
        return Ok(());
    }

    let key_pem = new_root
        .key_pem()
        .ok_or_else(|| ApiError::Internal("new root CA has no private key".into()))?;
    root_ca.rotation = Some(RootRotation {
        certificate_pem: new_root.certificate_pem().to_owned(),
        key_pem: key_pem.to_owned(),
        cross_signed_pem: current.cross_sign(new_root, now).map_err(internal_error)?,
        digest: new_root.digest(),
    });
    Ok(())
}

fn internal_error(error: CaError) -> ApiError {
    ApiError::Internal(error.to_string())
}

/// Returns whether all nodes use the new root CA, or `None` if no rotation is in progress.
fn is_complete(view: &View) -> Option<bool> {
    let rotation = view.cluster()?.root_ca.as_ref()?.rotation.as_ref()?;
    Some(view.all::<Node>().all(|node| uses_root(node, &rotation.digest)))
}

/// Returns whether the node reports that it trusts the root CA with `root_digest` and holds a
/// certificate issued by it.
fn uses_root(node: &Node, root_digest: &str) -> bool {
    let tls = node.description.as_ref().and_then(|description| description.tls.as_ref());
    tls.is_some_and(|tls| {
        tls.issuer == root_digest && tls.trust_roots.iter().any(|root| root == root_digest)
    })
}

/// Replaces the current root CA with the new one and regenerates the join tokens.
fn finish(cluster: &mut Cluster) -> Result<(), ApiError> {
    let Some(old_ca) = cluster.root_ca.as_mut() else { return Ok(()) };
    let Some(rotation) = old_ca.rotation.take() else { return Ok(()) };

    let mut cross_signed_pem = std::mem::take(&mut old_ca.cross_signed_pem);
    cross_signed_pem.insert(0, rotation.cross_signed_pem);
    cross_signed_pem.truncate(MAX_CROSS_SIGNED);

    let root = Root::from_pem(&rotation.certificate_pem, None).map_err(internal_error)?;
    let join_tokens = JoinTokens {
        worker: JoinToken::generate(&root, &mut rand::rng()).to_string(),
        manager: JoinToken::generate(&root, &mut rand::rng()).to_string(),
    };

    cluster.root_ca = Some(RootCa {
        certificate_pem: rotation.certificate_pem,
        key_pem: rotation.key_pem,
        join_tokens: Some(join_tokens),
        temporary_tokens: Vec::new(),
        rotation: None,
        digest: rotation.digest,
        cross_signed_pem,
    });
    Ok(())
}

/// Completes root CA rotations.
pub struct RotationReconciler {
    store: Store,
    clock: Clock,
}

impl RotationReconciler {
    /// Creates a reconciler for the cluster in `store`.
    pub fn new(store: Store, clock: Clock) -> Self {
        Self { store, clock }
    }

    async fn reconcile(&self) -> Result<(), ApiError> {
        let is_finished = self
            .store
            .transact(self.clock.now(), |tx| {
                // Check again: a node may have joined since the first check.
                if is_complete(tx.view()) != Some(true) {
                    return Ok(false);
                }

                let Some(mut cluster) = tx.view().cluster().cloned() else { return Ok(false) };
                finish(&mut cluster)?;
                tx.update(cluster)?;
                Ok::<_, ApiError>(true)
            })
            .await?;

        if is_finished {
            tracing::info!("root CA rotation completed");
        }
        Ok(())
    }
}

impl Controller for RotationReconciler {
    type Input = ();
    const NAME: &'static str = "root-ca-rotation";

    fn is_relevant(change: &Change) -> bool {
        affects::<Node>(change) || affects::<Cluster>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<()> {
        Jobs::single_if(is_complete(view) == Some(true))
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        self.reconcile().await?;
        Ok(Next::on_change())
    }
}
