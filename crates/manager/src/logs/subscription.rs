//! One reader's subscription: which nodes were asked for which tasks, which have answered, and what is missing.
//!
//! It decides only: the clock comes in, messages and gaps go out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::{
    LogMessage, LogOptions, LogSelector, Node, SubscribeLogsMessage, SubscriptionMessage, Task,
    TaskState,
};
use swarm_raft_store::View;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::listener::Listeners;

/// How long a node may take to (re)open its listening stream.
pub const LISTENER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node that was asked may be silent.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The tasks of one node, and how far their logs have been read.
struct NodeProgress {
    // Service by task.
    tasks: BTreeMap<String, String>,
    pending: BTreeSet<String>,
    // It was asked before: what it had has been read, only what is new is wanted.
    resumed: bool,
    requested: bool,
    done: bool,
    reported_unavailable: bool,
    last_activity: Instant,
}

/// A reader's subscription.
pub struct Subscription {
    id: String,
    selector: LogSelector,
    options: LogOptions,
    sink: mpsc::Sender<SubscribeLogsMessage>,
    nodes: BTreeMap<String, NodeProgress>,
    unscheduled: BTreeSet<String>,
}

impl Subscription {
    pub fn new(
        id: String,
        selector: LogSelector,
        options: LogOptions,
        sink: mpsc::Sender<SubscribeLogsMessage>,
    ) -> Self {
        let (nodes, unscheduled) = (BTreeMap::new(), BTreeSet::new());
        Self { id, selector, options, sink, nodes, unscheduled }
    }

    /// Where its messages go.
    pub fn sink(&self) -> mpsc::Sender<SubscribeLogsMessage> {
        self.sink.clone()
    }

    /// Takes in tasks of `view` that it does not know yet. Returns gaps.
    pub fn discover(&mut self, view: &View, now: Instant) -> Vec<String> {
        let mut read_errors = Vec::new();
        for task in selected_tasks(view, &self.selector, self.options.include_replaced) {
            if task.node_id.is_empty() {
                if !self.options.follow && self.unscheduled.insert(task.id.clone()) {
                    read_errors.push(format!("task {} has not been scheduled", task.full_name()));
                }
                continue;
            }
            if !self.is_readable(task) {
                continue;
            }
            let progress =
                self.nodes.entry(task.node_id.clone()).or_insert_with(|| NodeProgress::new(now));
            if progress.tasks.insert(task.id.clone(), task.service_id.clone()).is_none() {
                progress.pending.insert(task.id.clone());
                progress.last_activity = now;
            }
        }
        read_errors
    }

    /// A task that never ran has no log; one that is about to run will have one.
    fn is_readable(&self, task: &Task) -> bool {
        has_started(task) || (self.options.follow && !task.is_terminal())
    }

    /// Asks nodes that were not asked yet, gives up on those that do not answer. Returns gaps.
    pub fn advance(&mut self, listeners: &mut Listeners, view: &View, now: Instant) -> Vec<String> {
        let mut read_errors = Vec::new();
        let follow = self.options.follow;
        // While the reader does not read, nobody else can be blamed for silence.
        let stalled = self.sink.capacity() == 0;
        for (node_id, progress) in &mut self.nodes {
            if !progress.pending.is_empty() {
                let message = progress.request(&self.id, &self.options);
                if listeners.send(node_id, message) {
                    progress.mark_requested(now);
                } else if !progress.reported_unavailable
                    && (is_down(view, node_id) || progress.is_idle_for(now, LISTENER_TIMEOUT))
                {
                    read_errors.push(format!("node {} is not available", hostname(view, node_id)));
                    progress.reported_unavailable = true;
                    progress.done = !follow;
                }
            } else if stalled {
                progress.last_activity = now;
            } else if !follow && !progress.done && !listeners.is_connected(node_id) {
                read_errors.push(format!("node {} went away", hostname(view, node_id)));
                progress.done = true;
            } else if !follow && !progress.done && progress.is_idle_for(now, RESPONSE_TIMEOUT) {
                let secs = RESPONSE_TIMEOUT.as_secs();
                let node = hostname(view, node_id);
                read_errors.push(format!("node {node} did not answer within {secs} s"));
                progress.done = true;
            }
        }
        read_errors
    }

    /// Whether every node has said everything; never while it follows.
    pub fn is_finished(&self) -> bool {
        !self.options.follow && self.nodes.values().all(|progress| progress.done)
    }

