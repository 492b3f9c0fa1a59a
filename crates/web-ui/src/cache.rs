//! Cache of the cluster state, synchronized with the managers while it has subscribers.
//!
//! All pages share one subscription. Usage, quotas, problems, the log export and volume statuses
//! are not watched, so they are polled.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{RwLock, RwLockReadGuard};
use swarm_api::object::Stored;
use swarm_api::{Node, Volume};
use swarm_client::cache::{
    Coverage, Focus, FocusGuard, Selection, Subscription, SyncStatus, TaskSource, Update,
};
use swarm_client::{Client, Connection, call};
use swarm_rpc::{
    GetCanaryRequest, GetClusterRequest, GetUsageRequest, ListStackPoliciesRequest,
    ListVolumesRequest, WatchEvent,
};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::cluster::ClusterState;

/// Interval for polling usage. Nodes do not report more frequently.
const USAGE_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum interval between requests for the volume statuses.
const MIN_VOLUME_INTERVAL: Duration = Duration::from_millis(500);
/// Interval for polling the comparisons of canary releases.
const CANARY_INTERVAL: Duration = Duration::from_secs(1);
/// Time to keep syncing after the last subscriber leaves, so that the cache remains warm during
/// page navigation.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time that a page load waits for the initial sync.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(3);

/// Cached cluster state. Clones share the same cache.
#[derive(Debug, Clone)]
pub struct ClusterCache(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    cluster: RwLock<ClusterState>,
    /// Incremented on every change.
    version: watch::Sender<u64>,
    sync_status: watch::Sender<SyncStatus>,
    subscriber_count: watch::Sender<usize>,
    /// Notified when a change may affect the volume statuses.
    volumes_changed: Notify,
    /// The tasks that open pages display.
    focus: Focus,
}

/// Guard that keeps the cache synchronized until it is dropped.
#[derive(Debug)]
pub struct Subscriber(Arc<Shared>);

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.0.subscriber_count.send_modify(|count| *count -= 1);
    }
}

impl ClusterCache {
    /// Starts a task that syncs over `connection` while there are subscribers, until the last clone
    /// is dropped.
    pub fn start(connection: Connection) -> Self {
        let shared = Arc::new(Shared {
            cluster: RwLock::default(),
            version: watch::Sender::default(),
            sync_status: watch::Sender::default(),
            subscriber_count: watch::Sender::default(),
            volumes_changed: Notify::new(),
            focus: Focus::default(),
        });
        tokio::spawn(run_sync_loop(Arc::downgrade(&shared), connection));
        Self(shared)
    }

    /// Registers a subscriber.
    pub fn subscribe(&self) -> Subscriber {
        self.0.subscriber_count.send_modify(|count| *count += 1);
        Subscriber(self.0.clone())
    }

    /// Registers a subscriber and waits for the initial load.
    pub async fn subscribe_when_ready(&self) -> Subscriber {
        let subscriber = self.subscribe();
        self.wait_ready(INITIAL_SYNC_TIMEOUT).await;
        subscriber
    }

    /// Keeps the tasks of `source` cached even if the cluster is large.
    pub fn focus(&self, source: TaskSource) -> FocusGuard {
        self.0.focus.add(source)
    }

    /// Waits briefly until the tasks of `source`, which must be in focus, are loaded.
    pub async fn wait_for_tasks(&self, source: &TaskSource) {
        let mut versions = self.watch_version();
        let loaded = async {
            while self.read().coverage(source) == Coverage::Loading {
                if versions.changed().await.is_err() {
                    break;
                }
            }
        };

        // On timeout, the page reports that the tasks are loading.
        let _ = timeout(INITIAL_SYNC_TIMEOUT, loaded).await;
    }

