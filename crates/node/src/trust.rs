//! Enforcement of the trust policy for the images that the managers do not admit: those of standalone containers, builds
//! and plugins. See ADR 91.

mod cache;
mod decision;
mod evidence;
mod policy;

use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_agent::session_state::SessionState;
use swarm_image::{Admission, AdmissionOptions, Candidate, ImageStore, PolicyViolation};
use tokio::sync::watch;

use self::cache::Cache;
use self::evidence::Collector;
use self::policy::PolicyStore;
use crate::host::Host;

/// File in the state directory with the evidence of local images.
const CACHE_FILE: &str = "image-evidence";

#[derive(Debug)]
struct NodeAdmission {
    policy: Arc<PolicyStore>,
    cache: Cache,
    session: watch::Receiver<SessionState>,
}

/// Installs the policy in the image store, and keeps it on disk until the daemon stops. Must precede serving any API.
pub async fn enforce(host: &Host) {
    let session = host.session.subscribe();
    let policy = Arc::new(PolicyStore::open(host.state_dir.clone(), session.clone()).await);
    tokio::spawn(host.cancel.clone().run_until_cancelled_owned(policy.clone().persist_changes()));
    let cache = Cache::new(host.state_dir.root().join(CACHE_FILE));
    host.engine.images().set_admission(Arc::new(NodeAdmission { policy, cache, session }));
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
