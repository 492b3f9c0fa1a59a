//! Garbage collection of the cluster registry, on request and on a schedule.

use std::sync::Arc;
use std::time::Duration;

use swarm_access::audit::Recorder;
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::text::sanitize;
use swarm_api::time::UnixTime;
use swarm_api::{
    AuditEvent, Cluster, Node, RegistryCollection, RegistryGarbage, RegistryRetention,
};
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, View};
use swarm_rpc::audit::OUTCOME_DONE;
use swarm_rpc::{CollectRegistryGarbageRequest, ExpireImagesRequest};

use super::storage::{Storage, StorageClient};

/// Time for deployments that resolved an image before its removal to commit, so that the sweep
/// restores the image.
const DEPLOYMENT_DELAY: Duration = Duration::from_secs(2);
/// Maximum delay before a failed scheduled collection is retried.
const RETRY_DELAY: Duration = Duration::from_secs(600);
/// Maximum length of a stored error in bytes.
const MAX_ERROR_LEN: usize = 500;

/// Applies the retention rules and deletes unreferenced data. A successful collection is recorded
/// in the cluster object.
pub(super) async fn run(
    context: &ControlContext,
    client: &dyn StorageClient,
    request: CollectRegistryGarbageRequest,
) -> Result<RegistryGarbage, ApiError> {
    let CollectRegistryGarbageRequest { dry_run, untagged } = request;
    let view = context.view().await?;
    let storage = Storage::find(context, &view)?;

    let retention = stored_cluster(&view)?.registry_retention.as_ref();
    let rules = retention.map(|retention| retention.rules.clone()).unwrap_or_default();
    let request =
        ExpireImagesRequest { storage: Some(storage.request(&view)), rules, dry_run, untagged };
    let expired = client.expire_images(storage.node, request).await?;
    if dry_run {
        return Ok(expired);
    }

    tokio::time::sleep(DEPLOYMENT_DELAY).await;
    let request = storage.request(&context.view().await?);
    let swept = client.sweep(storage.node, request).await?;

    let mut removed = expired.removed;
    removed.retain(|image| !swept.restored.contains(image));
    let garbage = RegistryGarbage { removed, ..swept.garbage.unwrap_or_default() };
    record(context, Ok(&garbage)).await?;
    Ok(garbage)
}

/// Stores the time and the outcome of a collection. A failure keeps the sizes of the last success.
async fn record(
    context: &ControlContext,
    result: Result<&RegistryGarbage, &ApiError>,
) -> Result<(), ApiError> {
    let now = context.clock.now();
    let write = context.store.transact(now, |tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        let retention = cluster.registry_retention.get_or_insert_default();
        let last = retention.last_collection.get_or_insert_default();

        last.finished_at = Some(now.into());
        match result {
            Ok(garbage) => {
                last.error.clear();
                last.freed_bytes = garbage.freed_bytes;
                last.stored_bytes = garbage.stored_bytes;
            }
            Err(error) => {
                last.error = error.to_string();
                sanitize::truncate_middle(&mut last.error, MAX_ERROR_LEN);
            }
        }

        tx.update(cluster)?;
        Ok(())
    });
    write.await
}

/// Returns when the next scheduled collection is due.
pub(crate) fn next_due(retention: &RegistryRetention) -> Option<UnixTime> {
    let period = retention.period()?;
    let since = retention.scheduled_since.as_ref().map_or(UnixTime::EPOCH, UnixTime::from);
    let last = retention.last_collection.as_ref();
    let finished_at =
        last.and_then(|last| last.finished_at.as_ref()).map_or(UnixTime::EPOCH, UnixTime::from);

    let has_failed = finished_at > since && last.is_some_and(|last| !last.error.is_empty());
    let delay = if has_failed { period.min(RETRY_DELAY) } else { period };
    Some(since.max(finished_at) + delay)
}

/// Returns the retention settings if the registry exists.
pub(crate) fn active_retention(view: &View) -> Option<&RegistryRetention> {
    view.cluster().filter(|cluster| cluster.registry.is_some())?.registry_retention.as_ref()
}

/// Returns the last garbage collection of the registry.
pub(crate) fn last(view: &View) -> Option<&RegistryCollection> {
    active_retention(view)?.last_collection.as_ref()
}

/// The job that runs scheduled collections.
pub(crate) struct GarbageCollector {
    pub context: ControlContext,
    pub storage: Arc<dyn StorageClient>,
    pub recorder: Recorder,
    pub node_id: String,
}

impl GarbageCollector {
    fn audit(&self, garbage: &RegistryGarbage) {
        let view = self.context.store.view();
        let node =
            view.get::<Node>(Id::new(&self.node_id)).map_or(&*self.node_id, Node::trusted_name);
        self.recorder.record(AuditEvent {
            timestamp: Some(self.context.clock.now().into()),
            user: "system:registry-gc".into(),
            action: "collect_registry_garbage".into(),
            object: format!("registry (images removed: {})", garbage.removed.len()),
            outcome: OUTCOME_DONE.into(),
            node: node.into(),
            ..AuditEvent::default()
        });
    }
}

impl Controller for GarbageCollector {
    /// See [`next_due`].
    type Input = UnixTime;
    const NAME: &'static str = "registry-gc";
    const TIMEOUT: Duration = Duration::from_secs(6 * 3600);
    const MIN_RETRY_DELAY: Duration = Duration::from_secs(60);
    const MAX_RETRY_DELAY: Duration = RETRY_DELAY;

    fn is_relevant(change: &Change) -> bool {
        change.object::<Cluster>().is_some()
    }

    fn inputs(&self, view: &View) -> Jobs<UnixTime> {
        Jobs::with_input(active_retention(view).and_then(next_due))
    }

    async fn run(&self, _: &str, due: UnixTime) -> Result<Next, JobError> {
        let remaining = due.saturating_duration_since(self.context.clock.now());
        if !remaining.is_zero() {
            return Ok(Next::after(remaining));
        }

        match run(&self.context, &*self.storage, CollectRegistryGarbageRequest::default()).await {
            Ok(garbage) if garbage.removed.is_empty() && garbage.deleted_blobs == 0 => {}
            Ok(garbage) => self.audit(&garbage),
            Err(failure) => record(&self.context, Err(&failure)).await?,
        }

        // Recording the result has changed the input, unless the clock was set back.
        Ok(Next::after(RETRY_DELAY))
    }
}
