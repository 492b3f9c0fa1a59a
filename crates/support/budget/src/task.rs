//! Runs a caller's tasks on the pool of its tier, charges their CPU time, and schedules callers
//! fairly.
//!
//! While a task is polled, [`current`] returns its account. Code deep inside a handler, including
//! in-process gRPC calls, uses that to attribute memory, new tasks and forwarded requests to the
//! caller.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use crate::account::{Account, Reservation};
use crate::exceeded::Exceeded;

thread_local! {
    static CURRENT: RefCell<Option<Account>> = const { RefCell::new(None) };
    /// CPU time of this thread that has been charged to an account. An outer scope subtracts the
    /// charges of inner scopes.
    static CHARGED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Returns the account of the current caller; `None` for the daemon's own work.
pub fn current() -> Option<Account> {
    CURRENT.with_borrow(Clone::clone)
}

/// Reserves memory in the budget of the current caller, if there is one.
pub fn reserve(bytes: usize) -> Result<Option<Reservation>, Exceeded> {
    current().map(|account| account.reserve_request_bytes(bytes)).transpose()
}

/// Waits until the current caller, if there is one, may start work whose size a third party
/// determines, such as a download from a registry. The slot is released when the result is dropped.
pub async fn acquire_slot() -> Option<(Account, OwnedSemaphorePermit)> {
    let account = current()?;
    let permit = account.work_slots()?.acquire_owned().await.ok()?;
    Some((account, permit))
}

/// Like [`tokio::spawn`], but the task belongs to the current caller.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    match current() {
        Some(account) => account.spawn(future),
        None => tokio::spawn(future),
    }
}

/// Like [`tokio::task::spawn_blocking`], but the CPU time is charged to the current caller.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let account = current();
    tokio::task::spawn_blocking(move || match account {
        Some(account) => account.enter(work),
        None => work(),
    })
}

impl Account {
    /// Spawns a task of this caller.
    pub fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let runtime = self.budgets().runtime(self.caller().tier.pool());
        runtime.spawn(self.clone().run_fairly(Box::pin(future)))
    }

    /// Runs `future` as a task of this caller and aborts it when the result is dropped. Returns
    /// `None` if the task panicked or its runtime is shutting down.
    pub fn run<F>(&self, future: F) -> impl Future<Output = Option<F::Output>> + Send + use<F>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let task = AbortOnDropHandle::new(self.spawn(future));
        async move { task.await.ok() }
    }

    /// Polls `future` in the surrounding task and attributes it to this caller.
    pub(crate) async fn scope<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| self.enter(|| future.as_mut().poll(cx))).await
    }

    /// Runs `work` with this account as [`current`] and charges the CPU time to it.
    pub(crate) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let is_cpu_limited = self.run_slots().is_some();
        let start_cpu_time = is_cpu_limited.then(uncharged_cpu_time);
        let _scope = AccountGuard {
            account: self,
            outer_account: CURRENT.replace(Some(self.clone())),
            start_cpu_time,
        };
        work()
    }

    /// Drives the future of a task. Each poll needs one of the caller's few run slots, so the
    /// runtime alternates between callers regardless of how many tasks each has. The slot is
    /// released while the future is pending.
    async fn run_fairly<F: Future>(self, mut future: Pin<Box<F>>) -> F::Output {
        let Some(slots) = self.run_slots() else { return self.scope(future).await };

        loop {
            // The semaphore is never closed.
            let slot = slots.acquire().await;
            match self.throttle_delay() {
                Some(delay) => tokio::time::sleep(delay).await,
                None => suspend(Resume::AfterOtherTasks).await,
            }

            // Poll exactly once, so that the slot is not held while the future waits.
            let polled = poll_fn(|cx| Poll::Ready(self.enter(|| future.as_mut().poll(cx)))).await;
            drop(slot);

            match polled {
                Poll::Ready(output) => return output,
                // The future has registered this task's waker.
                Poll::Pending => suspend(Resume::WhenWoken).await,
            }
        }
    }
}

/// When a suspended task continues.
#[derive(PartialEq)]
enum Resume {
    /// The task moves to the end of the run queue.
    AfterOtherTasks,
    /// The task sleeps until its waker is called.
    WhenWoken,
}

/// Returns `Pending` once.
async fn suspend(resume: Resume) {
    let mut has_suspended = false;
    poll_fn(|cx| {
        if has_suspended {
            return Poll::Ready(());
        }

        has_suspended = true;
        if resume == Resume::AfterOtherTasks {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    })
    .await;
}

/// Charges the CPU time and restores the outer account when dropped, also after a panic.
struct AccountGuard<'a> {
    account: &'a Account,
    outer_account: Option<Account>,
    start_cpu_time: Option<Duration>,
}

impl Drop for AccountGuard<'_> {
    fn drop(&mut self) {
        CURRENT.set(self.outer_account.take());
        if let Some(start) = self.start_cpu_time {
            let used = uncharged_cpu_time().saturating_sub(start);
            CHARGED.set(CHARGED.get() + used);
            self.account.charge_cpu(used);
        }
    }
}

/// Returns the CPU time of this thread that has not been charged to an account. Wall-clock time is
/// not used, because it would charge callers for unrelated load on the machine.
fn uncharged_cpu_time() -> Duration {
    thread_cpu_time().saturating_sub(CHARGED.get())
}

#[cfg(target_os = "linux")]
fn thread_cpu_time() -> Duration {
    nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID.now().map_or(Duration::ZERO, Into::into)
}

/// Only the daemon has budgets. `swarmctl` links this crate for the web UI, and charges nothing.
#[cfg(not(target_os = "linux"))]
fn thread_cpu_time() -> Duration {
    Duration::ZERO
}
