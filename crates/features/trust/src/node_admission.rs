//! Enforcement of the trust policy for the images that the managers do not admit: those of
//! standalone containers, builds and plugins. See `docs/design/image-trust.md`.

mod cache;
mod decision;
mod evidence;
mod policy;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_agent::session_state::SessionState;
use swarm_image::{Admission, AdmissionOptions, Candidate, ImageStore, PolicyViolation};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::cache::Cache;
use self::evidence::Collector;
use self::policy::PolicyStore;

/// File in the state directory with the evidence of local images.
const CACHE_FILE: &str = "image-evidence";

/// Where the node keeps its copy of the policy.
#[derive(Clone)]
pub struct PolicyLocation {
    /// The agent's directory, which is deleted when the node leaves the cluster.
    pub dir: PathBuf,
    /// Returns whether the node belongs to a cluster, even if it is locked or still starting.
    pub has_membership: Arc<dyn Fn() -> bool + Send + Sync>,
}

#[derive(Debug)]
struct NodeAdmission {
    policy: Arc<PolicyStore>,
    cache: Cache,
    session: watch::Receiver<SessionState>,
}

/// Installs the policy in the image store, and keeps it on disk until the daemon stops. Must
/// precede serving any API.
pub async fn enforce(
    images: &ImageStore,
    state_dir: &Path,
    location: PolicyLocation,
    session: watch::Receiver<SessionState>,
    cancel: CancellationToken,
) {
    let policy = Arc::new(PolicyStore::open(location, session.clone()).await);
    tokio::spawn(cancel.run_until_cancelled_owned(policy.clone().persist_changes()));
    let cache = Cache::new(state_dir.join(CACHE_FILE));
    images.set_admission(Arc::new(NodeAdmission { policy, cache, session }));
}

impl Admission for NodeAdmission {
    fn is_active(&self) -> bool {
        self.policy.current().is_some()
    }

    fn check<'a>(
        &'a self,
        images: &'a ImageStore,
        candidate: &'a Candidate,
        options: &'a AdmissionOptions,
    ) -> BoxFuture<'a, Option<PolicyViolation>> {
        Box::pin(async move {
            let policy = self.policy.current()?;
            let evaluator = policy.evaluator()?;

            let managers = self.session.borrow().connection.as_ref().map(|c| c.channel.clone());
            let cache = &self.cache;
            let facts = Collector { images, cache, evaluator, candidate, options, managers };

            let violation = decision::decide(evaluator, candidate, options, &facts).await?;
            Some(PolicyViolation {
                problem: violation.problem(),
                message: violation.to_string(),
                is_enforced: violation.is_enforced(),
                rule: violation.prefix,
            })
        })
    }
}
