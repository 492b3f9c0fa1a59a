//! Automatic image updates. The leader polls the registry of each service that has a policy, and
//! updates the service as `service update --image` would, so its update and rollback settings
//! apply. A check that finds nothing writes nothing.

pub(crate) mod problems;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_access::audit::Recorder;
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::service::auto_update::{self, AutoUpdateError, TagVersion};
use swarm_api::text::sanitize;
use swarm_api::{AuditEvent, AutoUpdate, Node, Platform, Service};
use swarm_control::ControlContext;
use swarm_control::image_query::ImageQuery;
use swarm_control::service::auto_update::update_image;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, View};
use swarm_rpc::audit::OUTCOME_DONE;

/// Maximum duration of one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum delay before the first retry of a failed check.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Maximum length of a stored error in bytes.
const MAX_ERROR_LEN: usize = 1000;

/// Failure of a request to an [`ImageRegistry`]. Its message is shown to users.
pub type ImageRegistryError = Box<dyn std::error::Error + Send + Sync>;

/// Read access to image registries.
pub trait ImageRegistry: Send + Sync {
    /// Lists the tags of the image's repository.
    fn list_tags<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<String>, ImageRegistryError>>;

    /// Returns the digest to which the image's tag points, without pulling the manifest if
    /// possible.
    fn digest<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<String, ImageRegistryError>>;

    /// Returns the platforms of an image.
    fn platforms<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<Platform>, ImageRegistryError>>;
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
        if service.is_updating() {
            return None;
        }

        let policy = service.auto_update()?.clone();
        let spec = service.spec.as_ref()?;
        let image = auto_update::image(spec).to_owned();
        let query = ImageQuery::for_service(service, &image)?;
        let rolled_back_image = service.rolled_back_image().map(Into::into);
        Some(Self { policy, image, query, rolled_back_image })
    }

    /// Returns the service `id` unless it has changed since the check started.
    fn unchanged_service(&self, view: &View, id: &Id<Service>) -> Option<Service> {
        view.get::<Service>(id).filter(|service| Self::new(service).as_ref() == Some(self)).cloned()
    }
}

/// A pinned image reference and its platforms.
type NewImage = (String, Vec<Platform>);

/// Reason why a check could not determine the newest image.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    Policy(#[from] AutoUpdateError),
    #[error("{}", sanitize::error_message(.0))]
    Registry(#[from] ImageRegistryError),
    #[error("{repository} has no tag in the range {range} that can replace {tag}")]
    NoTagInRange { repository: String, range: String, tag: String },
    #[error("timed out waiting for the registry")]
    TimedOut,
}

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
        view.all::<Service>()
            .filter_map(|service| Some((service.id.clone(), Check::new(service)?)))
            .collect()
    }

    async fn run(&self, key: &str, check: Check) -> Result<Next, JobError> {
        let id = Id::new(key);
        let period = check.policy.period();

        let mut found = self.find_image_in_time(&check).await;
        if found.is_err() && !self.has_failed(id) {
            // A brief outage of the registry is not reported: the first failure gets a second
            // attempt.
            tokio::time::sleep(RETRY_DELAY.min(period / 10)).await;
            found = self.find_image_in_time(&check).await;
        }

        match self.commit(id, &check, found).await {
            Ok(()) => Ok(Next::after(period)),
            Err(ApiError::Verifying) => Ok(Next::after(RETRY_DELAY.min(period))),
            Err(error) => Err(error.into()),
        }
    }
}

impl ImageUpdater {
    fn has_failed(&self, id: &Id<Service>) -> bool {
        self.context.store.view().get::<Service>(id).and_then(Service::auto_update_error).is_some()
    }

    async fn find_image_in_time(&self, check: &Check) -> Result<Option<NewImage>, CheckError> {
        let found = tokio::time::timeout(CHECK_TIMEOUT, self.find_image(check)).await;
        found.map_err(|_| CheckError::TimedOut)?
    }

