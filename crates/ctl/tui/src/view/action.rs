//! Actions on the selected object.

use crossterm::event::KeyCode;
use swarm_api::{Node, Service, Task, TaskState};

use super::{Prompt, View};
use crate::operation::{Operation, OperationKind};
use crate::pane::{Pane, TaskScope};
use crate::state::State;

/// Number of log lines to show per task initially.
const LOG_TAIL: &str = "100";

/// A side effect requested by a key press.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    Quit,
    /// Runs `swarmctl` with these arguments on the terminal until it exits.
    RunSubcommand(Vec<String>),
    Execute(Operation),
}

impl View {
    /// Handles a key press for the object `id` in the focused pane.
    pub(super) fn handle_row_key(
        &mut self,
        key: KeyCode,
        id: &str,
        state: &State,
    ) -> Option<Action> {
        match self.focused_pane {
            Pane::Nodes => {
                self.handle_node_key(key, state.cache.nodes.get(id)?);
                None
            }
            Pane::Services => self.handle_service_key(key, state.cache.services.get(id)?),
            Pane::Tasks => self.handle_task_key(key, state.cache.tasks.get(id)?),
            Pane::Events => None,
        }
    }

    fn handle_node_key(&mut self, key: KeyCode, node: &Node) {
        let id = node.id.as_str();
        let name = node.hostname();
        match key {
            KeyCode::Enter => self.show_tasks(TaskScope::Node(id.to_owned())),
            KeyCode::Char('d') => self.request_confirmation(OperationKind::Drain, id, name),
            KeyCode::Char('a') => self.request_confirmation(OperationKind::Activate, id, name),
            _ => {}
        }
    }

    fn handle_task_key(&mut self, key: KeyCode, task: &Task) -> Option<Action> {
        match key {
            KeyCode::Enter | KeyCode::Char('l') => {
                let has_tty = task.container().is_some_and(|container| container.tty);
                Some(follow_logs_action(&task.id, has_tty))
            }
            KeyCode::Char('x') => self.open_shell(task),
            _ => None,
        }
    }

    fn handle_service_key(&mut self, key: KeyCode, service: &Service) -> Option<Action> {
        let id = service.id.as_str();
        let name = service.spec_name();
        match key {
            KeyCode::Enter => self.show_tasks(TaskScope::Service(id.to_owned())),
            KeyCode::Char('l') => {
                let container = service.container();
                let has_tty = container.is_some_and(|container| container.tty);
                return Some(follow_logs_action(id, has_tty));
            }
            KeyCode::Char('s') if service.is_global() => {
                self.show_error(format!("cannot scale global service {name}"));
            }
            KeyCode::Char('s') => {
                self.prompt = Prompt::Replicas {
                    id: id.to_owned(),
                    name: name.to_owned(),
                    input: String::new(),
                };
            }
            KeyCode::Char('r') => self.request_confirmation(OperationKind::Restart, id, name),
            KeyCode::Char('b') => self.request_confirmation(OperationKind::RollBack, id, name),
            _ => {}
        }
        None
    }

    fn open_shell(&mut self, task: &Task) -> Option<Action> {
        if task.state() != TaskState::Running {
            self.show_error(format!("{} is not running", task.slot_name()));
            return None;
        }

        let args = ["exec", "-it", &task.id, "sh"];
        Some(Action::RunSubcommand(args.map(str::to_owned).to_vec()))
    }

    fn show_tasks(&mut self, scope: TaskScope) {
        self.task_filter.scope = scope;
        self.focused_pane = Pane::Tasks;
    }

    fn request_confirmation(&mut self, kind: OperationKind, id: &str, name: &str) {
        self.prompt = Prompt::Confirm(Operation { kind, id: id.to_owned(), name: name.to_owned() });
    }
}

/// Returns the action that follows service or task logs.
fn follow_logs_action(id: &str, has_tty: bool) -> Action {
    let mut args = vec!["service", "logs", "--follow", "--tail", LOG_TAIL];
    if has_tty {
        args.push("--raw");
    }
    args.push(id);
    Action::RunSubcommand(args.into_iter().map(str::to_owned).collect())
}
