//! Automatic image updates. The leader polls the registry of each service that has a policy, and updates the service as
//! `service update --image` would, so its update and rollback settings apply. A check that finds nothing writes nothing.

pub(crate) mod problems;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_access::audit::Recorder;
use swarm_access::error::ApiError;
use swarm_api::auto_update::{self, TagVersion};
use swarm_api::object::Stored;
use swarm_api::sanitize;
use swarm_api::time::from_nanos;
use swarm_api::{AuditEvent, AutoUpdate, Node, Platform, Service};
use swarm_control::ControlContext;
use swarm_control::image_query::ImageQuery;
use swarm_control::service::auto_update::update_image;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Transaction, View};
use swarm_rpc::audit::OUTCOME_DONE;

/// Maximum duration of one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum delay before the first retry of a failed check.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Maximum length of a stored error in bytes.
const MAX_ERROR_LEN: usize = 1000;

/// Read access to image registries. Errors are messages for the user.
pub trait ImageRegistry: Send + Sync {
    /// Lists the tags of the image's repository.
    fn list_tags<'a>(&'a self, image: &'a ImageQuery)
    -> BoxFuture<'a, Result<Vec<String>, String>>;
    /// Returns the digest to which the image's tag points, without pulling the manifest if possible.
    fn digest<'a>(&'a self, image: &'a ImageQuery) -> BoxFuture<'a, Result<String, String>>;
    /// Returns the platforms of an image.
    fn platforms<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<Platform>, String>>;
}

/// The job that checks one service.
pub(crate) struct ImageUpdater {
    pub context: ControlContext,
    pub registry: Arc<dyn ImageRegistry>,
    pub recorder: Recorder,
    /// ID of the local node.
    pub node_id: String,
}

/// The state of a service on which the result of a check depends.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Check {
    policy: AutoUpdate,
    image: String,
    query: ImageQuery,
    rolled_back_image: Option<String>,
}

impl Check {
    /// Returns `None` if the service has no policy or an update is in progress.
    fn new(service: &Service) -> Option<Self> {
        let policy = service.auto_update().filter(|_| !service.is_updating())?.clone();
        let spec = service.spec.as_ref()?;
        let image = auto_update::image(spec).to_owned();
        let query = ImageQuery::for_service(service, &image)?;
        let rolled_back_image = service.rolled_back_image().map(Into::into);
        Some(Self { policy, image, query, rolled_back_image })
    }

    /// Returns the service `id` unless it has changed since the check started.
    fn unchanged_service(&self, view: &View, id: &str) -> Option<Service> {
        view.get::<Service>(id).filter(|service| Self::new(service).as_ref() == Some(self)).cloned()
    }
}

/// A pinned image reference and its platforms.
type NewImage = (String, Vec<Platform>);

impl Controller for ImageUpdater {
    type Input = Check;
    const NAME: &'static str = "auto-update";
    // The trust policy may require a scan of the new image.
    const TIMEOUT: Duration = Duration::from_secs(2 * 3600);
    const MIN_RETRY_DELAY: Duration = Duration::from_secs(5);
    const CONCURRENCY: usize = 8;

    fn is_relevant(change: &Change) -> bool {
        let mut versions = change.object::<Service>().into_iter().chain(change.old());
        versions.any(|service| service.auto_update().is_some())
    }

    fn inputs(&self, view: &View) -> Jobs<Check> {
        view.all::<Service>().filter_map(|s| Some((s.id.clone(), Check::new(s)?))).collect()
    }

    async fn run(&self, id: &str, check: Check) -> Result<Next, JobError> {
        let period = check.policy.period();
        let find = async || {
            let found = tokio::time::timeout(CHECK_TIMEOUT, self.find_image(&check)).await;
            found.unwrap_or_else(|_| Err("timed out waiting for the registry".into()))
        };
        let mut found = find().await;
        if found.is_err() && !self.has_failed(id) {
            // One failure is not reported.
            tokio::time::sleep(RETRY_DELAY.min(period / 10)).await;
            found = find().await;
        }

        match self.commit(id, &check, found).await {
            Ok(()) => Ok(Next::after(period)),
            Err(ApiError::Verifying) => Ok(Next::after(RETRY_DELAY.min(period))),
            Err(error) => Err(error.into()),
        }
    }
}

