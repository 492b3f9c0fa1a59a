//! Automatic image updates. The leader polls the registry of each service that has a policy, and updates the service as
//! `service update --image` would, so its update and rollback settings apply. A check that finds nothing writes nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::audit::OUTCOME_DONE;
use swarm_api::auto_update::{self, TagVersion};
use swarm_api::object::Stored;
use swarm_api::time::from_nanos;
use swarm_api::{
    AuditEvent, AutoUpdate, Finding, ImageAccess, Node, Platform, RegistryAuth, Service,
};
use swarm_api::{sanitize, stack};
use swarm_raft_store::{Change, Store, Transaction, View};
use swarm_reference::ImageRef;

use crate::audit::Recorder;
use crate::clock::Clock;
use crate::control::service::auto_update::update_image;
use crate::error::ApiError;
use crate::job_runner::Job;

/// Maximum duration of one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum delay before the first retry of a failed check.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Maximum length of a stored error in bytes.
const MAX_ERROR_LEN: usize = 500;
/// Maximum number of services that `doctor` reports.
const MAX_FINDINGS: usize = 50;

/// An image reference, with the access that its service has to the registry.
#[derive(Debug, Clone, PartialEq)]
pub struct ImageQuery {
    pub reference: ImageRef,
    pub auth: Option<RegistryAuth>,
    pub access: ImageAccess,
    /// Stack of the service, or empty.
    pub stack: String,
}

/// Read access to image registries. Errors are messages for the user.
#[tonic::async_trait]
pub trait ImageRegistry: Send + Sync {
    /// Lists the tags of the image's repository.
    async fn list_tags(&self, image: &ImageQuery) -> Result<Vec<String>, String>;
    /// Returns the digest to which the image's tag points, without pulling the manifest if possible.
    async fn digest(&self, image: &ImageQuery) -> Result<String, String>;
    /// Returns the platforms of an image.
    async fn platforms(&self, image: &ImageQuery) -> Result<Vec<Platform>, String>;
}

/// The job that checks one service.
pub(crate) struct ImageUpdater {
    pub store: Store,
    pub clock: Clock,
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
        let access =
            service.image_access.get(&image).map_or(Ok(ImageAccess::Any), |a| (*a).try_into());
        let query = ImageQuery {
            reference: ImageRef::parse(&image).ok()?,
            auth: service.registry_auth.clone(),
            access: access.unwrap_or(ImageAccess::Registry),
            stack: stack::namespace(spec.annotations.as_ref()).to_owned(),
        };
        let rolled_back_image = service.rolled_back_image().map(Into::into);
        Some(Self { policy, image, query, rolled_back_image })
    }
}

/// A pinned image reference and its platforms.
type NewImage = (String, Vec<Platform>);

impl Job for ImageUpdater {
    type Input = Check;
    const CONCURRENCY: usize = 8;

    fn is_relevant(change: &Change) -> bool {
        let mut versions = change.object::<Service>().into_iter().chain(change.old());
        versions.any(|service| service.auto_update().is_some())
    }

    fn inputs(view: &View) -> HashMap<String, Check> {
        view.all::<Service>().filter_map(|s| Some((s.id.clone(), Check::new(s)?))).collect()
    }

    async fn run(&self, id: &str, check: Check, _: u32) -> Duration {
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
            Ok(()) => period,
            Err(error) => {
                tracing::warn!(service = id, %error, "failed to store an automatic image update");
                RETRY_DELAY.min(period)
            }
        }
    }
}

impl ImageUpdater {
    fn has_failed(&self, id: &str) -> bool {
        self.store.view().get::<Service>(id).and_then(Service::auto_update_error).is_some()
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
        let mut error = found.clone().err().unwrap_or_default();
        sanitize::truncate_middle(&mut error, MAX_ERROR_LEN);
        let (new_image, now) = (found.ok().flatten(), self.clock.now_nanos());
        let write = |tx: &mut Transaction| -> Result<Option<String>, ApiError> {
            let stored = tx.view().get::<Service>(id);
            let stored = stored.filter(|service| Check::new(service).as_ref() == Some(check));
            let Some(mut service) = stored.cloned() else { return Ok(None) };
            let name = service.name().to_owned();
            if let Some((image, platforms)) = &new_image {
                tx.update(update_image(service, image, platforms.clone(), now)?)?;
                return Ok(Some(format!("service {name} to {image}")));
            }
            // The text of an error can differ between attempts, so only the first is stored.
            if service.auto_update_error().is_none() != error.is_empty() {
                service.auto_update_status.get_or_insert_default().error.clone_from(&error);
                tx.update(service)?;
            }
            Ok(None)
        };
        if let Some(object) = self.store.transact(now, write).await? {
            let view = self.store.view();
            let node = view.get::<Node>(&self.node_id).map_or(&*self.node_id, Node::trusted_name);
            self.recorder.record(AuditEvent {
                timestamp: Some(from_nanos(now)),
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
}

/// Returns a `doctor` finding for each service whose last check failed.
pub(crate) fn findings(view: &View) -> Vec<Finding> {
    let finding = |service: &Service| {
        Some(Finding {
            subject: format!("service {}", service.name()),
            problem: format!("cannot check for a new image: {}", service.auto_update_error()?),
            remedy: "check the range and that the managers can reach the registry; deploy with \
                     --with-registry-auth if it requires credentials"
                .into(),
        })
    };
    view.all::<Service>().filter_map(finding).take(MAX_FINDINGS).collect()
}
