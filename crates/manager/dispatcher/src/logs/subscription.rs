//! State of one log subscription: the tasks requested from each node, their progress, and read
//! errors.
//!
//! Pure logic: the caller supplies the current time and delivers the results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Node, Service, Task, TaskState};
use swarm_raft_store::View;
use swarm_rpc::{
    LogMessage, LogOptions, LogSelector, LogStream, SubscribeLogsMessage, SubscriptionMessage,
};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::deleted_tasks::DeletedTasks;
use super::listener::Listeners;
use crate::assignments::http_settings::is_proxy_node;

/// Time allowed for a node to open or reopen its listener stream.
pub const LISTENER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time without a message from a node that has an outstanding request.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of messages in a batch, which is several times what a node sends. A short message
/// is ten times larger in memory than on the wire.
const MAX_BATCH_MESSAGES: usize = 4096;
/// Maximum [size](LogMessage::attributes_size) of the attributes of a message. Nodes do not start a
/// container with more.
const MAX_ATTRIBUTES_BYTES: usize = 32 << 10;

/// A node's selected tasks and read progress.
struct NodeProgress {
    /// The selected tasks on this node: service ID by task ID. For access logs, the node's ID
    /// stands in for a task, which has no service.
    service_by_task: BTreeMap<IdBuf<Task>, Option<IdBuf<Service>>>,
    /// IDs of the tasks whose logs have not been requested from the node yet.
    unrequested_tasks: BTreeSet<IdBuf<Task>>,
    /// Whether the logs of deleted tasks have yet to be requested.
    is_archive_unrequested: bool,
    deleted_tasks: DeletedTasks,
    /// The node reconnected. Its existing lines were already read, so only new lines are requested.
    is_resuming: bool,
    has_sent_request: bool,
    /// Whether the node has sent all logs or is no longer waited for.
    done: bool,
    reported_unavailable: bool,
    last_activity: Instant,
}

/// A client's log subscription.
pub struct Subscription {
    id: String,
    selector: LogSelector,
    /// For access logs, the names of the selected services.
    service_names: Vec<String>,
    options: LogOptions,
    sink: mpsc::Sender<SubscribeLogsMessage>,
    nodes: BTreeMap<IdBuf<Node>, NodeProgress>,
    /// IDs of the tasks that were already reported as not scheduled.
    reported_unscheduled: BTreeSet<IdBuf<Task>>,
}

impl Subscription {
    /// Creates a subscription that sends the logs selected by `selector` to `sink`.
    pub fn new(
        id: String,
        selector: LogSelector,
        options: LogOptions,
        sink: mpsc::Sender<SubscribeLogsMessage>,
    ) -> Self {
        Self {
            id,
            selector,
            service_names: Vec::new(),
            options,
            sink,
            nodes: BTreeMap::new(),
            reported_unscheduled: BTreeSet::new(),
        }
    }

    /// Returns the sender for the subscriber's messages.
    pub fn sink(&self) -> mpsc::Sender<SubscribeLogsMessage> {
        self.sink.clone()
    }

    /// Adds newly selected tasks from `view`. Returns read errors.
    pub fn discover_tasks(&mut self, view: &View, now: Instant) -> Vec<String> {
        let mut read_errors = Vec::new();
        if self.options.access_log {
            self.discover_proxies(view, now);
            return read_errors;
        }

        // The first call comes before any request, and later nodes have no earlier tasks.
        if self.reads_deleted_tasks() && self.nodes.is_empty() {
            for node in view.all::<Node>() {
                let progress = NodeProgress {
                    is_archive_unrequested: true,
                    deleted_tasks: DeletedTasks::new(view, node, &self.selector.service_ids),
                    ..NodeProgress::new(now)
                };
                self.nodes.insert(node.id().to_owned(), progress);
            }
        }

        for task in selected_tasks(view, &self.selector, self.options.include_replaced) {
            let Some(node_id) = task.node_id() else {
                // In follow mode, the task is picked up once it has a node.
                if !self.options.follow {
                    let is_first_report = self.reported_unscheduled.insert(task.id().to_owned());
                    if is_first_report {
                        read_errors
                            .push(format!("task {} has not been scheduled", task.full_name()));
                    }
                }
                continue;
            };
            if !self.is_readable(task) {
                continue;
            }

            let progress =
                self.nodes.entry(node_id.to_owned()).or_insert_with(|| NodeProgress::new(now));
            let service_id = Some(task.service_id().to_owned());
            let is_new =
                progress.service_by_task.insert(task.id().to_owned(), service_id).is_none();
            if is_new {
                progress.unrequested_tasks.insert(task.id().to_owned());
                progress.last_activity = now;
            }
        }
        read_errors
    }