impl ImageUpdater {
    fn has_failed(&self, id: &str) -> bool {
        self.context.store.view().get::<Service>(id).and_then(Service::auto_update_error).is_some()
    }

    /// Returns the image to deploy, or `None` if the service is up to date.
    async fn find_image(&self, check: &Check) -> Result<Option<NewImage>, String> {
        let mut query = check.query.clone();
        let tag = query.reference.tag.get_or_insert_with(|| "latest".into()).clone();
        query.reference.digest = None;
        let range = check.policy.range().map_err(|error| error.to_string())?;
        if let (Some(range), Some(current)) = (range, TagVersion::parse(&tag)) {
            let tags = self.registry.list_tags(&query).await?;
            let newest = range.select(&current, &tags).ok_or_else(|| {
                let (name, range) = (query.reference.familiar_name(), &check.policy.semver);
                format!("{name} has no tag in the range {range} that can replace {tag}")
            })?;
            query.reference.tag = Some(newest.to_owned());
        }
        query.reference = query.reference.pinned(&self.registry.digest(&query).await?);
        let image = query.reference.familiar();
        if query.reference == check.query.reference
            || check.rolled_back_image == Some(image.clone())
        {
            return Ok(None);
        }
        Ok(Some((image, self.registry.platforms(&query).await?)))
    }

    /// Stores the result of a check, unless the service changed in the meantime.
    async fn commit(
        &self,
        id: &str,
        check: &Check,
        found: Result<Option<NewImage>, String>,
    ) -> Result<(), ApiError> {
        let (image, platforms) = match found {
            Ok(Some(new_image)) => new_image,
            other => return self.store_error(id, check, other.err().unwrap_or_default(), "").await,
        };
        let write = |tx: &mut Transaction| -> Result<Option<String>, ApiError> {
            let Some(service) = check.unchanged_service(tx.view(), id) else { return Ok(None) };
            let (name, now) = (service.name().to_owned(), self.context.clock.now_nanos());
            let updated =
                update_image(&self.context, tx.view(), service, &image, platforms.clone(), now)?;
            tx.update(updated)?;
            Ok(Some(format!("service {name} to {image}")))
        };
        let updated = match self.context.write(write).await {
            Err(ApiError::Untrusted(_, violation)) => {
                return self.store_error(id, check, violation.to_string(), &image).await;
            }
            result => result?,
        };
        if let Some(object) = updated {
            let view = self.context.store.view();
            let node = view.get::<Node>(&self.node_id).map_or(&*self.node_id, Node::trusted_name);
            self.recorder.record(AuditEvent {
                timestamp: Some(from_nanos(self.context.clock.now_nanos())),
                user: "system:auto-update".into(),
                action: "update_service".into(),
                object,
                outcome: OUTCOME_DONE.into(),
                node: node.into(),
                ..AuditEvent::default()
            });
        }
        Ok(())
    }

    /// Stores the error of a check, which is empty after a success, and the image that the trust policy rejected.
    async fn store_error(
        &self,
        id: &str,
        check: &Check,
        mut error: String,
        rejected_image: &str,
    ) -> Result<(), ApiError> {
        sanitize::truncate_middle(&mut error, MAX_ERROR_LEN);
        let write = |tx: &mut Transaction| -> Result<(), ApiError> {
            let Some(mut service) = check.unchanged_service(tx.view(), id) else { return Ok(()) };
            let status = service.auto_update_status.get_or_insert_default();
            if status.error != error || status.rejected_image != rejected_image {
                status.error.clone_from(&error);
                rejected_image.clone_into(&mut status.rejected_image);
                tx.update(service)?;
            }
            Ok(())
        };
        self.context.store.transact(self.context.clock.now_nanos(), write).await
    }
}
