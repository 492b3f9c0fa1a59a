//! UI state and key handling. Performs no I/O; side effects are returned as an [`Action`].

mod action;
mod pane_state;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::operation::{Operation, OperationKind};
use super::pane::{Pane, TaskFilter, TaskScope};
use super::state::{Now, State};
use super::table::{Row, layout_columns};

pub use action::Action;
pub use pane_state::PaneState;

/// Inputs for rendering and key handling.
#[derive(Clone, Copy)]
pub struct ViewContext<'a> {
    pub state: &'a State,
    pub now: Now,
    /// Terminal width in columns.
    pub width: u16,
}

/// The active prompt in the footer.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Prompt {
    #[default]
    None,
    /// The help screen is displayed.
    Help,
    /// Filter text input.
    Filter,
    /// Replica count input for a service.
    Replicas { id: String, name: String, input: String },
    /// Confirmation of an operation.
    Confirm(Operation),
}

/// Result of the last operation.
#[derive(Debug, PartialEq, Eq)]
pub struct StatusMessage {
    pub text: String,
    pub is_error: bool,
}

/// UI state of the dashboard.
#[derive(Debug, Default)]
pub struct View {
    /// The focused pane.
    pub focused_pane: Pane,
    pub task_filter: TaskFilter,
    pub prompt: Prompt,
    pub status: Option<StatusMessage>,
    pane_states: [PaneState; Pane::ALL.len()],
}

impl View {
    pub fn pane_state(&self, pane: Pane) -> &PaneState {
        &self.pane_states[pane as usize]
    }

    /// Returns the filtered and sorted rows of `pane`.
    pub fn rows(&self, pane: Pane, ctx: &ViewContext<'_>) -> Vec<Row> {
        let rows = pane.rows(ctx.state, &self.task_filter, ctx.now.time);
        self.pane_state(pane).filter_and_sort(rows, pane.columns())
    }

    /// Displays `text` in the footer until the next key press.
    pub fn show_status(&mut self, text: String) {
        self.status = Some(StatusMessage { text, is_error: false });
    }

    /// Like [`View::show_status`], but highlights `text` as an error.
    pub fn show_error(&mut self, text: String) {
        self.status = Some(StatusMessage { text, is_error: true });
    }

    /// Handles a key press and returns the resulting action, if any.
    pub fn handle_key(&mut self, key: KeyEvent, ctx: &ViewContext<'_>) -> Option<Action> {
        self.status = None;
        if key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL) {
            return Some(Action::Quit);
        }

