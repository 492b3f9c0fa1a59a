//! A copy of the cluster that follows the managers while somebody looks, and knows how old it is.
//!
//! One stream of changes is shared by all pages. Each second a manager confirms that there is a leader; when that fails, the
//! stream is worth nothing either, and everything is read anew by another connection.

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

use crate::cluster::Cluster;
use crate::connection::Connection;

/// Between two confirmations: pages call a copy old that none has confirmed for two seconds.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A manager confirms within this time, or another one is asked.
const LEADER_CHECK_TIMEOUT: Duration = Duration::from_millis(1500);
/// Everything is read within this time: tens of thousands of tasks are.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Changes within this time are shown together: nobody sees them one by one.
const BATCH_WINDOW: Duration = Duration::from_millis(120);
/// Between two attempts to follow the managers.
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// Between two looks at what nodes use. Nodes tell it no more often.
const USAGE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the managers are followed after the last one has looked: whoever goes from page to page finds them ready.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// What is followed.
const WATCHED_KINDS: [Kind; 4] = [Kind::Node, Kind::Service, Kind::Task, Kind::Network];

/// How old the copy is.
#[derive(Debug, Clone, Default)]
pub struct SyncStatus {
    /// When it was certainly true; `None` before it was read for the first time.
    pub confirmed_at: Option<Instant>,
    /// Why it is not confirmed, in words.
    pub error: String,
}

/// The copy. Clones share it.
#[derive(Debug, Clone)]
pub struct ClusterCache(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    cluster: RwLock<Cluster>,
    /// Grows with each change of the copy.
    version: watch::Sender<u64>,
    sync_status: watch::Sender<SyncStatus>,
    subscribers: watch::Sender<usize>,
}

/// Somebody looks, as long as this exists.
#[derive(Debug)]
pub struct Subscriber(Arc<Shared>);

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.0.subscribers.send_modify(|count| *count -= 1);
    }
}

impl ClusterCache {
    /// Follows the managers by `line` whenever somebody looks, until the last clone is gone.
    pub fn start(connection: Connection) -> Self {
        let shared = Arc::new(Shared {
            cluster: RwLock::default(),
            version: watch::Sender::default(),
            sync_status: watch::Sender::default(),
            subscribers: watch::Sender::default(),
        });
        tokio::spawn(run(Arc::downgrade(&shared), connection));
        Self(shared)
    }

    /// Begins to look.
    pub fn subscribe(&self) -> Subscriber {
        self.0.subscribers.send_modify(|count| *count += 1);
        Subscriber(self.0.clone())
    }

    /// The copy. Whoever holds it keeps changes out, so nobody may wait meanwhile.
    pub fn read(&self) -> RwLockReadGuard<'_, Cluster> {
        self.0.cluster.read()
    }

    /// Tells of each change.
    pub fn versions(&self) -> watch::Receiver<u64> {
        self.0.version.subscribe()
    }

    /// Tells each time that a manager has confirmed the copy, or has not.
    pub fn sync_status(&self) -> watch::Receiver<SyncStatus> {
        self.0.sync_status.subscribe()
    }

    /// Waits until there is something to show, but not for long.
    pub async fn wait_ready(&self, max_wait: Duration) {
        let mut sync_status = self.sync_status();
        // Without it, the page says that nothing is known.
        let _ = timeout(
            max_wait,
            sync_status.wait_for(|sync_status| sync_status.confirmed_at.is_some()),
        )
        .await;
    }
}

