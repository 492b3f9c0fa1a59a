//! Usage counters of callers. All listeners of a node share them, so opening more connections does
//! not increase a budget.

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::caller::Caller;
use crate::connections::ConnectionLimit;
use crate::cpu::CpuBucket;
use crate::exceeded::{Exceeded, Rejections, Resource};
use crate::runtimes::{Handles, Runtimes};
use crate::tier::{Limits, Pool, SHARED_BYTES, SHARED_REQUESTS, SharedLimit, Tier};

/// Maximum number of concurrently runnable tasks for one CPU-limited caller.
const MAX_RUNNABLE_TASKS: usize = 2;
/// Maximum number of concurrent [`crate::acquire_slot`] operations for one CPU-limited caller.
pub(crate) const MAX_WORK_SLOTS: usize = 8;
/// Minimum table size at which unused accounts are removed. The table is swept each time it
/// doubles.
const MIN_SWEEP_SIZE: usize = 256;

type Counter = Arc<AtomicUsize>;

/// The accounts of all callers of a node. Clones share them.
#[derive(Clone)]
pub struct Budgets(Arc<Registry>);

struct Registry {
    handles: Handles,
    table: Mutex<AccountTable>,
    /// Combined usage of all callers in [`Tier::Anonymous`].
    anonymous_usage: Usage,
    /// Combined usage of all callers in [`Tier::AnonymousHttp`].
    anonymous_http_usage: Usage,
    rejections: Rejections,
}

#[derive(Default)]
struct AccountTable {
    accounts: HashMap<Caller, Arc<AccountState>>,
    next_sweep_size: usize,
}

#[derive(Default)]
struct Usage {
    requests: Counter,
    request_bytes: Counter,
}

struct AccountState {
    caller: Caller,
    usage: Usage,
    response_bytes: Counter,
    cpu: Option<Mutex<CpuBucket>>,
    run_slots: Arc<Semaphore>,
    work_slots: Option<Arc<Semaphore>>,
}

impl AccountState {
    fn new(caller: &Caller, now: Instant) -> Self {
        let Limits { cpu_percent, cpu_burst, .. } = caller.tier.limits();
        Self {
            caller: caller.clone(),
            usage: Usage::default(),
            response_bytes: Counter::default(),
            cpu: cpu_percent.map(|percent| Mutex::new(CpuBucket::new(percent, cpu_burst, now))),
            run_slots: Arc::new(Semaphore::new(MAX_RUNNABLE_TASKS)),
            work_slots: cpu_percent.map(|_| Arc::new(Semaphore::new(MAX_WORK_SLOTS))),
        }
    }
}

impl AccountTable {
    /// Removes the accounts that are indistinguishable from new ones.
    fn sweep(&mut self, now: Instant) {
        // An account with a partly used CPU bucket stays. Otherwise a caller that has used up its
        // CPU time could disconnect and come back with a full bucket.
        self.accounts.retain(|_, state| {
            let is_in_use = Arc::strong_count(state) > 1;
            is_in_use || state.cpu.as_ref().is_some_and(|cpu| !cpu.lock().is_full(now))
        });
        self.next_sweep_size = (self.accounts.len() * 2).max(MIN_SWEEP_SIZE);
    }
}

impl Budgets {
    /// Runs API work on `runtimes`, and requests from other nodes on `main_runtime`.
    pub fn new(runtimes: &Runtimes, main_runtime: Handle) -> Self {
        Self::with_handles(runtimes.handles(main_runtime))
    }

    /// Runs all work on one runtime, for tests.
    pub fn with_runtime(runtime: Handle) -> Self {
        Self::with_handles(Handles::single(runtime))
    }

    fn with_handles(handles: Handles) -> Self {
        Self(Arc::new(Registry {
            handles,
            table: Mutex::default(),
            anonymous_usage: Usage::default(),
            anonymous_http_usage: Usage::default(),
            rejections: Rejections::default(),
        }))
    }

    /// Returns the account of `caller`, creating it if necessary.
    pub fn account(&self, caller: Caller) -> Account {
        let mut table = self.0.table.lock();
        let now = Instant::now();
        if table.accounts.len() >= table.next_sweep_size {
            table.sweep(now);
        }

        let state = table
            .accounts
            .entry(caller)
            .or_insert_with_key(|caller| Arc::new(AccountState::new(caller, now)));
        Account { state: state.clone(), budgets: self.clone() }
    }

    /// Creates a connection limit that counts its rejections and evictions under `class`.
    pub fn connection_limit<K: Hash + Eq + Clone>(
        &self,
        class: &'static str,
        max: usize,
        max_per_key: usize,
    ) -> ConnectionLimit<K> {
        ConnectionLimit::new(max, max_per_key).with_metrics(class, self.0.rejections.clone())
    }

    /// Returns the runtime of a pool.
    pub fn runtime(&self, pool: Pool) -> &Handle {
        self.0.handles.get(pool)
    }

    /// Returns the rejection counters, which are exported as a metric.
    pub fn rejections(&self) -> &Rejections {
        &self.0.rejections
    }

    #[cfg(test)]
    pub(crate) fn account_count(&self) -> usize {
        self.0.table.lock().accounts.len()
    }
}

/// The budget of one caller. Clones share it.
#[derive(Clone)]
pub struct Account {
    state: Arc<AccountState>,
    budgets: Budgets,
}

impl Account {
    /// Returns the caller that owns this account.
    pub fn caller(&self) -> &Caller {
        &self.state.caller
    }

    /// Returns the limits of the caller's tier.
    pub fn limits(&self) -> Limits {
        self.caller().tier.limits()
    }

