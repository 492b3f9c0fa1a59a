//! Lists and watches cluster objects through any reachable manager.
//!
//! An idle stream cannot be distinguished from one to a partitioned manager, so the leader is
//! queried every second. After any failure, the connection is replaced and the watch resumes. The
//! objects are listed again only if events were missed.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use swarm_api::object::Stored;
use swarm_api::{ChangeAction, Filters, Kind, NodeRole, Service, Task};
use swarm_rpc::{
    GetClusterRequest, ListNetworksRequest, ListNodesRequest, ListServicesRequest,
    ListTasksRequest, ListVolumesRequest, WatchMessage, WatchRequest, WatchSelector,
};
use swarm_spec::volume::claim::named_mounts;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::focus::{self, Focus, MAX_CACHED_TASKS};
use super::{Cache, Update, index_by_id};
use crate::watch::{Watch, select_all};
use crate::{CallError, Client, Connection, call};

/// Number of updates buffered for a slow consumer, after which the watch stream is not read.
const QUEUE_CAPACITY: usize = 64;
/// Delay between a failure and the next attempt.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Delay between leader checks.
const LEADER_CHECK_DELAY: Duration = Duration::from_millis(800);
/// Initial timeout for a leader check, after which another manager is tried.
const MIN_CHECK_TIMEOUT: Duration = Duration::from_millis(1500);
/// Limit up to which the timeout grows to twice the duration of the last check, so that a slow link
/// remains usable.
const MAX_CHECK_TIMEOUT: Duration = Duration::from_secs(12);
/// Minimum delay between the polls of a large cluster.
const POLL_DELAY: Duration = Duration::from_secs(1);
/// Minimum delay between the polls when the focus changes.
const FOCUS_DELAY: Duration = Duration::from_millis(100);

/// Error that interrupts the synchronization of a cache.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SyncError {
    /// A request failed, or the stream was closed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A request timed out.
    #[error("no manager is responding")]
    Timeout,
}

impl From<SyncError> for CallError {
    fn from(error: SyncError) -> Self {
        match error {
            SyncError::Call(error) => error,
            SyncError::Timeout => Self::TimedOut,
        }
    }
}

/// The objects to cache.
#[derive(Debug, Clone)]
pub enum Selection {
    /// All nodes, networks, managed volumes, services and tasks, and the service statuses. With
    /// more than [`MAX_CACHED_TASKS`] replicas, the tasks are limited to those in the [`Focus`].
    Cluster,
    /// Like [`Self::Cluster`], but always limited to the tasks in the focus.
    LargeCluster,
    /// All services, without tasks or statuses.
    Services,
    /// The services with these IDs, with their tasks, statuses and managed volumes.
    Rollouts(Vec<String>),
}

impl Selection {
    fn watch_request(&self) -> WatchRequest {
        let selectors = match self {
            Self::Cluster => {
                let kinds = [Kind::Node, Kind::Network, Kind::Volume, Kind::Service, Kind::Task];
                kinds.map(select_all).into()
            }
            Self::LargeCluster => {
                [Kind::Node, Kind::Network, Kind::Volume, Kind::Service].map(select_all).into()
            }
            Self::Services => vec![select_all(Kind::Service)],
            Self::Rollouts(ids) => {
                let mut selectors = Vec::new();
                for id in ids {
                    for kind in [Kind::Service, Kind::Task] {
                        selectors
                            .push(WatchSelector { service_id: id.clone(), ..select_all(kind) });
                    }
                }

                // Node changes alter the desired task count of a global service.
                selectors.extend([Kind::Node, Kind::Volume].map(select_all));
                selectors
            }
        };

        WatchRequest { selectors, include_status: self.has_tasks(), ..WatchRequest::default() }
    }

    fn has_tasks(&self) -> bool {
        !matches!(self, Self::Services | Self::LargeCluster)
    }

