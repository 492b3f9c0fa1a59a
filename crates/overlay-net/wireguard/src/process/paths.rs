//! Passes changes of the paths from the timer thread to the daemon, which waits for them.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::protocol::Paths;

/// Maximum wait for a change. The thread of a daemon that has exited ends only after it.
const MAX_WAIT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct SharedPaths {
    paths: Mutex<Paths>,
    changed: Condvar,
}

impl SharedPaths {
    pub fn get(&self) -> Paths {
        self.paths.lock().clone()
    }

    pub fn publish(&self, paths: Paths) {
        let mut current = self.paths.lock();
        if *current != paths {
            *current = paths;
            self.changed.notify_all();
        }
    }

    /// Returns the paths once they differ from `known`, or after [`MAX_WAIT`].
    pub fn wait_for_change(&self, known: &Paths) -> Paths {
        let mut current = self.paths.lock();
        self.changed.wait_while_for(&mut current, |paths| *paths == *known, MAX_WAIT);
        current.clone()
    }
}
