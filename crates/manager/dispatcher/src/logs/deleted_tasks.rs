//! Checks the lines that a node attributes to tasks that the store no longer has.
//!
//! Nothing proves that the node ran such a task. It cannot pose as another node or an existing task,
//! though, and the state that its lines make a subscriber keep is bounded.

use std::collections::HashSet;

use swarm_api::id::{ID_LEN, Id};
use swarm_api::{Service, Task};
use swarm_raft_store::View;
use swarm_rpc::LogMessage;

/// Maximum number of tasks, which is more than a node archives.
const MAX_TASKS: usize = 25_000;
/// Maximum number of unfinished lines. A node sends one log at a time.
const MAX_UNFINISHED_LINES: usize = 16;

/// The deleted tasks that one node has sent lines of.
#[derive(Default)]
pub struct DeletedTasks {
    ids: HashSet<String>,
    /// The task ID and stream of each line whose last message was partial.
    unfinished: HashSet<(String, i32)>,
}

impl DeletedTasks {
    /// Returns whether `message` may be relayed, and names its service. Its node ID must be trusted.
    pub fn admit(&mut self, view: &View, service_ids: &[String], message: &mut LogMessage) -> bool {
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
        if is_foreign || !is_valid || !is_within_limit || !service_ids.contains(&context.service_id)
        {
            return false;
        }
        self.ids.insert(id.clone());

        let line = (id.clone(), message.stream);
        self.unfinished.remove(&line);
        message.partial &= self.unfinished.len() < MAX_UNFINISHED_LINES;
        if message.partial {
            self.unfinished.insert(line);
        }

        let service = view.get::<Service>(Id::new(&context.service_id));
        context.service_name = service.map_or("", Service::spec_name).to_owned();
        true
    }
}
