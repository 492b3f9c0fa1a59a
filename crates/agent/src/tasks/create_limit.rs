//! Limits the number of containers that are created concurrently. Creation is bound by the CPU and by kernel locks, so
//! more concurrency would only add threads and memory, and would delay every task of a burst until the last one is ready.

use std::num::NonZero;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Concurrent creations per CPU. More than one, because a creation also waits for the disk and for RCU grace periods.
const PERMITS_PER_CPU: usize = 6;
/// Time after which a creation continues without its permit, so that one that waits for a network, a volume or another
/// task does not block the queue.
const MAX_HOLD: Duration = Duration::from_millis(250);

/// First-in, first-out queue of container creations.
pub struct CreateLimit(Semaphore);

impl Default for CreateLimit {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self(Semaphore::new(cpus * PERMITS_PER_CPU))
    }
}

impl CreateLimit {
    /// Waits for a permit and runs `create`. The future is allocated only then, so a queued task uses little memory.
    pub async fn run<F: Future>(&self, create: impl FnOnce() -> F) -> F::Output {
        // The semaphore is never closed.
        let permit = self.0.acquire().await.ok();
        let mut creation = Box::pin(create());
        if let Ok(output) = timeout(MAX_HOLD, &mut creation).await {
            return output;
        }
        drop(permit);
        creation.await
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Runs ten creations that each take `duration` with two permits, and returns the peak concurrency.
    async fn peak_concurrency(duration: Duration) -> usize {
        let (limit, active, peak) = (CreateLimit(Semaphore::new(2)), Cell::new(0), Cell::new(0));
        let create = || async {
            active.set(active.get() + 1);
            peak.set(peak.get().max(active.get()));
            sleep(duration).await;
            active.set(active.get() - 1);
        };
        join_all((0..10).map(|_| limit.run(create))).await;
        peak.get()
    }

    #[tokio::test(start_paused = true)]
    async fn limits_concurrent_creations() {
        assert_eq!(peak_concurrency(MAX_HOLD / 2).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn blocked_creations_do_not_block_the_queue() {
        assert_eq!(peak_concurrency(MAX_HOLD * 100).await, 10);
    }
}
