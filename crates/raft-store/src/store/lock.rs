//! A mutex for async callers that is usually held for microseconds, but sometimes for a large transaction.
//!
//! A caller blocks briefly, which avoids the wakeup latency of an async lock. It then waits asynchronously, so that its
//! thread can run other tasks.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Maximum time for which a caller blocks its thread.
const MAX_BLOCKING: Duration = Duration::from_micros(200);

#[derive(Default)]
pub(super) struct HybridMutex<T> {
    value: Mutex<T>,
    released: Notify,
}

pub(super) struct Guard<'a, T> {
    value: MutexGuard<'a, T>,
    // Dropped after `value`.
    _notifier: Notifier<'a>,
}

struct Notifier<'a>(&'a Notify);

impl<T> HybridMutex<T> {
    /// Acquires the lock. Cancel safe. A panic of the holder does not poison it.
    pub(super) async fn lock(&self) -> Guard<'_, T> {
        loop {
            if let Some(value) = self.value.try_lock_for(MAX_BLOCKING) {
                return Guard { value, _notifier: Notifier(&self.released) };
            }
            // Each release wakes one waiter or leaves a permit, so none is missed.
            self.released.notified().await;
        }
    }
}

impl Drop for Notifier<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl<T> Deref for Guard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Guard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future};

    use super::*;

    #[tokio::test]
    async fn waiters_yield_their_thread_and_all_proceed() {
        let mutex = HybridMutex::<u32>::default();
        let guard = mutex.lock().await;
        let mut waiters = future::join_all((0..3).map(|_| async { *mutex.lock().await += 1 }));
        assert!((&mut waiters).now_or_never().is_none());
        drop(guard);
        waiters.await;
        assert_eq!(*mutex.lock().await, 3);
    }
}
