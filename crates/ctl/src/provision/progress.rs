//! Shows a status line for each host that is being processed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;

use swarm_api::text::size::format_decimal;
use swarm_client::ssh::Destination;
use swarm_provision::{Event, Facts};

use crate::output::redraw::{StatusLines, bar};

const BAR_WIDTH: usize = 20;

/// Status lines of all hosts. Output errors are ignored, so that they cannot interrupt an
/// installation.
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

    /// Shows the progress of an installation.
    pub fn report(&self, event: Event<'_>) {
        match event {
            Event::Inspecting => self.set("checking the host"),
            Event::NoMemoryController => self.print(
                "memory limits have no effect until you add cgroup_enable=memory to the kernel \
                 command line and reboot",
            ),
            Event::WaitingForLock => self.set("waiting for another installation to finish"),
            Event::Uploading { package, sent, size } => self.show_upload(package, sent, size),
            Event::Installing => self.set("installing the package"),
            Event::AlreadyInstalled => {
                self.print("swarmd is already installed and is not upgraded")
            }
            Event::StartingDaemon => self.set("starting swarmd"),
        }
    }

    /// Only a terminal shows the bar, because its updates are too frequent for a log.
    fn show_upload(&self, package: &str, sent: u64, size: u64) {
        let text = format!("uploading {package} ({})", format_decimal(size));
        if sent == 0 {
            self.set(text);
        } else if self.progress.display.borrow().is_terminal() {
            let percent = (sent * 100 / size) as usize;
            self.set(format_args!("{text} {}", bar(BAR_WIDTH, percent, 100)));
        }
    }

    /// Prints a warning if the daemon on the host does not start at boot.
    pub fn warn_without_systemd(&self, facts: &Facts) {
        if !facts.has_systemd && !facts.is_running {
            self.print(
                "warning: the host does not run systemd; configure its init system to start swarmd \
                 at boot (current log: /var/log/swarmd.log)",
            );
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