    fn reads_deleted_tasks(&self) -> bool {
        let LogOptions { include_deleted, tail, .. } = self.options;
        include_deleted && tail != 0 && !self.selector.service_ids.is_empty()
    }

    /// Adds the nodes that run the HTTP proxy. The ID of a node takes the place of a task ID.
    fn discover_proxies(&mut self, view: &View, now: Instant) {
        if self.service_names.is_empty() {
            // Services cannot be renamed. The ID of one that was just removed matches no record.
            for id in &self.selector.service_ids {
                let name = view.get::<Service>(Id::new(id)).map_or(id.as_str(), Service::spec_name);
                self.service_names.push(name.to_owned());
            }
        }

        for node in view.all::<Node>() {
            if self.nodes.contains_key(node.id()) || !is_proxy_node(view, node) {
                continue;
            }

            let mut progress = NodeProgress::new(now);
            let pseudo_task = IdBuf::new(&node.id);
            progress.service_by_task.insert(pseudo_task.clone(), None);
            progress.unrequested_tasks.insert(pseudo_task);
            self.nodes.insert(node.id().to_owned(), progress);
        }
    }

    /// Returns whether the task has logs or, in follow mode, may produce them later.
    fn is_readable(&self, task: &Task) -> bool {
        has_started(task) || (self.options.follow && !task.is_terminal())
    }

    /// Sends pending requests and times out unresponsive nodes. Returns only errors.
    pub fn advance(
        &mut self,
        listeners: &mut Listeners,
        view: &View,
        now: Instant,
    ) -> SubscribeLogsMessage {
        let mut errors = SubscribeLogsMessage::default();
        let follow = self.options.follow;
        let is_stalled = self.sink.capacity() == 0;

        for (node_id, progress) in &mut self.nodes {
            if let Some(service) = progress.deleted_tasks.take_withheld() {
                let node = hostname(view, node_id);
                errors.archive_errors.push(format!(
                    "node {node} has lines of {service} that are not shown, because the node no \
                     longer meets the service's constraints"
                ));
            }

            // A node without listed tasks may never have run the service, so its absence is no proof
            // that the log is incomplete.
            let read_errors = if progress.service_by_task.is_empty() {
                &mut errors.archive_errors
            } else {
                &mut errors.read_errors
            };

            // Request the logs of new tasks. If the node has no listener, it gets a short time to
            // open one.
            if !progress.unrequested_tasks.is_empty() || progress.is_archive_unrequested {
                let mut message = progress.build_request(&self.id, &self.options);
                message.service_names.clone_from(&self.service_names);
                if progress.is_archive_unrequested {
                    message.service_ids.clone_from(&self.selector.service_ids);
                }

                if listeners.send(node_id, message) {
                    if progress.is_resuming {
                        let node = hostname(view, node_id);
                        read_errors.push(format!(
                            "node {node} has reconnected; the lines that were written while it \
                             was disconnected are omitted"
                        ));
                    }
                    progress.mark_requested(now);
                } else if !progress.reported_unavailable
                    && (is_down(view, node_id) || progress.is_idle_for(now, LISTENER_TIMEOUT))
                {
                    read_errors.push(format!("node {} is not available", hostname(view, node_id)));
                    progress.reported_unavailable = true;
                    // In follow mode, the request is repeated until the node is back.
                    progress.done = !follow;
                }
                continue;
            }

            // A node that is blocked by a slow subscriber is not unresponsive.
            if is_stalled {
                progress.last_activity = now;
                continue;
            }

            // In follow mode, a node may be silent indefinitely, and may reconnect.
            if follow || progress.done {
                continue;
            }

            if !listeners.is_connected(node_id) {
                read_errors.push(format!("node {} disconnected", hostname(view, node_id)));
                progress.done = true;
            } else if progress.is_idle_for(now, RESPONSE_TIMEOUT) {
                let secs = RESPONSE_TIMEOUT.as_secs();
                let node = hostname(view, node_id);
                read_errors.push(format!("node {node} did not respond within {secs} s"));
                progress.done = true;
            }
        }

        errors
    }

