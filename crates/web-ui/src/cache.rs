//! Cache of the cluster state, synchronized with the managers while it has subscribers.
//!
//! All pages share one watch stream. Every second, a manager confirms that the cluster has a leader. If the check fails,
//! the stream is considered stale, and the full state is reloaded over a new connection.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{RwLock, RwLockReadGuard};
use swarm_api::object::Stored;
use swarm_api::{
    GetClusterRequest, GetUsageRequest, Kind, ListNetworksRequest, ListNodesRequest,
    ListServicesRequest, ListStackQuotasRequest, ListTasksRequest, NodeRole, UsageSeries,
    WatchMessage, WatchRequest, WatchSelector,
};
use swarm_client::{CallError, Client, call};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tonic::{Code, Streaming};

use crate::cluster::ClusterState;
use crate::connection::Connection;

/// Interval between leader checks. Pages mark the cache as stale after two seconds without a confirmation.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a leader check, after which another manager is tried.
const LEADER_CHECK_TIMEOUT: Duration = Duration::from_millis(1500);
/// Timeout for loading the full state, sufficient for tens of thousands of tasks.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Time window in which changes are batched into one update.
const BATCH_WINDOW: Duration = Duration::from_millis(120);
/// Delay before reconnecting to the managers.
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// Interval for polling usage. Nodes do not report more frequently.
const USAGE_INTERVAL: Duration = Duration::from_secs(5);
/// Time to keep syncing after the last subscriber leaves, so that the cache remains warm during page navigation.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Object kinds to watch.
const WATCHED_KINDS: [Kind; 4] = [Kind::Node, Kind::Service, Kind::Task, Kind::Network];

/// Freshness of the cache.
#[derive(Debug, Clone, Default)]
pub struct SyncStatus {
    /// Time at which the cache was last confirmed as current. `None` before the initial load.
    pub confirmed_at: Option<Instant>,
    /// The reason why the cache is not confirmed, or empty.
    pub error: String,
}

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
    /// Starts a task that syncs over `connection` while there are subscribers, until the last clone is dropped.
    pub fn start(connection: Connection) -> Self {
        let shared = Arc::new(Shared {
            cluster: RwLock::default(),
            version: watch::Sender::default(),
            sync_status: watch::Sender::default(),
            subscriber_count: watch::Sender::default(),
        });
        tokio::spawn(run_sync_loop(Arc::downgrade(&shared), connection));
        Self(shared)
    }

    /// Registers a subscriber.
    pub fn subscribe(&self) -> Subscriber {
        self.0.subscriber_count.send_modify(|count| *count += 1);
        Subscriber(self.0.clone())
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
        // On timeout, the page reports that no data is available.
        let _ = timeout(
            max_wait,
            sync_status.wait_for(|sync_status| sync_status.confirmed_at.is_some()),
        )
        .await;
    }
}