        // Taking the prompt closes it. A handler that needs more input sets it again.
        match std::mem::take(&mut self.prompt) {
            Prompt::None => return self.handle_command_key(key.code, ctx),
            Prompt::Help => {}
            Prompt::Filter => self.handle_filter_key(key.code),
            Prompt::Replicas { id, name, input } => {
                return self.handle_replicas_key(key.code, id, name, input);
            }
            Prompt::Confirm(operation) => {
                if matches!(key.code, KeyCode::Char('y' | 'Y')) {
                    return Some(Action::Execute(operation));
                }
                self.show_status("canceled".to_owned());
            }
        }
        None
    }

    fn handle_filter_key(&mut self, key: KeyCode) {
        let filter = &mut self.focused_pane_state().filter;
        match key {
            KeyCode::Char(ch) => filter.push(ch),
            KeyCode::Backspace => {
                filter.pop();
            }
            KeyCode::Esc => filter.clear(),
            _ => {}
        }

        if !matches!(key, KeyCode::Enter | KeyCode::Esc) {
            self.prompt = Prompt::Filter;
        }
    }

    fn handle_replicas_key(
        &mut self,
        key: KeyCode,
        id: String,
        name: String,
        mut input: String,
    ) -> Option<Action> {
        match key {
            KeyCode::Enter => {
                let kind = OperationKind::Scale(input.parse().ok()?);
                return Some(Action::Execute(Operation { kind, id, name }));
            }
            KeyCode::Esc => return None,
            KeyCode::Char(digit) if digit.is_ascii_digit() => input.push(digit),
            KeyCode::Backspace => {
                input.pop();
            }
            _ => {}
        }

        self.prompt = Prompt::Replicas { id, name, input };
        None
    }

    fn handle_command_key(&mut self, key: KeyCode, ctx: &ViewContext<'_>) -> Option<Action> {
        match key {
            KeyCode::Char('q') => return Some(Action::Quit),
            KeyCode::Char('?') => self.prompt = Prompt::Help,
            KeyCode::Char('/') => self.prompt = Prompt::Filter,
            KeyCode::Tab | KeyCode::Right => self.focus_adjacent_pane(Direction::Next),
            KeyCode::BackTab | KeyCode::Left => self.focus_adjacent_pane(Direction::Previous),
            KeyCode::Char(digit @ '1'..='4') => {
                self.focused_pane = Pane::ALL[digit as usize - '1' as usize];
            }
            KeyCode::Char('<') => self.sort_by_adjacent_column(Direction::Previous, ctx.width),
            KeyCode::Char('>') => self.sort_by_adjacent_column(Direction::Next, ctx.width),
            KeyCode::Char('i') => {
                let pane_state = self.focused_pane_state();
                pane_state.is_reversed = !pane_state.is_reversed;
            }
            KeyCode::Char('e') => {
                self.task_filter.include_terminated = !self.task_filter.include_terminated;
            }
            KeyCode::Esc => self.go_back(),
            _ => {
                let rows = self.rows(self.focused_pane, ctx);
                let pane_state = self.focused_pane_state();
                if !pane_state.move_selection(key, &rows) {
                    let row = rows.get(pane_state.selected_index(&rows))?;
                    return self.handle_row_key(key, &row.id, ctx.state);
                }
            }
        }
        None
    }

    fn focused_pane_state(&mut self) -> &mut PaneState {
        &mut self.pane_states[self.focused_pane as usize]
    }

    fn focus_adjacent_pane(&mut self, direction: Direction) {
        self.focused_pane = Pane::ALL[direction.step(self.focused_pane as usize, Pane::ALL.len())];
    }

    /// Sorts by the previous or next column that is visible at `width`, in its default order.
    fn sort_by_adjacent_column(&mut self, direction: Direction, width: u16) {
        let visible: Vec<usize> = layout_columns(self.focused_pane.columns(), width)
            .into_iter()
            .map(|(index, _)| index)
            .collect();

        // The sort column is no longer visible if the terminal has become too narrow for it.
        let pane_state = self.focused_pane_state();
        let current =
            visible.iter().position(|index| *index == pane_state.sort_column).unwrap_or(0);

        pane_state.sort_column = visible[direction.step(current, visible.len())];
        pane_state.is_reversed = false;
    }

    /// Clears the filter or, if there is none, returns from the tasks of a service or node.
    fn go_back(&mut self) {
        let filter = &mut self.focused_pane_state().filter;
        if !filter.is_empty() {
            filter.clear();
        } else if self.focused_pane == Pane::Tasks {
            self.focused_pane = match std::mem::take(&mut self.task_filter.scope) {
                TaskScope::All => Pane::Tasks,
                TaskScope::Service(_) => Pane::Services,
                TaskScope::Node(_) => Pane::Nodes,
            };
        }
    }
}

/// Direction of a move through a list that wraps around.
#[derive(Clone, Copy)]
enum Direction {
    Previous,
    Next,
}

impl Direction {
    /// Returns the index adjacent to `index` in a list of `len` items.
    fn step(self, index: usize, len: usize) -> usize {
        match self {
            Self::Previous => (index + len - 1) % len,
            Self::Next => (index + 1) % len,
        }
    }
}

#[cfg(test)]
mod tests;