    /// Lists the objects. Services are listed first, so that the tasks are at least as recent as
    /// the statuses.
    async fn list(&self, client: &Client) -> Result<Cache, CallError> {
        let ids = if let Self::Rollouts(ids) = self { ids.clone() } else { Vec::new() };
        let request = ListServicesRequest {
            filters: Some(Filters { ids: ids.clone(), ..Filters::default() }),
            omit_history: true,
            include_status: !matches!(self, Self::Services),
            ..ListServicesRequest::default()
        };
        let response = call!(client, list_services, request)?;
        let mut cache = Cache {
            services: index_by_id(response.services),
            statuses: response.statuses,
            ..Cache::default()
        };

        if matches!(self, Self::LargeCluster) {
            cache.task_sources = Some(BTreeMap::new());
        }
        if self.has_tasks() {
            let request = ListTasksRequest { service_ids: ids, ..ListTasksRequest::default() };
            cache.tasks = index_by_id(call!(client, list_tasks, request)?.tasks);
        }

        let needs_volumes = match self {
            Self::Cluster | Self::LargeCluster => true,
            Self::Services => false,
            Self::Rollouts(_) => cache.services.values().any(has_named_volume),
        };
        if needs_volumes {
            let summaries = call!(client, list_volumes, ListVolumesRequest::default())?.volumes;
            cache.volumes = index_by_id(summaries.into_iter().filter_map(|summary| summary.volume));
        }

        if matches!(self, Self::Cluster | Self::LargeCluster) {
            let nodes = call!(client, list_nodes, ListNodesRequest::default())?.nodes;
            cache.nodes = index_by_id(nodes);

            let networks = call!(client, list_networks, ListNetworksRequest::default())?.networks;
            cache.networks = index_by_id(networks);

            let cluster = call!(client, get_cluster, GetClusterRequest {})?.cluster;
            cache.name = cluster.unwrap_or_default().name().to_owned();
        }

        Ok(cache)
    }
}

fn has_named_volume(service: &Service) -> bool {
    service.task_spec().is_some_and(|spec| named_mounts(spec).next().is_some())
}

/// A stream of updates for a [`Cache`]. Dropping it stops the watch.
#[derive(Debug)]
pub struct Subscription {
    updates: mpsc::Receiver<Update>,
    _task: AbortOnDropHandle<()>,
}

impl Subscription {
    /// Starts to list and watch the selected objects.
    pub fn start(connection: Connection, selection: Selection) -> Self {
        Self::with_focus(connection, selection, Focus::default())
    }

    /// Like [`Self::start`], with the tasks to load if the cluster is large.
    pub fn with_focus(connection: Connection, selection: Selection, focus: Focus) -> Self {
        let (sender, updates) = mpsc::channel(QUEUE_CAPACITY);
        let watch = Watch::new(selection.watch_request());
        let reflector =
            Reflector { selection, watch, focus, needs_list: true, task_capacity: 0, sender };
        let task = tokio::spawn(reflector.run(connection));

        Self { updates, _task: AbortOnDropHandle::new(task) }
    }

    /// Returns the next update. Cancel safe.
    pub async fn next(&mut self) -> Update {
        // The channel closes only if the task panicked.
        match self.updates.recv().await {
            Some(update) => update,
            None => {
                sleep(RECONNECT_DELAY).await;
                Update::Disconnected(CallError::ConnectionLost.into())
            }
        }
    }
}

/// The task of a [`Subscription`].
struct Reflector {
    selection: Selection,
    watch: Watch,
    /// Whether the consumer needs a snapshot before further events.
    needs_list: bool,
    focus: Focus,
    /// Number of additional tasks at which the size of the cluster is checked again.
    task_capacity: u64,
    sender: mpsc::Sender<Update>,
}

impl Reflector {
    async fn run(mut self, connection: Connection) {
        let mut check_timeout = MIN_CHECK_TIMEOUT;
        loop {
            let Err(error) = self.sync(&connection.client(), &mut check_timeout).await;
            self.watch.close();
            send(&self.sender, Update::Disconnected(error)).await;

            sleep(RECONNECT_DELAY).await;
            connection.reconnect();
        }
    }

    /// Sends updates until a request fails.
    async fn sync(
        &mut self,
        client: &Client,
        check_timeout: &mut Duration,
    ) -> Result<Infallible, SyncError> {
        // Open the watch before listing, so that no change is missed.
        let first_message = next_message(&mut self.watch, client).await?;
        self.needs_list |= first_message.resync;

        let sender = self.sender.clone();
        let focus = self.focus.clone();
        loop {
            if self.needs_list {
                self.send_snapshot(client).await?;
            }

            let is_large = matches!(self.selection, Selection::LargeCluster);
            tokio::select! {
                result = poll_focus(client, &sender, &focus), if is_large => return result,
                result = self.forward_until_resync(client) => result?,
                result = monitor_leader(client, &sender, check_timeout) => return result,
            }
        }
    }

