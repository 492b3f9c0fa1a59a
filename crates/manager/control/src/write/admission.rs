//! The interface through which a feature decides which images a service may run.

use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_access::error::ApiError;
use swarm_api::{Service, ServiceSpec};
use swarm_controller::clock::Clock;
use swarm_raft_store::{Store, Transaction, View};

use super::required_features::missing_feature;

/// The writes of a request, followed by all their checks.
pub type TransactionBody<'a> = &'a mut (dyn FnMut(&mut Transaction) -> Result<(), ApiError> + Send);

/// Enforces the cluster's trust policy for one request.
///
/// The policy needs *evidence* about an image, such as its verified signatures, which must be
/// fetched from a registry. A transaction must not wait for that. [`Self::admit`] may therefore
/// note the evidence that it lacks, and [`Self::transact`] then aborts, collects it and runs the
/// transaction again. The provided methods suit an admission that collects nothing.
pub trait ImageAdmission: Send + Sync + 'static {
    /// Returns the admission of a new request. All its attempts have the same `retry_key`.
    fn for_request(&self, retry_key: Option<String>) -> Arc<dyn ImageAdmission>;

    /// Returns the admission for a dry run of this request.
    fn for_simulation(&self) -> Arc<dyn ImageAdmission> {
        self.for_request(None)
    }

    /// Runs and commits `body`, at most once per `request_id` if there is one.
    fn transact<'a>(
        &'a self,
        store: &'a Store,
        clock: &'a Clock,
        request_id: Option<&'a str>,
        body: TransactionBody<'a>,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(store.transact_idempotent(clock.now(), request_id, body))
    }

    /// Checks the images of a service that is about to start tasks in a cluster with trust rules,
    /// and stores their evidence with it. Called within [`Self::transact`], after [`Self::pin`].
    fn admit(&self, view: &View, service: &mut Service) -> Result<(), ApiError>;

    /// Returns whether evidence has been collected for the running transaction.
    fn has_evidence(&self) -> bool {
        false
    }

    /// Replaces the tags in `spec` with the verified digests, so that the tasks run nothing else.
    fn pin(&self, _spec: &mut ServiceSpec) {}

    /// Returns the reference with which [`Self::pin`] replaces `image`.
    fn pinned(&self, _image: &str) -> Option<String> {
        None
    }

    /// Returns the reference that [`Self::pin`] has replaced with `image`.
    fn unpinned(&self, _image: &str) -> Option<String> {
        None
    }

    /// Returns the images for which any request is collecting evidence. No service refers to them
    /// yet, but they must not be deleted.
    fn pending_images(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Fails closed on a manager that cannot enforce the stored rules.
pub(super) struct NoAdmission;

impl ImageAdmission for NoAdmission {
    fn for_request(&self, _: Option<String>) -> Arc<dyn ImageAdmission> {
        Arc::new(Self)
    }

    fn admit(&self, _: &View, service: &mut Service) -> Result<(), ApiError> {
        let error = missing_feature("the cluster's trust rules", "trust");
        Err(error.at(&format!("service {}", service.spec_name())))
    }
}
