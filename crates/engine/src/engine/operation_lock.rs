//! The lock that serializes the operations on a container. Its holder can detect that another
//! operation is waiting.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard, watch};

/// A fair asynchronous lock.
#[derive(Default)]
pub(super) struct OperationLock {
    mutex: Arc<Mutex<()>>,
    waiter_count: watch::Sender<usize>,
}

impl OperationLock {
    pub async fn lock(&self) -> OwnedMutexGuard<()> {
        let _waiter = Waiter::register(&self.waiter_count);
        self.mutex.clone().lock_owned().await
    }

    /// Completes when an operation is waiting for the lock.
    pub async fn contended(&self) {
        let mut waiter_count = self.waiter_count.subscribe();
        // This cannot fail, because `self` owns the sender.
        let _ = waiter_count.wait_for(|count| *count > 0).await;
    }
}

/// Counts an operation until it has acquired the lock or is canceled.
struct Waiter<'a>(&'a watch::Sender<usize>);

impl<'a> Waiter<'a> {
    fn register(waiter_count: &'a watch::Sender<usize>) -> Self {
        waiter_count.send_modify(|count| *count += 1);
        Self(waiter_count)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn is_contended_only_while_an_operation_waits() {
        let lock = OperationLock::default();
        let _guard = lock.lock().await;
        assert!(lock.contended().now_or_never().is_none());

        let mut waiter = Box::pin(lock.lock());
        assert!(waiter.as_mut().now_or_never().is_none());
        assert!(lock.contended().now_or_never().is_some());

        drop(waiter);
        assert!(lock.contended().now_or_never().is_none());
    }
}