    /// Returns whether all nodes have sent their logs. Always `false` in follow mode.
    pub fn is_finished(&self) -> bool {
        !self.options.follow && self.nodes.values().all(|progress| progress.done)
    }

    /// Handles a node reconnecting. The node has lost its earlier requests, so follow mode repeats
    /// them.
    pub fn on_listener_opened(&mut self, node_id: &Id<Node>, now: Instant) {
        let follow = self.options.follow;
        let Some(progress) = self.nodes.get_mut(node_id) else { return };
        if follow && progress.has_sent_request && !progress.service_by_task.is_empty() {
            progress.unrequested_tasks = progress.service_by_task.keys().cloned().collect();
            progress.is_resuming = true;
        }
        progress.reported_unavailable = false;
        progress.last_activity = now;
    }

    /// Filters `messages` to the tasks requested from `node_id` and overwrites their node and
    /// service IDs with trusted values. Returns `None` if the node is not part of the subscription.
    ///
    /// Subscribers keep a partial line for each task and stream, and rely on this to bound both.
    pub fn filter_messages(
        &mut self,
        view: &View,
        node_id: &Id<Node>,
        mut messages: Vec<LogMessage>,
        now: Instant,
    ) -> Option<Vec<LogMessage>> {
        let reads_deleted_tasks = self.reads_deleted_tasks();
        let service_ids = &self.selector.service_ids;
        let progress = self.nodes.get_mut(node_id)?;
        progress.last_activity = now;

        let wants_attributes = self.options.details;
        messages.truncate(MAX_BATCH_MESSAGES);
        messages.retain_mut(|message| {
            if LogStream::try_from(message.stream).is_err() {
                return false;
            }
            if !wants_attributes || message.attributes_size() > MAX_ATTRIBUTES_BYTES {
                message.attributes.clear();
            }

            let Some(context) = &mut message.context else { return false };
            context.node_id = node_id.into();
            context.service_name = String::new();
            if let Some(service_id) = progress.service_by_task.get(Id::new(&context.task_id)) {
                context.service_id = service_id.clone().map(String::from).unwrap_or_default();
            } else if !reads_deleted_tasks
                || !progress.deleted_tasks.admit(view, service_ids, message)
            {
                return false;
            }

            // An embedded newline could be used to forge a line from another task.
            for byte in &mut message.data {
                if *byte == b'\n' {
                    *byte = b' ';
                }
            }
            true
        });

        // The batch may wait for a slow subscriber, and must not keep the space of what was dropped.
        messages.shrink_to_fit();
        Some(messages)
    }

    /// Marks the node's logs as complete.
    pub fn mark_node_done(&mut self, node_id: &Id<Node>) {
        if let Some(progress) = self.nodes.get_mut(node_id) {
            progress.done = true;
        }
    }

