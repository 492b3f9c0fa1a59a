//! What the user sees and has chosen, and what keys do. Pure: what is to be done outside is returned as an [`Action`].

mod action;
mod pane_state;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::operation::{Operation, OperationKind};
use super::pane::{Pane, Scope, Selection};
use super::state::{Now, State};
use super::table::{Row, layout_columns};

pub use action::Action;
pub use pane_state::PaneState;

/// What keys have an effect on.
#[derive(Clone, Copy)]
pub struct ViewContext<'a> {
    pub state: &'a State,
    pub now: Now,
    /// Columns of the screen.
    pub width: u16,
}

/// What the last line asks for.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Prompt {
    #[default]
    None,
    /// All keys are shown.
    Help,
    /// A text that rows are to have.
    Filter,
    /// A number of tasks for the service with this id and name.
    Replicas { id: String, name: String, input: String },
    /// Yes or no.
    Confirm(Operation),
}

/// The outcome of what was done.
#[derive(Debug, PartialEq, Eq)]
pub struct StatusMessage {
    pub text: String,
    pub is_error: bool,
}

#[derive(Debug, Default)]
pub struct View {
    /// The one that has the keys.
    pub pane: Pane,
    pub selection: Selection,
    pub prompt: Prompt,
    pub status: Option<StatusMessage>,
    pane_states: [PaneState; Pane::ALL.len()],
}

impl View {
    pub fn pane_state(&self, pane: Pane) -> &PaneState {
        &self.pane_states[pane as usize]
    }

    /// The rows of a pane, filtered and in order.
    pub fn rows(&self, pane: Pane, ctx: &ViewContext<'_>) -> Vec<Row> {
        let rows = pane.rows(ctx.state, &self.selection, ctx.now.time);
        self.pane_state(pane).filter_and_sort(rows, pane.columns())
    }

    /// Tells the outcome of a change.
    pub fn set_status(&mut self, result: anyhow::Result<String>) {
        let is_error = result.is_err();
        let text = result.unwrap_or_else(|error| format!("{error:#}"));
        self.status = Some(StatusMessage { text, is_error });
    }

    /// Does what a key is for.
    pub fn handle_key(&mut self, key: KeyEvent, ctx: &ViewContext<'_>) -> Option<Action> {
        self.status = None;
        if key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL) {
            return Some(Action::Quit);
        }
        match std::mem::take(&mut self.prompt) {
            Prompt::None => return self.handle_command(key.code, ctx),
            Prompt::Help => {}
            Prompt::Filter => self.type_filter(key.code),
            Prompt::Replicas { id, name, input } => {
                return self.type_replicas(key.code, id, name, input);
            }
            Prompt::Confirm(operation) => {
                if matches!(key.code, KeyCode::Char('y' | 'Y')) {
                    return Some(Action::Execute(operation));
                }
                self.set_status(Ok("nothing was changed".to_owned()));
            }
        }
        None
    }

    fn type_filter(&mut self, key: KeyCode) {
        let filter = &mut self.pane_states[self.pane as usize].filter;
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

    fn type_replicas(
        &mut self,
        key: KeyCode,
        id: String,
        name: String,
        mut input: String,
    ) -> Option<Action> {
        match key {
            KeyCode::Enter => {
                let Ok(replicas) = input.parse() else { return None };
                return Some(Action::Execute(Operation {
                    kind: OperationKind::Scale(replicas),
                    id,
                    name,
                }));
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

    fn handle_command(&mut self, key: KeyCode, ctx: &ViewContext<'_>) -> Option<Action> {
        match key {
            KeyCode::Char('q') => return Some(Action::Quit),
            KeyCode::Char('?') => self.prompt = Prompt::Help,
            KeyCode::Char('/') => self.prompt = Prompt::Filter,
            KeyCode::Tab | KeyCode::Right => self.cycle_pane(1),
            KeyCode::BackTab | KeyCode::Left => self.cycle_pane(Pane::ALL.len() - 1),
            KeyCode::Char(digit @ '1'..='4') => {
                self.pane = Pane::ALL[digit as usize - '1' as usize];
            }
            KeyCode::Char('<' | '>' | 'i') => self.sort(key, ctx.width),
            KeyCode::Char('e') => self.selection.include_terminated ^= true,
            KeyCode::Esc => self.go_back(),
            _ => {
                let rows = self.rows(self.pane, ctx);
                let pane_state = &mut self.pane_states[self.pane as usize];
                if !pane_state.move_selection(key, &rows) {
                    let row = rows.get(pane_state.selected_index(&rows))?;
                    return self.handle_row_key(key, &row.id, ctx.state);
                }
            }
        }
        None
    }

    /// Gives the keys to another pane, so many further on.
    fn cycle_pane(&mut self, offset: usize) {
        self.pane = Pane::ALL[(self.pane as usize + offset) % Pane::ALL.len()];
    }

    /// Orders rows by the next column that is shown, or the other way round.
    fn sort(&mut self, key: KeyCode, width: u16) {
        let columns: Vec<usize> = layout_columns(self.pane.columns(), width)
            .into_iter()
            .map(|(index, _)| index)
            .collect();
        let pane_state = &mut self.pane_states[self.pane as usize];
        let current = columns.iter().position(|index| *index == pane_state.column).unwrap_or(0);
        let next = match key {
            KeyCode::Char('<') => current + columns.len() - 1,
            KeyCode::Char('>') => current + 1,
            _ => {
                pane_state.is_reversed ^= true;
                return;
            }
        };
        (pane_state.column, pane_state.is_reversed) = (columns[next % columns.len()], false);
    }

    /// Leaves what was chosen last: a filter, or the tasks of one service or node.
    fn go_back(&mut self) {
        let filter = &mut self.pane_states[self.pane as usize].filter;
        if !filter.is_empty() {
            filter.clear();
        } else if self.pane == Pane::Tasks {
            self.pane = match std::mem::take(&mut self.selection.scope) {
                Scope::All => Pane::Tasks,
                Scope::Service(_) => Pane::Services,
                Scope::Node(_) => Pane::Nodes,
            };
        }
    }
}

#[cfg(test)]
mod tests;
