//! The task that collects evidence for one request.
//!
//! A scan can take longer than a client waits for a response. The request then fails with a
//! retryable error, and the task continues. The client's next attempt has the same request ID and
//! resumes it. No other request uses its results.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use swarm_access::error::ApiError;
use swarm_api::image::trust::{Evaluator, MAX_ADMISSION_TIME};
use swarm_api::{Cluster, ImageEvidence, TrustPolicy};
use swarm_control::image_query::ImageQuery;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::pending::PendingGuard;
use super::{Admission, unresolved};

/// Maximum number of images that one request verifies concurrently.
const CONCURRENCY: usize = 8;
/// Maximum number of collections that wait for a retry. Further requests wait for their collection
/// instead.
const MAX_SUSPENDED: usize = 64;
/// Time after which a collection whose client has not retried is discarded.
const RETRY_WINDOW: Duration = Duration::from_secs(30);

/// Evidence, keyed by the reference in the spec.
pub(super) type Collected = BTreeMap<String, ImageEvidence>;

/// An image whose evidence a transaction lacks.
pub(super) struct Lookup {
    pub query: ImageQuery,
    /// Evidence that is stored with the service.
    pub known: Option<ImageEvidence>,
}

/// A running collection, which is cancelled when dropped.
pub(super) struct Collection {
    task: AbortOnDropHandle<Collected>,
    pub images: PendingGuard,
}

impl Collection {
    /// Starts to collect the evidence for `lookups`, which the result adds to `collected`.
    pub fn start(
        admission: &Admission,
        cluster: &Cluster,
        lookups: BTreeMap<String, Lookup>,
        mut collected: Collected,
    ) -> Self {
        let images = admission.pending.register(lookups.keys().chain(collected.keys()).cloned());

        let admission = Admission::new(admission.verifier.clone(), admission.scans.clone());
        let policy: TrustPolicy = cluster.trust_policy.clone().unwrap_or_default();
        let hosts = cluster.registry.as_ref().map(|r| r.hosts.clone()).unwrap_or_default();
        let deadline = Instant::now() + MAX_ADMISSION_TIME;

        let task = AbortOnDropHandle::new(swarm_budget::spawn(async move {
            let evaluator = Evaluator { policy: &policy, registry_hosts: &hosts };
            let mut pending = Vec::new();
            for (image, lookup) in lookups {
                pending.push(collect_one(&admission, evaluator, image, lookup, deadline));
            }

            let results = futures::stream::iter(pending).buffer_unordered(CONCURRENCY);
            collected.extend(results.collect::<Vec<_>>().await);
            collected
        }));
        Self { task, images }
    }

    /// Waits for the result. Cancel safe.
    pub async fn finish(&mut self) -> Result<Collected, ApiError> {
        (&mut self.task)
            .await
            .map_err(|error| ApiError::Internal(format!("image verification failed: {error}")))
    }
}

async fn collect_one(
    admission: &Admission,
    evaluator: Evaluator<'_>,
    image: String,
    lookup: Lookup,
    deadline: Instant,
) -> (String, ImageEvidence) {
    let collect = admission.collect(&evaluator, &lookup.query, lookup.known.as_ref());
    let evidence = timeout_at(deadline, Box::pin(collect)).await;
    (image, evidence.unwrap_or_else(|_| unresolved("the verification timed out")))
}

/// Collections that wait for the next attempt of their request, keyed by client and request ID.
#[derive(Default)]
pub(super) struct Suspended(Mutex<HashMap<String, (Instant, Collection)>>);

impl Suspended {
    /// Stores `collection`, or returns it if the limit is reached.
    pub fn insert(&self, key: &str, collection: Collection) -> Option<Collection> {
        let mut entries = self.0.lock();
        entries.retain(|_, (since, _)| since.elapsed() < RETRY_WINDOW);
        if entries.len() >= MAX_SUSPENDED {
            return Some(collection);
        }
        entries.insert(key.to_owned(), (Instant::now(), collection));
        None
    }

    pub fn take(&self, key: &str) -> Option<Collection> {
        let mut entries = self.0.lock();
        entries.retain(|_, (since, _)| since.elapsed() < RETRY_WINDOW);
        entries.remove(key).map(|(_, collection)| collection)
    }
}
