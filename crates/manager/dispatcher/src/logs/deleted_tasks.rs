//! Checks the lines that a node attributes to tasks that the store no longer has.
//!
//! Nothing proves that the node ran such a task, so it is believed only for the services that may
//! run on it. It cannot pose as another node or an existing task, and the state that its lines make
//! a subscriber keep is bounded.

use std::collections::HashSet;

use swarm_api::id::{ID_LEN, Id};
use swarm_api::{Node, NodeRole, Service, Task};
use swarm_orchestrator::meets_constraints;
use swarm_raft_store::View;
use swarm_rpc::LogMessage;

/// Maximum number of tasks, which is more than a node archives.
const MAX_TASKS: usize = 25_000;
/// Maximum number of unfinished lines. A node sends one log at a time.
const MAX_UNFINISHED_LINES: usize = 16;

/// The deleted tasks that one node has sent lines of.
#[derive(Default)]
pub struct DeletedTasks {
    /// The selected services that may run on the node.
    service_ids: Vec<String>,
    /// The first other service whose lines the node has offered, and whether that was reported.
    withheld: Option<(String, bool)>,
    ids: HashSet<String>,
    /// The task ID and stream of each line whose last message was partial.
    unfinished: HashSet<(String, i32)>,
}

impl DeletedTasks {
    pub fn new(view: &View, node: &Node, selected: &[String]) -> Self {
        let services = selected.iter().filter_map(|id| view.get::<Service>(Id::new(id)));
        let allowed = services.filter(|service| may_have_run(view, service, node));
        Self { service_ids: allowed.map(|service| service.id.clone()).collect(), ..Self::default() }
    }

    /// Returns whether any line of the node can be relayed.
    pub fn is_trusted(&self) -> bool {
        !self.service_ids.is_empty()
    }

    /// Returns the name of a service whose lines were dropped, once.
    pub fn take_withheld(&mut self) -> Option<&str> {
        let (name, is_reported) = self.withheld.as_mut()?;
        (!std::mem::replace(is_reported, true)).then_some(name.as_str())
    }

    /// Returns whether `message` may be relayed, and names its service. Its node ID must be trusted.
    pub fn admit(&mut self, view: &View, selected: &[String], message: &mut LogMessage) -> bool {
        let Some(context) = &mut message.context else { return false };
        let id = &context.task_id;

        // A task that has only just been created, or that never started, still exists.
        let is_foreign = view.get::<Task>(Id::new(id)).is_some_and(|task| {
            task.node_id != context.node_id || task.service_id != context.service_id
        });
        let is_valid = (1..=ID_LEN).contains(&id.len())
            && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
            && *id != context.node_id;
        let is_within_limit = self.ids.len() < MAX_TASKS || self.ids.contains(id);
        if is_foreign || !is_valid || !is_within_limit || !selected.contains(&context.service_id) {
            return false;
        }

        let service = view.get::<Service>(Id::new(&context.service_id));
        let name = service.map_or("", Service::spec_name).to_owned();
        if !self.service_ids.contains(&context.service_id) {
            self.withheld.get_or_insert((name, false));
            return false;
        }
        self.ids.insert(id.clone());

        let line = (id.clone(), message.stream);
        self.unfinished.remove(&line);
        message.partial &= self.unfinished.len() < MAX_UNFINISHED_LINES;
        if message.partial {
            self.unfinished.insert(line);
        }

        context.service_name = name;
        true
    }
}

/// Returns whether the node is a manager, has a task of the service, or meets the constraints of one
/// of its revisions.
fn may_have_run(view: &View, service: &Service, node: &Node) -> bool {
    let revisions = service.history.iter().filter_map(|revision| revision.spec.as_ref());
    let specs = service.spec.iter().chain(&service.previous_spec).chain(revisions);

    node.role() == NodeRole::Manager
        || specs
            .map(|spec| spec.task.as_ref())
            .any(|task| task.is_none_or(|t| meets_constraints(node, t)))
        || view.tasks_by_service(service.id()).any(|task| task.node_id == node.id)
}