async fn run_sync_loop(shared: Weak<Shared>, connection: Connection) {
    loop {
        let Some(cache) = shared.upgrade() else { return };
        let mut subscribers = cache.subscriber_count.subscribe();
        drop(cache);
        // Fails when the last clone is dropped.
        if subscribers.wait_for(|count| *count > 0).await.is_err() {
            return;
        }
        let Some(cache) = shared.upgrade() else { return };
        let outcome = {
            let sync = pin!(cache.sync(connection.client()));
            tokio::select! {
                error = sync => Some(error),
                () = wait_until_idle(&mut subscribers) => None,
            }
        };
        match outcome {
            // The cached state will be stale when the next subscriber arrives.
            None => cache.sync_status.send_modify(|sync_status| sync_status.confirmed_at = None),
            Some(error) => {
                tracing::debug!(error, "lost sync with managers");
                cache.sync_status.send_modify(|sync_status| sync_status.error = error);
                connection.reconnect();
                sleep(RETRY_DELAY).await;
            }
        }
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

    /// Keeps the cache in sync until an error occurs, and returns the error message.
    async fn sync(&self, client: Client) -> String {
        let started_at = Instant::now();
        let result = timeout(LOAD_TIMEOUT, self.load(&client)).await;
        let mut changes = match result {
            Ok(Ok(changes)) => changes,
            Ok(Err(error)) => return error.to_string(),
            Err(_) => return "no response from any manager".to_owned(),
        };
        self.sync_status
            .send_replace(SyncStatus { confirmed_at: Some(started_at), error: String::new() });
        tokio::select! {
            error = self.apply_changes(&mut changes) => error,
            error = self.monitor_leader(&client) => error,
            never = self.poll_usage(&client) => match never {},
            never = self.poll_quotas(&client) => match never {},
        }
    }

    /// Opens a watch stream, replaces the cache with the full state, and returns the stream.
    async fn load(&self, client: &Client) -> Result<Streaming<WatchMessage>, CallError> {
        let selector = |kind: Kind| WatchSelector { kind: kind.into(), ..Default::default() };
        let selectors = WATCHED_KINDS.map(selector).into();
        let request = WatchRequest { selectors, ..WatchRequest::default() };
        let result = client.watch().watch(request).await;
        let mut changes = match result {
            Ok(changes) => changes.into_inner(),
            Err(status) => return Err(client.classify_error(status).await),
        };
        // The first message confirms that the watch is established.
        if let Err(status) = changes.message().await {
            return Err(client.classify_error(status).await);
        }
        let services = ListServicesRequest { omit_history: true, ..Default::default() };
        let services = call!(client, list_services, services)?.services;
        let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
        let tasks = call!(client, list_tasks, ListTasksRequest::default())?.tasks;
        let networks = call!(client, list_networks, ListNetworksRequest::default())?.networks;
        let cluster = call!(client, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default();
        let loaded = ClusterState {
            name: cluster.name().to_owned(),
            nodes: nodes.into_iter().map(|node| (node.id.clone(), node)).collect(),
            services: services.into_iter().map(|service| (service.id.clone(), service)).collect(),
            tasks: tasks.into_iter().map(|task| (task.id.clone(), task)).collect(),
            networks: networks.into_iter().map(|network| (network.id.clone(), network)).collect(),
            ..ClusterState::default()
        };
        self.update(|current| {
            let usage = std::mem::take(&mut current.usage);
            let quotas = std::mem::take(&mut current.quotas);
            *current = ClusterState { usage, quotas, ..loaded };
        });
        Ok(changes)
    }

    async fn apply_changes(&self, changes: &mut Streaming<WatchMessage>) -> String {
        loop {
            let first = match changes.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return "leader changed".to_owned(),
                Err(status) => return status.message().to_owned(),
            };
            let mut messages = vec![first];
            let mut window = pin!(sleep(BATCH_WINDOW));
            loop {
                tokio::select! {
                    () = &mut window => break,
                    next = changes.message() => match next {
                        Ok(Some(message)) => messages.push(message),
                        // The next read reports the error.
                        Ok(None) | Err(_) => break,
                    },
                }
            }
            if messages.iter().any(|message| message.resync) {
                return "too many changes; reloading cluster state".to_owned();
            }
            let events = messages.into_iter().flat_map(|message| message.events);
            self.update(|cluster| events.for_each(|event| cluster.apply_event(event)));
        }
    }

    /// Confirms every second that the leader responds. Returns the error of the first failed check.
    async fn monitor_leader(&self, client: &Client) -> String {
        let mut ticks = interval(LEADER_CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let started_at = Instant::now();
            let request = ListNodesRequest { roles: vec![NodeRole::Manager.into()], filters: None };
            let call = async { call!(client, list_nodes, request) };
            match timeout(LEADER_CHECK_TIMEOUT, call).await {
                Ok(Ok(response)) => {
                    if self.cluster.write().update_managers(response.nodes) {
                        self.version.send_modify(|version| *version += 1);
                    }
                    self.sync_status.send_replace(SyncStatus {
                        confirmed_at: Some(started_at),
                        error: String::new(),
                    });
                }
                Ok(Err(error)) => return error.to_string(),
                Err(_) => return "no response from any manager".to_owned(),
            }
        }
    }

    /// Polls the stack quotas. Keeps the last values after an error, because `monitor_leader` reports outages.
    async fn poll_quotas(&self, client: &Client) -> Infallible {
        loop {
            let request = async { call!(client, list_stack_quotas, ListStackQuotasRequest {}) };
            if let Ok(response) = request.await {
                let quotas = response.quotas.into_iter().filter(|quota| !quota.stack.is_empty());
                let quotas: BTreeMap<_, _> =
                    quotas.map(|quota| (quota.stack.clone(), quota)).collect();
                if self.cluster.read().quotas != quotas {
                    self.update(|cluster| cluster.quotas = quotas);
                }
            }
            sleep(USAGE_INTERVAL).await;
        }
    }

    /// Polls node usage, if the managers provide it.
    async fn poll_usage(&self, client: &Client) -> Infallible {
        let mut ticks = interval(USAGE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let result = client.usage().get_usage(GetUsageRequest::default()).await;
            let nodes = match result {
                Ok(response) => response.into_inner().nodes,
                Err(status) if is_unsupported_or_denied(status.code()) => {
                    std::future::pending().await
                }
                Err(_) => continue,
            };
            let newest = |mut node: UsageSeries| Some((node.id, node.samples.pop()?));
            let newest = nodes.into_iter().filter_map(newest);
            self.update(|cluster| cluster.usage = newest.collect());
        }
    }
}

/// Returns whether `code` indicates that the managers do not support the call or deny it to this user.
pub fn is_unsupported_or_denied(code: Code) -> bool {
    matches!(code, Code::Unimplemented | Code::PermissionDenied)
}
