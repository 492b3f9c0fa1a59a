//! A running job's connection to the daemon.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::job::{Command, Event};

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Connection of a job to the daemon. Clones share the same state.
#[derive(Clone)]
pub struct Control {
    emit: Arc<dyn Fn(&Event) + Send + Sync>,
    finalize: Arc<AtomicBool>,
    confirm: Arc<AtomicBool>,
}

impl Control {
    /// Creates a connection that passes events to `emit`.
    pub fn new(emit: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        Self { emit: Arc::new(emit), finalize: Arc::default(), confirm: Arc::default() }
    }

    /// Sends an event to the daemon.
    pub fn emit(&self, event: &Event) {
        (self.emit)(event);
    }

    /// Records a command from the daemon.
    pub fn apply(&self, command: Command) {
        match command {
            Command::Finalize => self.finalize.store(true, Ordering::SeqCst),
            Command::Confirm => self.confirm.store(true, Ordering::SeqCst),
        }
    }

    /// Returns whether the daemon has sent [`Command::Finalize`].
    pub fn should_finalize(&self) -> bool {
        self.finalize.load(Ordering::SeqCst)
    }

    /// Blocks until the daemon has sent [`Command::Finalize`].
    pub fn wait_for_finalize(&self) {
        while !self.should_finalize() {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns whether the daemon has sent [`Command::Confirm`].
    pub fn is_confirmed(&self) -> bool {
        self.confirm.load(Ordering::SeqCst)
    }
}
