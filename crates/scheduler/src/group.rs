//! What is asked of the scheduler, and what it answers.

use swarm_api::{PortConfig, TaskSpec};

/// Tasks of one service with one spec.
#[derive(Clone, Debug)]
pub struct Group<'a> {
    /// Service of the tasks.
    pub service_id: &'a str,
    /// Their spec's version; failures are counted per version.
    pub spec_version: u64,
    /// Their spec.
    pub spec: &'a TaskSpec,
    /// Ports of the service as allocated; the host-mode ones count.
    pub ports: &'a [PortConfig],
    /// Drivers of the networks that they are attached to.
    pub network_drivers: Vec<&'a str>,
    /// The tasks, in the order in which they are served.
    pub tasks: Vec<Candidate<'a>>,
}

/// One task that wants a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Candidate<'a> {
    /// Its id.
    pub task_id: &'a str,
    /// The only node it may go to, if that is settled.
    pub node_id: Option<&'a str>,
    /// The task that runs in its slot until it takes over.
    pub predecessor: Option<Predecessor<'a>>,
}

/// The decision for one task.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The task.
    pub task_id: String,
    /// Its node, or why there is none.
    pub outcome: Outcome,
}

/// Where a task goes.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// To this node, which already holds it in the cluster view.
    Node(String),
    /// To this node, which already holds it in the cluster view, but not beside its predecessor: that has to stop first.
    StopFirst {
        /// The node.
        node_id: String,
        /// In words, why not beside it; empty if that was not asked for.
        reason: String,
    },
    /// To no node now, because of this.
    Unschedulable(String),
    /// To a node where other tasks have to stop first.
    Preempt(Preemption),
}

/// A task that runs until another one takes over.
#[derive(Clone, Copy, Debug)]
pub struct Predecessor<'a> {
    /// Its id.
    pub task_id: &'a str,
    /// Where it runs.
    pub node_id: &'a str,
    /// The new task is to run beside it for a while, if there is room for both.
    pub may_overlap: bool,
}

/// A node that a task gets once others have stopped there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preemption {
    /// The node.
    pub node_id: String,
    /// Tasks that are to stop for it; none if those that are stopping already are enough.
    pub displaced: Vec<String>,
}