    /// Sends a close request to the nodes that are still publishing.
    pub fn close(&self, listeners: &mut Listeners) {
        for (node_id, progress) in &self.nodes {
            // In follow mode, a node can be done with one request while it still serves another.
            if progress.has_sent_request && (self.options.follow || !progress.done) {
                let id = self.id.clone();
                let close = SubscriptionMessage { id, close: true, ..Default::default() };
                listeners.send(node_id, close);
            }
        }
    }
}

impl NodeProgress {
    fn new(now: Instant) -> Self {
        Self {
            service_by_task: BTreeMap::new(),
            unrequested_tasks: BTreeSet::new(),
            is_archive_unrequested: false,
            deleted_tasks: DeletedTasks::default(),
            is_resuming: false,
            has_sent_request: false,
            done: false,
            reported_unavailable: false,
            last_activity: now,
        }
    }

    fn is_idle_for(&self, now: Instant, limit: Duration) -> bool {
        now.duration_since(self.last_activity) >= limit
    }

    fn build_request(&self, id: &str, options: &LogOptions) -> SubscriptionMessage {
        let mut options = options.clone();
        if self.is_resuming {
            // Request none of the existing lines.
            options.tail = 0;
        }
        if self.service_by_task.is_empty() && !self.deleted_tasks.is_trusted() {
            // One line shows that the node has a log. The text of a search may be confidential.
            options.tail = 1;
            options.search.clear();
        }
        SubscriptionMessage {
            id: id.to_owned(),
            options: Some(options),
            task_ids: self.unrequested_tasks.iter().map(ToString::to_string).collect(),
            ..SubscriptionMessage::default()
        }
    }

    fn mark_requested(&mut self, now: Instant) {
        self.unrequested_tasks.clear();
        self.is_archive_unrequested = false;
        self.has_sent_request = true;
        self.is_resuming = false;
        self.done = false;
        self.last_activity = now;
    }
}

fn selected_tasks<'a>(
    view: &'a View,
    selector: &'a LogSelector,
    include_replaced: bool,
) -> impl Iterator<Item = &'a Task> {
    let service_tasks = selector.service_ids.iter().flat_map(move |id| {
        let tasks = view.tasks_by_service(Id::new(id));
        if include_replaced { tasks.collect() } else { current_tasks(tasks) }
    });
    let named_tasks = selector.task_ids.iter().filter_map(|id| view.get::<Task>(Id::new(id)));
    service_tasks.chain(named_tasks)
}

fn has_started(task: &Task) -> bool {
    task.state() >= TaskState::Starting && task.state() != TaskState::Rejected
}

/// Returns the non-terminal tasks of each slot. If none of them has started, also returns the most
/// recent task that ran, because its logs show why it exited.
fn current_tasks<'a>(tasks: impl Iterator<Item = &'a Task>) -> Vec<&'a Task> {
    // Global tasks all have slot number 0, and are distinguished by their node.
    let mut slots: BTreeMap<(u64, Option<&Id<Node>>), Vec<&Task>> = BTreeMap::new();
    for task in tasks {
        let global_task_node = if task.slot == 0 { task.node_id() } else { None };
        slots.entry((task.slot, global_task_node)).or_default().push(task);
    }

    let mut selected = Vec::new();
    for tasks in slots.into_values() {
        let (terminated, current): (Vec<&Task>, Vec<&Task>) =
            tasks.into_iter().partition(|task| task.is_terminal());
        let has_logs = current.iter().any(|task| has_started(task));
        selected.extend(current);

        if !has_logs {
            let with_logs = terminated.into_iter().filter(|task| has_started(task));
            selected.extend(
                with_logs
                    .max_by_key(|task| task.meta.as_ref().map_or(0, |meta| meta.created_index)),
            );
        }
    }
    selected
}

fn is_down(view: &View, node_id: &Id<Node>) -> bool {
    view.get::<Node>(node_id).is_none_or(Node::is_down)
}

fn hostname(view: &View, node_id: &Id<Node>) -> String {
    view.get::<Node>(node_id).map_or(node_id.as_str(), Node::hostname).to_owned()
}