    /// Locks the state for reading. The guard blocks updates, so do not hold it across an await.
    pub fn read(&self) -> RwLockReadGuard<'_, ClusterState> {
        self.0.cluster.read()
    }

    /// Returns a receiver that is notified on every change.
    pub fn watch_version(&self) -> watch::Receiver<u64> {
        self.0.version.subscribe()
    }

    /// Returns a receiver that is notified after each successful or failed confirmation.
    pub fn sync_status(&self) -> watch::Receiver<SyncStatus> {
        self.0.sync_status.subscribe()
    }

    /// Waits up to `max_wait` for the initial load.
    pub async fn wait_ready(&self, max_wait: Duration) {
        let mut sync_status = self.sync_status();
        let confirmed = sync_status.wait_for(|status| status.confirmed_at.is_some());
        // On timeout, the page reports that no data is available.
        let _ = timeout(max_wait, confirmed).await;
    }
}

async fn run_sync_loop(shared: Weak<Shared>, connection: Connection) {
    loop {
        // Hold no strong reference while waiting, so that the cache can be dropped.
        let Some(cache) = shared.upgrade() else { return };
        let mut subscribers = cache.subscriber_count.subscribe();
        drop(cache);
        // Fails when the last clone is dropped.
        if subscribers.wait_for(|count| *count > 0).await.is_err() {
            return;
        }

        let Some(cache) = shared.upgrade() else { return };
        tokio::select! {
            never = cache.sync(connection.clone()) => match never {},
            never = cache.poll(&connection) => match never {},
            never = cache.poll_volumes(&connection) => match never {},
            never = cache.poll_problems(&connection) => match never {},
            never = cache.poll_canaries(&connection) => match never {},
            () = wait_until_idle(&mut subscribers) => {}
        }

        // The cached state will be stale when the next subscriber arrives.
        cache.cluster.write().objects.sync = SyncStatus::default();
        cache.sync_status.send_replace(SyncStatus::default());
    }
}

/// Waits until there have been no subscribers for [`IDLE_TIMEOUT`].
async fn wait_until_idle(subscribers: &mut watch::Receiver<usize>) {
    loop {
        let _ = subscribers.wait_for(|count| *count == 0).await;
        if timeout(IDLE_TIMEOUT, subscribers.wait_for(|count| *count > 0)).await.is_err() {
            return;
        }
    }
}

impl Shared {
    fn update(&self, change: impl FnOnce(&mut ClusterState)) {
        change(&mut self.cluster.write());
        self.version.send_modify(|version| *version += 1);
    }

    /// Applies the updates from the managers, and publishes the resulting sync status.
    async fn sync(&self, connection: Connection) -> Infallible {
        let mut updates =
            Subscription::with_focus(connection, Selection::Cluster, self.focus.clone());
        loop {
            let update = updates.next().await;
            let affects_sync_status = !matches!(update, Update::Changed(_) | Update::Polled(_));
            if let Update::Changed(message) = &update
                && message.events.iter().any(affects_volumes)
            {
                self.volumes_changed.notify_one();
            }

            if self.cluster.write().objects.apply(update, Instant::now()) {
                self.version.send_modify(|version| *version += 1);
            }
            if affects_sync_status {
                let sync_status = self.cluster.read().sync.clone();
                self.sync_status.send_replace(sync_status);
            }
        }
    }

    /// Fetches the volume statuses after changes, and periodically because backups become overdue
    /// without a change.
    async fn poll_volumes(&self, connection: &Connection) -> Infallible {
        loop {
            let client = connection.client();
            let list = async { call!(client, list_volumes, ListVolumesRequest::default()) };
            if let Ok(Ok(mut response)) = timeout(USAGE_INTERVAL, list).await {
                // Every role sees these. The page of a volume requests the errors as its user.
                response.volumes.iter_mut().for_each(swarm_rpc::backup_errors::redact_summary);
                let has_changed = self.cluster.read().volume_summaries != response.volumes;
                if has_changed {
                    self.update(|cluster| cluster.volume_summaries = response.volumes);
                }
            }

            sleep(MIN_VOLUME_INTERVAL).await;
            let _ = timeout(USAGE_INTERVAL, self.volumes_changed.notified()).await;
        }
    }

