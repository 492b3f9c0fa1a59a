//! Limits the number of containers that are created or removed concurrently. This work is bound by
//! the CPU and by kernel locks, so more concurrency would only add threads and memory, and would
//! delay every task of a burst until the last one is ready.

use std::num::NonZero;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Concurrent operations per CPU. More than one, because an operation also waits for the disk and
/// for RCU grace periods.
const PERMITS_PER_CPU: usize = 6;
/// Time after which an operation releases its permit and continues without it. An operation that
/// waits for a network, a volume or another task would otherwise block the queue.
const MAX_HOLD: Duration = Duration::from_millis(250);

/// First-in, first-out queue of container operations.
pub struct ConcurrencyLimit(Semaphore);

impl Default for ConcurrencyLimit {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self(Semaphore::new(cpus * PERMITS_PER_CPU))
    }
}

impl ConcurrencyLimit {
    /// Waits for a permit and runs `operation`. The future is allocated only then, so a queued task
    /// uses little memory.
    pub async fn run<F: Future>(&self, operation: impl FnOnce() -> F) -> F::Output {
        // The semaphore is never closed.
        let permit = self.0.acquire().await.ok();
        let mut running = Box::pin(operation());
        if let Ok(output) = timeout(MAX_HOLD, &mut running).await {
            return output;
        }

        drop(permit);
        running.await
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn limits_concurrency_unless_operations_are_blocked() {
        for (duration, expected) in [(MAX_HOLD / 2, 2), (MAX_HOLD * 100, 10)] {
            let limit = ConcurrencyLimit(Semaphore::new(2));
            let (active, peak) = (Cell::new(0), Cell::new(0));
            let operation = || async {
                active.set(active.get() + 1);
                peak.set(peak.get().max(active.get()));
                sleep(duration).await;
                active.set(active.get() - 1);
            };
            join_all((0..10).map(|_| limit.run(operation))).await;
            assert_eq!(peak.get(), expected);
        }
    }
}
