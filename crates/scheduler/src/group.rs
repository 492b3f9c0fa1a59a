//! Input and output types of the scheduler.

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Node, PortConfig, Service, Task, TaskSpec};

/// Tasks of one service that share a spec.
#[derive(Clone, Debug)]
pub struct TaskGroup<'a> {
    /// The service ID.
    pub service_id: &'a Id<Service>,
    /// Spec version. Failures are tracked per version.
    pub spec_version: u64,
    /// The task spec.
    pub spec: &'a TaskSpec,
    /// Allocated ports of the service. Only host-mode ports affect scheduling.
    pub ports: &'a [PortConfig],
    /// Drivers of the networks that the tasks attach to.
    pub network_drivers: Vec<&'a str>,
    /// The tasks, in scheduling order.
    pub tasks: Vec<Candidate<'a>>,
}

/// A task to be scheduled.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The task ID.
    pub task_id: &'a Id<Task>,
    /// The preassigned node, if any.
    pub node_id: Option<&'a Id<Node>>,
    /// The task that this task replaces, which keeps running in the slot until then.
    pub predecessor: Option<Predecessor<'a>>,
}

impl<'a> Candidate<'a> {
    /// Returns a candidate without a preassigned node or a predecessor.
    pub fn new(task_id: &'a Id<Task>) -> Self {
        Self { task_id, node_id: None, predecessor: None }
    }

    /// Returns whether the task may be placed on the node: it is preassigned to that node or to
    /// none.
    pub(crate) fn allows_node(&self, node_id: &Id<Node>) -> bool {
        self.node_id.is_none_or(|preassigned| preassigned == node_id)
    }
}

/// Scheduling decision for one task.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The task ID.
    pub task_id: IdBuf<Task>,
    /// The assigned node, or the reason that no node is suitable.
    pub outcome: Outcome,
}

/// Result of scheduling a task.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The task is assigned to this node. Its resources are already reserved in the cluster view.
    Assigned(IdBuf<Node>),
    /// The task is assigned and its resources are reserved, but its predecessor must stop before it
    /// starts.
    StopFirst {
        /// The assigned node.
        node_id: IdBuf<Node>,
        /// Reason that the tasks cannot overlap. Empty if overlap was not requested.
        reason: String,
    },
    /// No node is currently suitable, for the specified reason.
    Unschedulable(String),
    /// The task can run on a node after other tasks there have stopped.
    Preempt(Preemption),
}

/// A running task that is being replaced.
#[derive(Clone, Copy, Debug)]
pub struct Predecessor<'a> {
    /// The task ID.
    pub task_id: &'a Id<Task>,
    /// The node on which the task runs.
    pub node_id: &'a Id<Node>,
    /// Whether the replacement should start before this task stops, if both fit.
    pub may_overlap: bool,
}

/// An assignment that requires other tasks on the node to stop first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preemption {
    /// The selected node.
    pub node_id: IdBuf<Node>,
    /// Tasks to preempt. Empty if the tasks that are already stopping free enough resources.
    pub victims: Vec<IdBuf<Task>>,
}