    /// Polls the problems of services. Keeps the last ones after an error.
    async fn poll_problems(&self, connection: &Connection) -> Infallible {
        loop {
            let client = connection.client();
            if let Ok(Ok(problems)) = timeout(USAGE_INTERVAL, client.service_problems()).await {
                let has_changed = self.cluster.read().service_problems != problems;
                if has_changed {
                    self.update(|cluster| cluster.service_problems = problems);
                }
            }
            sleep(USAGE_INTERVAL).await;
        }
    }

    /// Polls the comparisons of the canary releases in progress.
    async fn poll_canaries(&self, connection: &Connection) -> Infallible {
        loop {
            let ids: Vec<String> = {
                let cluster = self.cluster.read();
                let releases = cluster.services.values().filter(|service| service.canary.is_some());
                releases.map(|service| service.id.clone()).collect()
            };

            let mut canaries = BTreeMap::new();
            for id in ids {
                let client = connection.client();
                let request = GetCanaryRequest { service: id.clone() };
                let response = async { call!(client, get_canary, request) };
                if let Ok(Ok(response)) = timeout(USAGE_INTERVAL, response).await
                    && let Some(status) = response.status
                {
                    canaries.insert(id, status);
                }
            }

            if self.cluster.read().canaries != canaries {
                self.update(|cluster| cluster.canaries = canaries);
            }
            sleep(CANARY_INTERVAL).await;
        }
    }

    /// Polls the quotas, log export and usage. Keeps the last values after an error, because `sync`
    /// reports outages.
    async fn poll(&self, connection: &Connection) -> Infallible {
        loop {
            let client = connection.client();
            self.refresh_quotas(&client).await;
            self.refresh_settings(&client).await;
            self.refresh_usage(&client).await;
            sleep(USAGE_INTERVAL).await;
        }
    }

    async fn refresh_quotas(&self, client: &Client) {
        let response = async { call!(client, list_stack_policies, ListStackPoliciesRequest {}) };
        let Ok(Ok(response)) = timeout(USAGE_INTERVAL, response).await else { return };

        let quotas = response.policies.into_iter().filter_map(|status| status.quota);
        let quotas: BTreeMap<_, _> = quotas.map(|quota| (quota.stack.clone(), quota)).collect();
        if self.cluster.read().quotas != quotas {
            self.update(|cluster| cluster.quotas = quotas);
        }
    }

    async fn refresh_settings(&self, client: &Client) {
        let response = async { call!(client, get_cluster, GetClusterRequest {}) };
        let Ok(Ok(response)) = timeout(USAGE_INTERVAL, response).await else { return };

        let spec = response.cluster.and_then(|cluster| cluster.spec).unwrap_or_default();
        let (log_export, http_settings) = (spec.log_export, spec.http.unwrap_or_default());
        if self.cluster.read().log_export != log_export {
            self.update(|cluster| cluster.log_export = log_export);
        }
        if self.cluster.read().http_settings != http_settings {
            self.update(|cluster| cluster.http_settings = http_settings);
        }
    }

    async fn refresh_usage(&self, client: &Client) {
        let mut usage = client.usage();
        let response = usage.get_usage(GetUsageRequest::default());
        let Ok(Ok(response)) = timeout(USAGE_INTERVAL, response).await else { return };

        let mut newest = BTreeMap::new();
        for mut node in response.into_inner().nodes {
            if let Some(sample) = node.samples.pop() {
                newest.insert(node.id, sample);
            }
        }
        self.update(|cluster| cluster.usage = newest);
    }
}

fn affects_volumes(event: &WatchEvent) -> bool {
    let Some(object) = &event.object else { return false };
    Volume::from_object(object).is_some() || Node::from_object(object).is_some()
}