    /// Returns the image to deploy, or `None` if the service is up to date.
    async fn find_image(&self, check: &Check) -> Result<Option<NewImage>, CheckError> {
        let mut query = check.query.clone();
        let tag = query.reference.tag.get_or_insert_with(|| "latest".into()).clone();
        query.reference.digest = None;

        // With a version range, the tag itself can change. Otherwise, only its digest can.
        if let Some(range) = check.policy.range()?
            && let Some(current) = TagVersion::parse(&tag)
        {
            let tags = self.registry.list_tags(&query).await?;
            let Some(newest) = range.select(&current, &tags) else {
                return Err(CheckError::NoTagInRange {
                    repository: query.reference.familiar_name(),
                    range: check.policy.semver.clone(),
                    tag: tag.clone(),
                });
            };
            query.reference.tag = Some(newest.to_owned());
        }

        let digest = self.registry.digest(&query).await?;
        query.reference = query.reference.pinned(&digest);

        let image = query.reference.familiar();
        let is_deployed = query.reference == check.query.reference;
        let was_rolled_back = check.rolled_back_image.as_ref() == Some(&image);
        if is_deployed || was_rolled_back {
            return Ok(None);
        }

        let platforms = self.registry.platforms(&query).await?;
        Ok(Some((image, platforms)))
    }

    /// Stores the result of a check, unless the service changed in the meantime.
    async fn commit(
        &self,
        id: &Id<Service>,
        check: &Check,
        found: Result<Option<NewImage>, CheckError>,
    ) -> Result<(), ApiError> {
        let (image, platforms) = match found {
            Ok(Some(new_image)) => new_image,
            Ok(None) => return self.store_error(id, check, String::new(), "").await,
            Err(error) => return self.store_error(id, check, error.to_string(), "").await,
        };

        let write = self.context.write(|tx| {
            let Some(service) = check.unchanged_service(tx.view(), id) else { return Ok(None) };
            let name = service.name().to_owned();
            let now = self.context.clock.now();
            let updated =
                update_image(&self.context, tx.view(), service, &image, platforms.clone(), now)?;
            tx.update(updated)?;
            Ok(Some(name))
        });
        match write.await {
            Ok(Some(name)) => {
                self.audit(&name, &image);
                Ok(())
            }
            Ok(None) => Ok(()),
            Err(ApiError::Untrusted(_, violation)) => {
                self.store_error(id, check, violation.to_string(), &image).await
            }
            Err(error) => Err(error),
        }
    }

    fn audit(&self, service_name: &str, image: &str) {
        let view = self.context.store.view();
        let node =
            view.get::<Node>(Id::new(&self.node_id)).map_or(&*self.node_id, Node::trusted_name);
        self.recorder.record(AuditEvent {
            timestamp: Some(self.context.clock.now().into()),
            user: "system:auto-update".into(),
            action: "update_service".into(),
            object: format!("service {service_name} to {image}"),
            outcome: OUTCOME_DONE.into(),
            node: node.into(),
            ..AuditEvent::default()
        });
    }

    /// Stores the error of a check, which is empty after a success, and the image that the trust
    /// policy rejected.
    async fn store_error(
        &self,
        id: &Id<Service>,
        check: &Check,
        mut error: String,
        rejected_image: &str,
    ) -> Result<(), ApiError> {
        sanitize::truncate_middle(&mut error, MAX_ERROR_LEN);

        let write = self.context.store.transact(self.context.clock.now(), |tx| {
            let Some(mut service) = check.unchanged_service(tx.view(), id) else { return Ok(()) };
            let status = service.auto_update_status.get_or_insert_default();
            if status.error != error || status.rejected_image != rejected_image {
                status.error.clone_from(&error);
                rejected_image.clone_into(&mut status.rejected_image);
                tx.update(service)?;
            }
            Ok(())
        });
        write.await
    }
}
