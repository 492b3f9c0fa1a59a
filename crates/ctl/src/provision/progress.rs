//! Shows a status line for each host that is being processed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;

use swarm_client::ssh::Destination;

use crate::output::redraw::StatusLines;

/// Status lines of all hosts. Output errors are ignored, so that they cannot interrupt an installation.
pub struct Progress {
    display: RefCell<StatusLines>,
    /// Line of each unfinished host, by destination.
    lines: RefCell<BTreeMap<String, String>>,
}

/// Status line of one host, which is removed on drop.
pub struct Status<'p> {
    progress: &'p Progress,
    name: String,
}

impl Progress {
    /// Creates an empty display on stdout.
    pub fn new() -> Self {
        Self { display: RefCell::new(StatusLines::new()), lines: RefCell::default() }
    }

    /// Returns the status line for `destination`.
    pub fn status(&self, destination: &Destination) -> Status<'_> {
        Status { progress: self, name: destination.to_string() }
    }

    fn redraw(&self, messages: &[String]) {
        let lines = self.lines.borrow().clone().into_iter().collect();
        let _ = self.display.borrow_mut().update(messages, lines);
    }
}

impl Status<'_> {
    /// Replaces the status.
    pub fn set(&self, text: impl Display) {
        let line = format!("{}: {text}", self.name);
        self.progress.lines.borrow_mut().insert(self.name.clone(), line);
        self.progress.redraw(&[]);
    }

    /// Replaces the status only on a terminal, for updates that are too frequent for a log.
    pub fn set_transient(&self, text: impl Display) {
        if self.progress.display.borrow().is_terminal() {
            self.set(text);
        }
    }

    /// Removes the status.
    pub fn clear(&self) {
        self.progress.lines.borrow_mut().remove(&self.name);
        self.progress.redraw(&[]);
    }

    /// Prints a permanent line.
    pub fn print(&self, text: impl Display) {
        self.progress.redraw(&[format!("{}: {text}", self.name)]);
    }
}

impl Drop for Status<'_> {
    fn drop(&mut self) {
        self.clear();
    }
}