    /// Returns the registry that this account belongs to.
    pub fn budgets(&self) -> &Budgets {
        &self.budgets
    }

    /// Returns the slots of [`crate::acquire_slot`], or `None` if the caller has no limit.
    pub(crate) fn work_slots(&self) -> Option<Arc<Semaphore>> {
        self.state.work_slots.clone()
    }

    /// Admits one request, which is counted until the reservation is dropped.
    pub(crate) fn admit(&self) -> Result<Reservation, Exceeded> {
        if self.caller().tier.rejects_when_over_cpu_budget()
            && let Some(cpu) = &self.state.cpu
            && cpu.lock().is_empty(Instant::now())
        {
            let percent = self.limits().cpu_percent.unwrap_or_default();
            let limit = format!("at most {percent}% of one CPU core; retry later");
            return Err(self.exceeded(Resource::Cpu, limit));
        }

        self.check_unread_responses()?;

        let max = self.limits().requests;
        match self.try_acquire(|usage| &usage.requests, 1, max, SHARED_REQUESTS) {
            Ok(reservation) => Ok(reservation),
            Err(effective_max) => {
                let limit = format!("at most {effective_max} concurrent requests");
                Err(self.exceeded(Resource::Requests, limit))
            }
        }
    }

    /// Reserves `bytes` of request memory until the reservation is dropped. Fails if the caller's
    /// limit would be exceeded.
    pub fn reserve_request_bytes(&self, bytes: usize) -> Result<Reservation, Exceeded> {
        let max = self.limits().request_bytes;
        match self.try_acquire(|usage| &usage.request_bytes, bytes, max, SHARED_BYTES) {
            Ok(reservation) => Ok(reservation),
            Err(effective_max) => {
                let limit = format!("at most {effective_max} bytes for requests in progress");
                Err(self.exceeded(Resource::RequestBytes, limit))
            }
        }
    }

    /// Counts a part of a response until the caller has read it. Fails only if earlier parts have
    /// used up the budget, so a single response can have any size.
    pub(crate) fn reserve_response(&self, bytes: usize) -> Result<Reservation, Exceeded> {
        self.check_unread_responses()?;

        self.state.response_bytes.fetch_add(bytes, Relaxed);
        let per_caller = self.state.response_bytes.clone();
        Ok(Reservation { _account: self.clone(), per_caller, shared: None, amount: bytes })
    }

    fn check_unread_responses(&self) -> Result<(), Exceeded> {
        let max = self.limits().response_bytes;
        if self.state.response_bytes.load(Relaxed) <= max {
            return Ok(());
        }

        let limit = format!("at most {max} bytes of unread responses");
        Err(self.exceeded(Resource::ResponseBytes, limit))
    }

    /// Adds `amount` to the counters of the caller and its tier. On failure, returns the limit that
    /// currently applies to the caller.
    fn try_acquire(
        &self,
        counter: fn(&Usage) -> &Counter,
        amount: usize,
        max: usize,
        shared_limit: SharedLimit,
    ) -> Result<Reservation, usize> {
        let shared = match self.caller().tier {
            Tier::Anonymous => Some(counter(&self.budgets.0.anonymous_usage).clone()),
            Tier::AnonymousHttp => Some(counter(&self.budgets.0.anonymous_http_usage).clone()),
            _ => None,
        };
        let per_caller = counter(&self.state.usage).clone();

        // Add first and check afterwards. If the check fails, dropping the reservation undoes the
        // additions.
        let used = per_caller.fetch_add(amount, Relaxed).saturating_add(amount);
        let used_by_all = match &shared {
            Some(shared) => shared.fetch_add(amount, Relaxed).saturating_add(amount),
            None => 0,
        };
        let reservation = Reservation { _account: self.clone(), per_caller, shared, amount };

        // If an attacker with many addresses uses up the tier's total, every other caller still
        // gets the guaranteed minimum.
        let max = if used_by_all > shared_limit.total { shared_limit.guaranteed } else { max };
        if used <= max { Ok(reservation) } else { Err(max) }
    }

    /// Creates an [`Exceeded`] error and records the rejection.
    pub(crate) fn exceeded(&self, resource: Resource, limit: String) -> Exceeded {
        self.budgets.0.rejections.record(self.caller().tier.name(), resource);
        Exceeded { caller: self.caller().to_string(), resource, limit }
    }

    pub(crate) fn charge_cpu(&self, used: Duration) {
        if let Some(cpu) = &self.state.cpu {
            cpu.lock().charge(used, Instant::now());
        }
    }

    /// Returns the delay that keeps the caller's tasks within the CPU budget, if any.
    pub(crate) fn throttle_delay(&self) -> Option<Duration> {
        self.state.cpu.as_ref()?.lock().throttle_delay(Instant::now())
    }

    /// Returns the semaphore that limits runnable tasks; `None` if CPU time is not limited.
    pub(crate) fn run_slots(&self) -> Option<&Arc<Semaphore>> {
        self.state.cpu.as_ref().map(|_| &self.state.run_slots)
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Account").field(self.caller()).finish()
    }
}

/// A reserved share of a budget, released on drop.
#[derive(Debug)]
pub struct Reservation {
    /// Keeps the account in the table.
    _account: Account,
    per_caller: Counter,
    shared: Option<Counter>,
    amount: usize,
}

impl Reservation {
    /// Takes over another reservation of the same account and resource.
    pub(crate) fn merge(&mut self, mut other: Self) {
        self.amount += std::mem::take(&mut other.amount);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.per_caller.fetch_sub(self.amount, Relaxed);
        if let Some(shared) = &self.shared {
            shared.fetch_sub(self.amount, Relaxed);
        }
    }
}
