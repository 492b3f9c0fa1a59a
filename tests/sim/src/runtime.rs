//! A Tokio runtime on which `spawn_blocking` is deterministic.
//!
//! Blocking work runs in order on one seeded thread, and only while no task is runnable. That
//! thread exits when its queue is empty, and only then do the tasks continue. Tokio does not
//! advance a paused clock while blocking work is pending, so the work takes no simulated time. It
//! must not wait for a task.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::{Builder, Runtime};

use crate::rng;

pub struct SimRuntime {
    runtime: Runtime,
    gate: Arc<Gate>,
}

impl SimRuntime {
    pub fn new(seed: u64) -> io::Result<Self> {
        let state = GateState {
            is_parked: false,
            is_blocking: false,
            thread_seeds: StdRng::seed_from_u64(seed),
        };
        let gate = Arc::new(Gate { state: Mutex::new(state), changed: Condvar::new() });
        let hook = |method: fn(&Gate)| {
            let gate = Arc::clone(&gate);
            move || method(&gate)
        };

        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::ZERO)
            // Otherwise the order of tasks would depend on the number of spurious wake-ups.
            .global_queue_interval(1)
            .on_thread_park(hook(Gate::park))
            .on_thread_unpark(hook(Gate::unpark))
            .on_thread_start(hook(Gate::start_blocking))
            .on_thread_stop(hook(Gate::stop_blocking))
            .build()?;
        Ok(Self { runtime, gate })
    }

    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }
}

impl Drop for SimRuntime {
    fn drop(&mut self) {
        // Dropping the runtime joins the blocking thread.
        self.gate.park();
    }
}

/// Mutual exclusion between the runtime's thread and the blocking thread.
struct Gate {
    state: Mutex<GateState>,
    changed: Condvar,
}

struct GateState {
    is_parked: bool,
    is_blocking: bool,
    thread_seeds: StdRng,
}

impl Gate {
    fn park(&self) {
        self.state.lock().is_parked = true;
        self.changed.notify_all();
    }

    fn unpark(&self) {
        let mut state = self.state.lock();
        while state.is_blocking {
            self.changed.wait(&mut state);
        }
        state.is_parked = false;
    }

    fn start_blocking(&self) {
        let mut state = self.state.lock();
        while !state.is_parked {
            self.changed.wait(&mut state);
        }
        state.is_blocking = true;
        rng::seed(state.thread_seeds.random());
    }

    fn stop_blocking(&self) {
        self.state.lock().is_blocking = false;
        self.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_work_is_seeded_and_waits_for_runnable_tasks() {
        async fn draw() -> u64 {
            let work = tokio::task::spawn_blocking(rand::random::<u64>);
            for _ in 0..10_000 {
                tokio::task::yield_now().await;
                assert!(!work.is_finished());
            }
            work.await.unwrap()
        }
        let run = |seed| {
            let runtime = SimRuntime::new(seed).unwrap();
            runtime.block_on(draw())
        };

        assert_eq!(run(1), run(1));
        assert_ne!(run(1), run(2));
    }
}
