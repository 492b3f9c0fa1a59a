//! Connects log subscribers to nodes. One task per subscriber drives its subscription until all
//! logs are read or the subscriber disconnects.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::text::sanitize;
use swarm_api::time::{from_nanos, to_nanos};
use swarm_api::{Node, Service, Task, id};
use swarm_controller::clock::Clock;
use swarm_raft_store::{ResolveError, Store, View};
use swarm_rpc::{
    LogOptions, LogSelector, PublishLogsMessage, SubscribeLogsMessage, SubscribeLogsRequest,
    SubscriptionMessage,
};
use swarm_text::search::Search;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::listener::Listeners;
use super::removed_nodes;
use super::subscription::Subscription;

/// Number of batches buffered per subscriber. Each batch is up to 1 MiB and is held in memory while
/// the subscriber is stalled.
const BUFFERED_BATCHES: usize = 4;
/// Maximum number of read errors per message. They are printed as warnings on the subscriber's
/// terminal.
const MAX_READ_ERRORS: usize = 16;
/// Maximum length of a read error, in bytes.
const MAX_READ_ERROR_LEN: usize = 300;
/// Interval between deadline checks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The leader's log broker. Clones share the same state.
#[derive(Clone)]
pub struct Broker {
    shared: Arc<Shared>,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

struct Shared {
    store: Store,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    listeners: Listeners,
    subscribers: HashMap<String, Subscriber>,
}

struct Subscriber {
    subscription: Subscription,
    /// Wakes the subscriber's task when a node finishes or reconnects.
    wakeup: Arc<Notify>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Broker {
    /// Creates a broker. Canceling `cancel` stops all of its tasks.
    pub fn new(store: Store, cancel: CancellationToken) -> Self {
        let shared = Arc::new(Shared { store, state: Mutex::default() });
        Self { shared, tasks: TaskTracker::new(), cancel }
    }

    /// Subscribes to logs. The channel yields messages and read errors until all logs are read or,
    /// in follow mode, until the receiver is dropped. Fails if the selector is empty or a reference
    /// cannot be resolved.
    pub fn subscribe(
        &self,
        request: SubscribeLogsRequest,
    ) -> Result<mpsc::Receiver<SubscribeLogsMessage>, ApiError> {
        let options = request.options.unwrap_or_default();
        check_options(&options)?;
        let follow = options.follow;
        let commits = self.shared.store.subscribe();
        let selector = request.selector.unwrap_or_default();
        check_selector(commits.view(), &selector, options.access_log)?;
        let selector = resolve_selector(commits.view(), &selector)?;

        let now = Clock::system().now();
        let notices = removed_nodes::notices(commits.view(), &selector, &options, now);

        let (sink, messages) = mpsc::channel(BUFFERED_BATCHES);
        let subscription_id = id::random_id();
        let wakeup = Arc::new(Notify::new());
        let subscription =
            Subscription::new(subscription_id.clone(), selector, options, sink.clone());
        let subscriber = Subscriber { subscription, wakeup: Arc::clone(&wakeup) };
        self.shared.state().subscribers.insert(subscription_id.clone(), subscriber);

        let driver = SubscriptionDriver {
            shared: Arc::clone(&self.shared),
            subscription_id,
            sink,
            wakeup,
            commits,
            follow,
        };

        // The task is spawned within the budget of the subscriber's request, which pays for its
        // work after each commit. When the leader's term ends, the task is aborted, so that
        // shutdown does not wait for a throttled subscriber.
        let task = AbortOnDropHandle::new(swarm_budget::spawn(driver.run(notices)));
        self.tasks.spawn(self.cancel.clone().run_until_cancelled_owned(task));
        Ok(messages)
    }

    /// Registers a node as a listener and returns its stream of subscription requests.
    pub fn listen(&self, node_id: &Id<Node>) -> mpsc::Receiver<SubscriptionMessage> {
        let mut state = self.shared.state();
        let requests = state.listeners.open(node_id);

        let now = Instant::now();
        for subscriber in state.subscribers.values_mut() {
            subscriber.subscription.on_listener_opened(node_id, now);
            subscriber.wakeup.notify_one();
        }
        requests
    }

    /// Relays logs from a node to the subscriber. Returns `false` if the subscription is closed and
    /// the node should stop publishing.
    pub async fn publish(&self, node_id: &Id<Node>, message: PublishLogsMessage) -> bool {
        // The lock must be released before the send below, which can wait for the subscriber.
        let (messages, sink) = {
            let view = self.shared.store.view();
            let mut state = self.shared.state();
            let Some(subscriber) = state.subscribers.get_mut(&message.subscription_id) else {
                return false;
            };
            let subscription = &mut subscriber.subscription;
            let Some(messages) =
                subscription.filter_messages(&view, node_id, message.messages, Instant::now())
            else {
                return false;
            };
            (messages, subscription.sink())
        };

        let read_errors =
            sanitize_read_errors(&self.shared.store.view(), node_id, message.read_errors);
        let expired_before = message.expired_before.map(|time| from_nanos(to_nanos(&time)));
        let batch =
            SubscribeLogsMessage { messages, read_errors, expired_before, ..Default::default() };
        let is_empty = batch == SubscribeLogsMessage::default();
        // A slow subscriber applies backpressure only to its own publishers.
        if !is_empty && sink.send(batch).await.is_err() {
            return false;
        }

        // The lock was released for the send, so the subscriber may have left.
        let mut state = self.shared.state();
        let Some(subscriber) = state.subscribers.get_mut(&message.subscription_id) else {
            return false;
        };
        if message.done {
            subscriber.subscription.mark_node_done(node_id);
            subscriber.wakeup.notify_one();
        }
        true
    }

    /// Runs until the term is over and all subscriber tasks have exited.
    pub async fn run(self) {
        self.cancel.cancelled().await;
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Truncates a node's read errors and prefixes each with the node name, so that they cannot be
/// mistaken for messages from a manager or another node.
fn sanitize_read_errors(
    view: &View,
    node_id: &Id<Node>,
    mut read_errors: Vec<String>,
) -> Vec<String> {
    let node = view.get::<Node>(node_id).map_or(node_id.as_str(), Node::trusted_name);
    read_errors.truncate(MAX_READ_ERRORS);
    read_errors.shrink_to_fit();
    for read_error in &mut read_errors {
        sanitize::truncate_middle(read_error, MAX_READ_ERROR_LEN);
        *read_error = format!("node {node} reports: {}", sanitize::escape_single_line(read_error));
    }
    read_errors
}

/// Resolves the service and task references in `selector` to IDs.
fn resolve_selector(view: &View, selector: &LogSelector) -> Result<LogSelector, ApiError> {
    let mut ids = LogSelector::default();
    for reference in &selector.service_ids {
        let service = view.resolve::<Service>(reference).map_err(|e| unresolved(e, reference))?;
        ids.service_ids.push(service.id.clone());
    }
    for reference in &selector.task_ids {
        let task = view.resolve::<Task>(reference).map_err(|e| unresolved(e, reference))?;
        ids.task_ids.push(task.id.clone());
    }

    // Remove duplicates, because the subscription scans the tasks of each entry after every commit.
    for list in [&mut ids.service_ids, &mut ids.task_ids] {
        list.sort_unstable();
        list.dedup();
        list.shrink_to_fit();
    }
    Ok(ids)
}

fn unresolved(error: ResolveError, reference: &str) -> ApiError {
    match error {
        ResolveError::NotFound { .. } => {
            ApiError::NotFound(format!("no such task or service: {reference}"))
        }
        error => error.into(),
    }
}

/// Rejects options that could select no line, or that would be ignored.
fn check_options(options: &LogOptions) -> Result<(), ApiError> {
    Search::check(&options.search).map_err(|error| ApiError::Invalid(error.to_string()))?;

    if let (Some(since), Some(until)) = (&options.since, &options.until)
        && to_nanos(since) > to_nanos(until)
    {
        let message = "the time range ends before it starts: swap its start and its end";
        return Err(ApiError::Invalid(message.into()));
    }
    if options.access_log && (options.until.is_some() || !options.search.is_empty()) {
        return Err(ApiError::Invalid("access logs support no search and no end time".into()));
    }
    Ok(())
}

/// Rejects a selector that does not suit the kind of log. For access logs, an empty selector is
/// valid.
fn check_selector(view: &View, selector: &LogSelector, access_log: bool) -> Result<(), ApiError> {
    if !access_log {
        if *selector == LogSelector::default() {
            let message = "log selector must specify at least one service or task";
            return Err(ApiError::Invalid(message.into()));
        }
        return Ok(());
    }

    if !selector.task_ids.is_empty() {
        return Err(ApiError::Invalid("access logs are selected by service, not by task".into()));
    }
    if !view.cluster().is_some_and(|cluster| cluster.http_settings().access_log) {
        let message = "access logs are disabled: enable them with \
                       'swarmctl cluster update --http-access-log'";
        return Err(ApiError::Invalid(message.into()));
    }
    Ok(())
}

/// State of the background task that drives one subscription.
struct SubscriptionDriver {
    shared: Arc<Shared>,
    subscription_id: String,
    sink: mpsc::Sender<SubscribeLogsMessage>,
    wakeup: Arc<Notify>,
    commits: swarm_raft_store::Subscription,
    follow: bool,
}

impl SubscriptionDriver {
    /// `notices` are about missing logs of earlier tasks, and go into the first message.
    async fn run(mut self, mut notices: Vec<String>) {
        let mut view = self.commits.view().clone();
        let mut should_discover = true;
        loop {
            let Some((mut errors, finished)) = self.step(&view, should_discover) else { return };
            errors.archive_errors.append(&mut notices);
            if errors != SubscribeLogsMessage::default() && self.sink.send(errors).await.is_err() {
                return;
            }

            if finished {
                return;
            }

            should_discover = tokio::select! {
                () = self.sink.closed() => return,
                () = self.wakeup.notified() => false,
                () = tokio::time::sleep(POLL_INTERVAL) => false,
                // Only follow mode picks up new tasks, but every subscription needs the new view to
                // detect down nodes.
                commit = self.commits.next() => {
                    if commit.is_err() {
                        self.commits.resync();
                    }
                    view = self.shared.store.view();
                    self.follow
                }
            };
        }
    }

    /// Advances the subscription, first adding newly selected tasks if `should_discover` is set.
    /// Returns new errors and whether the subscription is finished, or `None` if it is gone.
    fn step(&self, view: &View, should_discover: bool) -> Option<(SubscribeLogsMessage, bool)> {
        let now = Instant::now();
        let mut guard = self.shared.state();
        let State { listeners, subscribers } = &mut *guard;
        let Subscriber { subscription, .. } = subscribers.get_mut(&self.subscription_id)?;

        let unscheduled =
            if should_discover { subscription.discover_tasks(view, now) } else { Vec::new() };
        let mut errors = subscription.advance(listeners, view, now);
        errors.read_errors.extend(unscheduled);
        Some((errors, subscription.is_finished()))
    }
}

/// Notifies the nodes and closes the subscriber's stream, including on cancellation.
impl Drop for SubscriptionDriver {
    fn drop(&mut self) {
        let mut guard = self.shared.state();
        let State { listeners, subscribers } = &mut *guard;
        if let Some(subscriber) = subscribers.remove(&self.subscription_id) {
            subscriber.subscription.close(listeners);
        }
    }
}