    /// A node listens anew: what it was asked before is forgotten there.
    pub fn listener_opened(&mut self, node_id: &str, now: Instant) {
        let follow = self.options.follow;
        let Some(progress) = self.nodes.get_mut(node_id) else { return };
        if follow && progress.requested {
            progress.pending = progress.tasks.keys().cloned().collect();
            progress.resumed = true;
        }
        progress.reported_unavailable = false;
        progress.last_activity = now;
    }

    /// What `node_id` may publish of `messages`: lines of tasks that it was asked for, named by what is known here.
    pub fn accept(
        &mut self,
        node_id: &str,
        mut messages: Vec<LogMessage>,
        now: Instant,
    ) -> Option<Vec<LogMessage>> {
        let progress = self.nodes.get_mut(node_id)?;
        progress.last_activity = now;
        messages.retain_mut(|message| {
            let Some(context) = &mut message.context else { return false };
            let Some(service_id) = progress.tasks.get(&context.task_id) else { return false };
            node_id.clone_into(&mut context.node_id);
            service_id.clone_into(&mut context.service_id);
            // A line's end within it would begin one that reads as another task's.
            let newlines = message.data.iter_mut().filter(|byte| **byte == b'\n');
            newlines.for_each(|byte| *byte = b' ');
            true
        });
        Some(messages)
    }

    /// The node has sent everything it has.
    pub fn finish(&mut self, node_id: &str) {
        if let Some(progress) = self.nodes.get_mut(node_id) {
            progress.done = true;
        }
    }

    /// Tells the nodes that still read for it to stop.
    pub fn close(&self, listeners: &mut Listeners) {
        for (node_id, progress) in &self.nodes {
            if progress.requested && !progress.done {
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
            tasks: BTreeMap::new(),
            pending: BTreeSet::new(),
            resumed: false,
            requested: false,
            done: false,
            reported_unavailable: false,
            last_activity: now,
        }
    }

    fn is_idle_for(&self, now: Instant, limit: Duration) -> bool {
        now.duration_since(self.last_activity) >= limit
    }

    fn request(&self, id: &str, options: &LogOptions) -> SubscriptionMessage {
        let mut options = options.clone();
        if self.resumed {
            options.tail = 0;
        }
        SubscriptionMessage {
            id: id.to_owned(),
            options: Some(options),
            task_ids: self.pending.iter().cloned().collect(),
            close: false,
        }
    }

    fn mark_requested(&mut self, now: Instant) {
        self.pending.clear();
        self.requested = true;
        self.resumed = false;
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
        let tasks = view.tasks_of_service(id);
        if include_replaced { tasks.collect() } else { current_tasks(tasks) }
    });
    let named_tasks = selector.task_ids.iter().filter_map(|id| view.get::<Task>(id));
    service_tasks.chain(named_tasks)
}

fn has_started(task: &Task) -> bool {
    task.state() >= TaskState::Starting && task.state() != TaskState::Rejected
}

/// In each place the tasks that run or are to, and where none does yet the one that did last: why it ended is what people
/// look for.
fn current_tasks<'a>(tasks: impl Iterator<Item = &'a Task>) -> Vec<&'a Task> {
    let mut slots: BTreeMap<(u64, &str), Vec<&Task>> = BTreeMap::new();
    for task in tasks {
        let node = if task.slot == 0 { task.node_id.as_str() } else { "" };
        slots.entry((task.slot, node)).or_default().push(task);
    }
    let selected = slots.into_values().flat_map(|tasks| {
        let (terminated, mut selected): (Vec<&Task>, Vec<&Task>) =
            tasks.into_iter().partition(|task| task.is_terminal());
        if !selected.iter().any(|task| has_started(task)) {
            let created_index =
                |task: &&&Task| task.meta.as_ref().map_or(0, |meta| meta.created_index);
            selected.extend(
                terminated.iter().filter(|task| has_started(task)).max_by_key(created_index),
            );
        }
        selected
    });
    selected.collect()
}

fn is_down(view: &View, node_id: &str) -> bool {
    view.get::<Node>(node_id).is_none_or(Node::is_down)
}

fn hostname(view: &View, node_id: &str) -> String {
    view.get::<Node>(node_id).map_or(node_id, Node::hostname).to_owned()
}