    /// Lists the objects. A cluster that was found to be large remains so, because its tasks
    /// outlive a reduced replica count.
    async fn send_snapshot(&mut self, client: &Client) -> Result<(), SyncError> {
        if matches!(self.selection, Selection::Cluster) && focus::is_large_cluster(client).await? {
            self.selection = Selection::LargeCluster;
            self.watch = Watch::new(self.selection.watch_request());
            next_message(&mut self.watch, client).await?;
        }

        let snapshot = self.selection.list(client).await?;

        // Check the size again when the cache reaches the limit. A long task history can exceed
        // the limit in a cluster with few replicas; to avoid listing such a cluster constantly,
        // the number of tasks may always double first.
        let count = snapshot.tasks.len() as u64;
        self.task_capacity = count.max(MAX_CACHED_TASKS.saturating_sub(count));

        send(&self.sender, Update::Snapshot(Box::new(snapshot))).await;
        self.needs_list = false;
        Ok(())
    }

    /// Forwards changes until the objects must be listed again.
    ///
    /// Cancel safe: a message is read only when there is capacity to forward it.
    async fn forward_until_resync(&mut self, client: &Client) -> Result<(), SyncError> {
        while !self.needs_list {
            let permit = self.sender.reserve().await.map_err(|_| CallError::ConnectionLost)?;
            let message = next_message(&mut self.watch, client).await?;
            if message.resync {
                self.needs_list = true;
                break;
            }

            match self.task_capacity.checked_add_signed(-task_growth(&message)) {
                Some(remaining) => self.task_capacity = remaining,
                // The cluster may have become too large, which the next snapshot checks.
                None => {
                    self.task_capacity = 0;
                    self.needs_list = matches!(self.selection, Selection::Cluster);
                }
            }
            permit.send(Update::Changed(message));
        }
        Ok(())
    }
}

/// Returns the number of tasks that `message` creates, minus those that it removes.
fn task_growth(message: &WatchMessage) -> i64 {
    let mut growth = 0;
    for event in &message.events {
        if event.object.as_ref().and_then(Task::from_object).is_none() {
            continue;
        }
        match event.action() {
            ChangeAction::Created => growth += 1,
            ChangeAction::Updated => {}
            ChangeAction::Removed => growth -= 1,
        }
    }
    growth
}

/// Polls the statuses and the tasks in focus, until a request fails.
async fn poll_focus(
    client: &Client,
    sender: &mpsc::Sender<Update>,
    focus: &Focus,
) -> Result<Infallible, SyncError> {
    let mut focus = focus.subscribe();
    loop {
        let sources = focus.borrow_and_update().keys().cloned().collect();
        let started_at = Instant::now();
        send(sender, Update::Polled(focus::poll(client, sources).await?)).await;

        // A busy manager is polled less often. A new source ends the wait early.
        let delay = POLL_DELAY.max(started_at.elapsed() * 2);
        sleep(FOCUS_DELAY).await;
        let _ = timeout(delay - FOCUS_DELAY, focus.changed()).await;
    }
}

async fn next_message(watch: &mut Watch, client: &Client) -> Result<WatchMessage, SyncError> {
    let status = match watch.next(client).await {
        Ok(message) => return Ok(message),
        Err(status) => status,
    };

    match timeout(MIN_CHECK_TIMEOUT, client.classify_error(status)).await {
        Ok(error) => Err(SyncError::Call(error)),
        Err(_) => Err(SyncError::Timeout),
    }
}

/// Confirms periodically that the leader responds, until a check fails.
async fn monitor_leader(
    client: &Client,
    sender: &mpsc::Sender<Update>,
    check_timeout: &mut Duration,
) -> Result<Infallible, SyncError> {
    loop {
        let request =
            ListNodesRequest { roles: vec![NodeRole::Manager.into()], ..Default::default() };
        let started_at = Instant::now();
        let check = timeout(*check_timeout, async { call!(client, list_nodes, request) }).await;
        *check_timeout = (started_at.elapsed() * 2).clamp(MIN_CHECK_TIMEOUT, MAX_CHECK_TIMEOUT);

        let response = check.map_err(|_| SyncError::Timeout)??;
        send(sender, Update::Confirmed(response.nodes)).await;
        sleep(LEADER_CHECK_DELAY).await;
    }
}

async fn send(sender: &mpsc::Sender<Update>, update: Update) {
    // Fails only if the subscription was dropped, which also aborts this task.
    let _ = sender.send(update).await;
}