async fn run(shared: Weak<Shared>, connection: Connection) {
    loop {
        let Some(cache) = shared.upgrade() else { return };
        let mut subscribers = cache.subscribers.subscribe();
        drop(cache);
        // It fails when the last clone is gone.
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
            // What is kept would be old when the next one looks.
            None => cache.sync_status.send_modify(|sync_status| sync_status.confirmed_at = None),
            Some(error) => {
                tracing::debug!(error, "the managers are not followed any more");
                cache.sync_status.send_modify(|sync_status| sync_status.error = error);
                connection.reconnect();
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Waits until nobody has looked for a while.
async fn wait_until_idle(subscribers: &mut watch::Receiver<usize>) {
    loop {
        let _ = subscribers.wait_for(|count| *count == 0).await;
        if timeout(IDLE_TIMEOUT, subscribers.wait_for(|count| *count > 0)).await.is_err() {
            return;
        }
    }
}

impl Shared {
    fn update(&self, change: impl FnOnce(&mut Cluster)) {
        change(&mut self.cluster.write());
        self.version.send_modify(|version| *version += 1);
    }

    /// Keeps the copy true until that fails, and returns why.
    async fn sync(&self, client: Client) -> String {
        let started_at = Instant::now();
        let result = timeout(LOAD_TIMEOUT, self.load(&client)).await;
        let mut changes = match result {
            Ok(Ok(changes)) => changes,
            Ok(Err(error)) => return error.to_string(),
            Err(_) => return "no manager answers".to_owned(),
        };
        self.sync_status
            .send_replace(SyncStatus { confirmed_at: Some(started_at), error: String::new() });
        tokio::select! {
            error = self.apply_changes(&mut changes) => error,
            error = self.check_leader(&client) => error,
            never = self.poll_usage(&client) => match never {},
            never = self.poll_quotas(&client) => match never {},
        }
    }

    /// The changes after what is read, which takes the place of the copy.
    async fn load(&self, client: &Client) -> Result<Streaming<WatchMessage>, CallError> {
        let selector = |kind: Kind| WatchSelector { kind: kind.into(), ..Default::default() };
        let selectors = WATCHED_KINDS.map(selector).into();
        let request = WatchRequest { selectors, ..WatchRequest::default() };
        let result = client.watch().watch(request).await;
        let mut changes = match result {
            Ok(changes) => changes.into_inner(),
            Err(status) => return Err(client.classify_error(status).await),
        };
        // The first message tells that everything after it is seen.
        if let Err(status) = changes.message().await {
            return Err(client.classify_error(status).await);
        }
        let services = ListServicesRequest { omit_history: true, ..Default::default() };
        let services = call!(client, list_services, services)?.services;
        let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
        let tasks = call!(client, list_tasks, ListTasksRequest::default())?.tasks;
        let networks = call!(client, list_networks, ListNetworksRequest::default())?.networks;
        let cluster = call!(client, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default();
        let loaded = Cluster {
            name: cluster.name().to_owned(),
            nodes: nodes.into_iter().map(|node| (node.id.clone(), node)).collect(),
            services: services.into_iter().map(|service| (service.id.clone(), service)).collect(),
            tasks: tasks.into_iter().map(|task| (task.id.clone(), task)).collect(),
            networks: networks.into_iter().map(|network| (network.id.clone(), network)).collect(),
            ..Cluster::default()
        };
        self.update(|current| {
            let usage = std::mem::take(&mut current.usage);
            let quotas = std::mem::take(&mut current.quotas);
            *current = Cluster { usage, quotas, ..loaded };
        });
        Ok(changes)
    }

    async fn apply_changes(&self, changes: &mut Streaming<WatchMessage>) -> String {
        loop {
            let first = match changes.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return "the leader has changed".to_owned(),
                Err(status) => return status.message().to_owned(),
            };
            let mut messages = vec![first];
            let mut window = pin!(sleep(BATCH_WINDOW));
            loop {
                tokio::select! {
                    () = &mut window => break,
                    next = changes.message() => match next {
                        Ok(Some(message)) => messages.push(message),
                        // The next call says why.
                        Ok(None) | Err(_) => break,
                    },
                }
            }
            if messages.iter().any(|message| message.resync) {
                return "too many changes at once: everything is read anew".to_owned();
            }
            let events = messages.into_iter().flat_map(|message| message.events);
            self.update(|cluster| events.for_each(|event| cluster.apply(event)));
        }
    }

    /// Asks for the leader's word each second, until none comes.
    async fn check_leader(&self, client: &Client) -> String {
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
                Err(_) => return "no manager answers".to_owned(),
            }
        }
    }

    /// Polls the stack quotas. After an error the last values stay: `confirm` reports outages.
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

    /// Reads what nodes use, where the managers tell it.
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

/// Whether managers that refuse so do not tell what nodes use, or not this user.
pub fn is_unsupported_or_denied(code: Code) -> bool {
    matches!(code, Code::Unimplemented | Code::PermissionDenied)
}
