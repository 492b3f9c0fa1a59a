//! The admission of one request: its transaction, and the evidence that was collected for it.
//!
//! A deployment of an image that needs evidence takes three steps:
//!
//! 1. The transaction runs without evidence. `admit` notes the image as missing, and the
//!    transaction is aborted.
//! 2. A collection verifies and scans the missing images, outside of any transaction.
//! 3. The transaction runs again. `pin` replaces each tag with the verified digest, and `admit`
//!    evaluates the evidence.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_access::error::ApiError;
use swarm_api::container::mount;
use swarm_api::image::trust::{self, Evaluator, Violation};
use swarm_api::{Cluster, FailureAction, Service, ServiceSpec};
use swarm_control::image_query::ImageQuery;
use swarm_control::write::{ImageAdmission, TransactionBody};
use swarm_controller::clock::Clock;
use swarm_raft_store::{Store, Transaction, View};
use tokio::time::{Instant, timeout_at};

use super::collection::{Collected, Collection, Lookup};
use super::{Admission, unresolved};

/// Time after which a request asks its client to retry. Less than the timeout of one attempt.
const RESPONSE_TIME: Duration = Duration::from_secs(4);
/// Maximum number of collections per attempt. More than one is needed only after a concurrent
/// change.
const MAX_COLLECTIONS: usize = 3;

/// Admission state of one request.
pub(crate) struct Review {
    admission: Admission,
    /// Identifies the request across retries. Empty if the caller does not retry.
    key: String,
    /// Empty except while the body of a transaction runs.
    state: Mutex<State>,
}

/// The inputs and findings of one run of the transaction.
#[derive(Default)]
struct State {
    /// Evidence that has been collected for this request.
    collected: Collected,
    /// Evidence that the current run of the transaction lacks.
    missing: BTreeMap<String, Lookup>,
    /// Violations of rules in `warn` mode in the current run.
    warnings: Vec<Violation>,
}

impl Review {
    pub fn new(admission: &Admission, key: String) -> Self {
        Self { admission: admission.clone(), key, state: Mutex::default() }
    }

    /// Runs `body` as a transaction, which is committed only if [`Self::admit`] had all the
    /// evidence that it needs. The registry is thus contacted only for requests that pass all other
    /// checks.
    async fn commit(
        &self,
        store: &Store,
        clock: &Clock,
        request_id: Option<&str>,
        body: TransactionBody<'_>,
    ) -> Result<(), ApiError> {
        let respond_at = Instant::now() + RESPONSE_TIME;
        // If this is the client's retry, its earlier attempt has left a collection running.
        let mut collection = self.admission.suspended.take(&self.key);
        let mut state = State::default();

        for _ in 0..=MAX_COLLECTIONS {
            // The images remain pending until the transaction has committed.
            let _pending = collection.as_ref().map(|collection| collection.images.clone());
            if let Some(collection) = collection.take() {
                state.collected = self.wait(collection, respond_at).await?;
            }

            let result = store
                .transact_idempotent(clock.now(), request_id, |tx| {
                    self.run_body(&mut *body, tx, &mut state)
                })
                .await;
            if !matches!(result, Err(ApiError::Verifying)) {
                self.count_violations(&result, &state.warnings);
                return result;
            }

            let view = store.view();
            let cluster = view.cluster().ok_or_else(ApiError::initializing)?;
            let State { collected, missing, .. } = std::mem::take(&mut state);
            collection = Some(Collection::start(&self.admission, cluster, missing, collected));
        }

        let message = "the services changed while their images were verified: try again";
        Err(ApiError::Conflict(message.into()))
    }

    /// Runs `body` once with the evidence in `state`, and stores its findings there. Fails with
    /// [`ApiError::Verifying`] if the body succeeded but lacked evidence.
    fn run_body(
        &self,
        body: TransactionBody<'_>,
        tx: &mut Transaction,
        state: &mut State,
    ) -> Result<(), ApiError> {
        // The body calls back into `pin` and `admit`, which find the evidence in `self.state`.
        self.state.lock().collected = std::mem::take(&mut state.collected);
        let result = body(tx);
        *state = std::mem::take(&mut *self.state.lock());

        if result.is_err() {
            state.missing.clear();
            return result;
        }
        if state.missing.is_empty() { Ok(()) } else { Err(ApiError::Verifying) }
    }

    /// Gives `service` the evidence that the rule of `image` requires. Returns false if it must be
    /// collected first.
    fn update_evidence(
        &self,
        evaluator: &Evaluator<'_>,
        service: &mut Service,
        image: &str,
    ) -> bool {
        let Some(rule) = evaluator.rule_for(image).filter(|rule| rule.requires_evidence()) else {
            return true;
        };

        // Collected evidence is keyed by the reference that the client wrote, not the pinned one.
        let key = self.unpinned(image).unwrap_or_else(|| image.to_owned());
        let mut state = self.state.lock();
        if let Some(evidence) = state.collected.get(&key) {
            service.image_evidence.insert(image.to_owned(), evidence.clone());
            return true;
        }

        // Stored evidence that satisfies the rule is reused, unless the rule needs a current scan.
        if rule.max_severity.is_none() && evaluator.service_violation(service, image).is_none() {
            return true;
        }

        let Some(query) = ImageQuery::for_service(service, image) else {
            service.image_evidence.insert(key, unresolved("the image has no repository"));
            return true;
        };

        // Several services can use one image, and only some of them may have credentials.
        if state.missing.get(image).is_none_or(|other| other.query.auth.is_none()) {
            let known = service.image_evidence.get(image).cloned();
            state.missing.insert(key, Lookup { query, known });
        }
        false
    }

