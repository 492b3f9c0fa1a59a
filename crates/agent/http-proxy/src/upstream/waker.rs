//! The waker of an HTTP/1.1 connection, which has no dedicated task and is polled by the request
//! that uses it.
//!
//! It records whether the connection must be polled, and forwards a wake-up only while the request
//! is suspended. The wake-ups that hyper sends between the two ends of its channels therefore never
//! reach the scheduler.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use parking_lot::Mutex;

/// Waker that can be attached to different tasks over time.
pub struct ConnectionWaker {
    signal: Arc<Signal>,
    waker: Waker,
}

struct Signal(Mutex<State>);

struct State {
    woken: bool,
    task: Option<Waker>,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.0.lock();
        state.woken = true;
        let task = state.task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl ConnectionWaker {
    /// Returns a waker in the woken state, because a new future must be polled once.
    pub fn woken() -> Self {
        let signal = Arc::new(Signal(Mutex::new(State { woken: true, task: None })));
        Self { waker: Waker::from(signal.clone()), signal }
    }

    /// Returns the context with which to poll the connection and its channels.
    pub fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }

    /// Stops forwarding wake-ups.
    pub fn detach(&self) {
        self.signal.0.lock().task = None;
    }

    /// Consumes a recorded wake-up and returns true. Without one, the next wake-up is forwarded to
    /// `task`.
    pub fn take_or_attach(&self, task: Option<&Waker>) -> bool {
        let mut state = self.signal.0.lock();
        let woken = std::mem::take(&mut state.woken);
        state.task = if woken { None } else { task.cloned() };
        woken
    }
}