    /// Returns the result of `collection`, or suspends it at `respond_at` if the client will retry.
    async fn wait(
        &self,
        mut collection: Collection,
        respond_at: Instant,
    ) -> Result<Collected, ApiError> {
        if self.key.is_empty() {
            return collection.finish().await;
        }

        if let Ok(result) = timeout_at(respond_at, collection.finish()).await {
            return result;
        }
        match self.admission.suspended.insert(&self.key, collection) {
            Some(mut collection) => collection.finish().await,
            None => Err(ApiError::Verifying),
        }
    }

    /// Adds the violations of a finished request to the metrics.
    fn count_violations(&self, result: &Result<(), ApiError>, warnings: &[Violation]) {
        match result {
            Ok(()) => {
                for violation in warnings {
                    self.admission.count(violation);
                }
            }
            Err(ApiError::Untrusted(_, violation)) => self.admission.count(violation),
            Err(_) => {}
        }
    }
}

impl ImageAdmission for Review {
    fn for_request(&self, retry_key: Option<String>) -> Arc<dyn ImageAdmission> {
        Arc::new(Self::new(&self.admission, retry_key.unwrap_or_default()))
    }

    fn for_simulation(&self) -> Arc<dyn ImageAdmission> {
        // A dry run does not affect the metrics.
        let admission = Admission { violations: Default::default(), ..self.admission.clone() };
        Arc::new(Self::new(&admission, self.key.clone()))
    }

    fn transact<'a>(
        &'a self,
        store: &'a Store,
        clock: &'a Clock,
        request_id: Option<&'a str>,
        body: TransactionBody<'a>,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(self.commit(store, clock, request_id, body))
    }

    fn has_evidence(&self) -> bool {
        !self.state.lock().collected.is_empty()
    }

    fn pin(&self, spec: &mut ServiceSpec) {
        let Some(container) = spec.task.as_mut().and_then(|task| task.container.as_mut()) else {
            return;
        };
        let mounts = container.mounts.iter_mut().filter(|m| m.r#type() == mount::Type::Image);
        for image in mounts.map(|mount| &mut mount.source).chain([&mut container.image]) {
            if let Some(pinned) = self.pinned(image) {
                *image = pinned;
            }
        }
    }

    fn pinned(&self, image: &str) -> Option<String> {
        trust::pin(image, self.state.lock().collected.get(image)?)
    }

    fn unpinned(&self, image: &str) -> Option<String> {
        let state = self.state.lock();
        let (source, _) = state
            .collected
            .iter()
            .find(|(name, evidence)| trust::pin(name, evidence).as_deref() == Some(image))?;
        Some(source.clone())
    }

    fn admit(&self, view: &View, service: &mut Service) -> Result<(), ApiError> {
        let Some(evaluator) = view.cluster().and_then(Cluster::trust_evaluator) else {
            return Ok(());
        };

        // A stopped service that resumes a canary release also starts tasks of its stable version.
        let was_stopped = view.get::<Service>(service.id()).is_some_and(Service::is_stopped);
        let mut starting_images = images(service.spec.as_ref());
        if was_stopped && service.canary.is_some() {
            starting_images.extend(images(service.previous_spec.as_ref()));
        }

        for image in starting_images {
            // Continue without the evidence, so that one collection covers all images.
            if !self.update_evidence(&evaluator, service, &image) {
                continue;
            }

            let Some(violation) = evaluator.service_violation(service, &image) else { continue };
            if violation.is_enforced() {
                let subject = format!("service {}", service.spec_name());
                return Err(ApiError::Untrusted(subject, Box::new(violation)));
            }
            self.state.lock().warnings.push(violation);
        }

        // The previous image may have been deployed before its rule was added. If this update
        // fails, the automatic rollback needs evidence for that image but cannot collect it, so do
        // it now.
        let config = service.spec.as_ref().and_then(|spec| spec.update.as_ref());
        if config.is_some_and(|config| config.failure_action() == FailureAction::FailureRollback) {
            for image in images(service.previous_spec.as_ref()) {
                if image.contains('@') && evaluator.service_violation(service, &image).is_some() {
                    self.update_evidence(&evaluator, service, &image);
                }
            }
        }
        Ok(())
    }

    fn pending_images(&self) -> Vec<String> {
        self.admission.pending.references()
    }
}

fn images(spec: Option<&ServiceSpec>) -> Vec<String> {
    let container = spec.and_then(ServiceSpec::container);
    container.into_iter().flat_map(|container| container.images()).map(str::to_owned).collect()
}
