//! Connection limits: in total, and for each key, which identifies the caller.
//!
//! Idle connections never lock a caller out: at the limit, a new connection evicts one that has no
//! request in progress.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::exceeded::{Rejections, Resource};

/// Issues connection permits. Clones share the limit.
#[derive(Clone)]
pub struct ConnectionLimit<K> {
    active_permits: Arc<Mutex<ActivePermits<K>>>,
    max: usize,
    max_per_key: usize,
    /// Label of this limit in the metric.
    metric_label: &'static str,
    rejections: Rejections,
}

/// The permits in use.
struct ActivePermits<K> {
    count: usize,
    next_id: u64,
    /// IDs increase monotonically, so each map is ordered from oldest to newest.
    by_key: HashMap<K, BTreeMap<u64, Activity>>,
}

/// Request state and eviction signal of a connection. Clones belong to the same connection.
#[derive(Clone, Default)]
pub struct Activity {
    has_requested: Arc<AtomicBool>,
    is_busy: Arc<AtomicBool>,
    /// Cancelled when the connection's permit is reassigned to another connection.
    pub evicted: CancellationToken,
}

impl Activity {
    /// Records a request. The connection cannot be evicted as idle until [`Self::mark_idle`] is
    /// called.
    pub fn mark_busy(&self) {
        self.has_requested.store(true, Ordering::Relaxed);
        self.is_busy.store(true, Ordering::Relaxed);
    }

    /// Marks the connection as idle.
    pub fn mark_idle(&self) {
        self.is_busy.store(false, Ordering::Relaxed);
    }

    /// Returns the shared busy flag, for servers that update it directly.
    pub fn busy_flag(&self) -> Arc<AtomicBool> {
        self.is_busy.clone()
    }

    fn is_idle(&self) -> bool {
        !self.is_busy.load(Ordering::Relaxed)
    }

    /// Returns whether the connection has sent a request.
    pub fn has_requested(&self) -> bool {
        self.has_requested.load(Ordering::Relaxed)
    }
}

/// Permit for one connection. Released when dropped.
pub struct Permit<K: Hash + Eq> {
    active_permits: Arc<Mutex<ActivePermits<K>>>,
    key: K,
    id: u64,
    /// State of the connection.
    pub activity: Activity,
}

impl<K: Hash + Eq + Clone> ConnectionLimit<K> {
    /// Creates a limit of `max` connections in total and `max_per_key` for each key.
    pub fn new(max: usize, max_per_key: usize) -> Self {
        let active = ActivePermits { count: 0, next_id: 0, by_key: HashMap::new() };
        Self {
            active_permits: Arc::new(Mutex::new(active)),
            max,
            max_per_key,
            metric_label: "",
            rejections: Rejections::default(),
        }
    }

    pub(crate) fn with_metrics(self, metric_label: &'static str, rejections: Rejections) -> Self {
        Self { metric_label, rejections, ..self }
    }

    /// Returns the counters of rejections and evictions.
    pub fn rejections(&self) -> &Rejections {
        &self.rejections
    }

    /// Acquires a permit, evicting an idle connection if necessary: one of the same key if the key
    /// is at its limit, otherwise one of the key with the most connections. Returns `None` if no
    /// connection is idle.
    pub fn acquire(&self, key: K) -> Option<Permit<K>> {
        self.acquire_up_to(key, self.max_per_key)
    }

    /// Like [`ConnectionLimit::acquire`], with a custom limit for this key.
    pub fn acquire_up_to(&self, key: K, max_per_key: usize) -> Option<Permit<K>> {
        let mut active = self.active_permits.lock();
        if active.count_of(&key) >= max_per_key {
            self.rejections.record(self.metric_label, Resource::Connections);
            active.evict_oldest(&key, Activity::is_idle)?;
        } else if active.count >= self.max {
            self.rejections.record(self.metric_label, Resource::Connections);
            let largest = active.largest_with_idle()?;
            active.evict_oldest(&largest, Activity::is_idle)?;
        }

        Some(self.issue_permit(&mut active, key))
    }

    /// Acquires a permit for an unauthenticated caller, which could keep its connections
    /// artificially busy. At the limit, evicts the oldest connection of the key with the most
    /// connections, even if it is busy. A key with a single connection is therefore evicted last.
    pub fn acquire_unauthenticated(&self, key: K) -> Option<Permit<K>> {
        let mut active = self.active_permits.lock();
        let key_count = active.count_of(&key);
        if active.count < self.max || key_count >= self.max_per_key {
            drop(active);
            return self.acquire(key);
        }

        self.rejections.record(self.metric_label, Resource::Connections);
        let (largest, _) =
            active.by_key.iter().max_by_key(|(_, connections)| eviction_rank(connections))?;
        let largest = largest.clone();
        active.evict_oldest(&largest, |_| true)?;
        Some(self.issue_permit(&mut active, key))
    }

    /// Like [`ConnectionLimit::acquire`], for authenticated keys. If all connections are busy,
    /// evicts the oldest connection of the key with the most connections, unless that would leave
    /// it with fewer connections than `key`.
    pub fn acquire_fair(&self, key: K) -> Option<Permit<K>> {
        if let Some(permit) = self.acquire(key.clone()) {
            return Some(permit);
        }

        let mut active = self.active_permits.lock();
        let key_count = active.count_of(&key);
        let (largest, connections) =
            active.by_key.iter().max_by_key(|(_, connections)| connections.len())?;
        if connections.len() <= key_count + 1 {
            return None;
        }

        let largest = largest.clone();
        active.evict_oldest(&largest, |_| true)?;
        Some(self.issue_permit(&mut active, key))
    }

    /// Always acquires a permit. As a last resort, evicts the key's oldest connection even if it is
    /// busy.
    pub fn force_acquire(&self, key: K) -> Permit<K> {
        if let Some(permit) = self.acquire(key.clone()) {
            return permit;
        }

        let mut active = self.active_permits.lock();
        // If the key has no connection, the limit is briefly exceeded by one.
        let _ = active.evict_oldest(&key, |_| true);
        self.issue_permit(&mut active, key)
    }

    fn issue_permit(&self, active: &mut ActivePermits<K>, key: K) -> Permit<K> {
        let id = active.next_id;
        active.next_id += 1;
        active.count += 1;

        let activity = Activity::default();
        active.by_key.entry(key.clone()).or_default().insert(id, activity.clone());
        Permit { active_permits: Arc::clone(&self.active_permits), key, id, activity }
    }
}

/// Ranks a key for eviction: by its number of connections, then by the age of its oldest one.
fn eviction_rank(connections: &BTreeMap<u64, Activity>) -> (usize, Reverse<Option<u64>>) {
    let oldest_id = connections.keys().next().copied();
    (connections.len(), Reverse(oldest_id))
}

impl<K: Hash + Eq + Clone> ActivePermits<K> {
    fn count_of(&self, key: &K) -> usize {
        self.by_key.get(key).map_or(0, BTreeMap::len)
    }

    /// Returns the key with the most connections among the keys with an idle connection.
    fn largest_with_idle(&self) -> Option<K> {
        let (key, _) = self
            .by_key
            .iter()
            .filter(|(_, connections)| connections.values().any(Activity::is_idle))
            .max_by_key(|(_, connections)| eviction_rank(connections))?;
        Some(key.clone())
    }

    /// Evicts the oldest evictable connection of `key`. Returns `None` if there is none.
    fn evict_oldest(&mut self, key: &K, can_evict: impl Fn(&Activity) -> bool) -> Option<()> {
        let (&id, activity) =
            self.by_key.get(key)?.iter().find(|(_, activity)| can_evict(activity))?;
        activity.evicted.cancel();
        self.release(key, id);
        Some(())
    }
}

impl<K: Hash + Eq> ActivePermits<K> {
    /// Releases a permit. Has no effect for an evicted connection, because its permit was already
    /// reassigned.
    fn release(&mut self, key: &K, id: u64) {
        let Some(connections) = self.by_key.get_mut(key) else { return };
        if connections.remove(&id).is_some() {
            self.count -= 1;
        }
        if connections.is_empty() {
            self.by_key.remove(key);
        }
    }
}

impl<K: Hash + Eq> Drop for Permit<K> {
    fn drop(&mut self) {
        self.active_permits.lock().release(&self.key, self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_retained<K: Hash + Eq>(permit: &Permit<K>) -> bool {
        !permit.activity.evicted.is_cancelled()
    }

    #[test]
    fn idle_flood_does_not_block_new_addresses() {
        let limit = ConnectionLimit::new(4, 2);
        let flood: Vec<_> = ["a", "a", "b", "b"].map(|key| limit.acquire(key).unwrap()).into();
        let new_peers = ["c", "d"].map(|key| limit.acquire(key).unwrap());
        assert!(new_peers.iter().all(is_retained));
        let retained: Vec<bool> = flood.iter().map(is_retained).collect();
        assert_eq!(
            retained,
            [false, true, false, true],
            "each key should lose its oldest connection"
        );
        drop(flood);
        let _free = ["e", "f"].map(|key| limit.acquire(key).unwrap());
        assert!(
            new_peers.iter().all(is_retained),
            "dropped permits should be released exactly once"
        );
    }

    #[test]
    fn new_key_gets_fair_share_when_all_busy() {
        let limit = ConnectionLimit::new(6, 3);
        let busy = |key| {
            let permit = limit.acquire_fair(key)?;
            permit.activity.mark_busy();
            Some(permit)
        };
        let viewers = ["a", "a", "a", "b", "b", "b"].map(|key| busy(key).unwrap());
        assert!(busy("a").is_none());
        let admin = ["c", "c"].map(|key| busy(key).unwrap());
        assert_eq!(viewers.each_ref().map(is_retained), [false, true, true, false, true, true]);
        assert!(
            ["a", "b", "c"].into_iter().all(|key| busy(key).is_none()),
            "each key should have two permits"
        );
        assert!(admin.iter().all(is_retained));
    }

    #[test]
    fn busy_unauthenticated_flood_does_not_evict_new_address() {
        let limit = ConnectionLimit::new(4, 3);
        let busy = |key| {
            let permit = limit.acquire_unauthenticated(key).unwrap();
            permit.activity.mark_busy();
            permit
        };
        let _flood = ["a", "a", "b", "b"].map(busy);
        let joiner = limit.acquire_unauthenticated("joiner").unwrap();
        let _more = ["a", "b", "a", "b", "a", "b"].map(busy);
        assert!(is_retained(&joiner));
        assert_eq!(limit.rejections.snapshot(), [("", Resource::Connections, 7)]);
    }

    #[test]
    fn force_acquire_evicts_oldest_busy_connection() {
        let limit = ConnectionLimit::new(2, 2);
        let busy = [(); 2].map(|()| limit.force_acquire("root"));
        busy.iter().for_each(|permit| permit.activity.mark_busy());
        assert!(limit.acquire("root").is_none());
        let third = limit.force_acquire("root");
        assert_eq!([&busy[0], &busy[1], &third].map(is_retained), [false, true, true]);
    }

    #[test]
    fn key_at_limit_evicts_only_its_idle_connections() {
        let limit = ConnectionLimit::new(4, 2);
        let other = limit.acquire("b").unwrap();
        let [first, second] = ["a", "a"].map(|key| limit.acquire(key).unwrap());
        first.activity.mark_busy();
        let third = limit.acquire("a").unwrap();
        assert_eq!([&first, &second, &third, &other].map(is_retained), [true, false, true, true]);
        third.activity.mark_busy();
        assert!(limit.acquire("a").is_none());
        assert!(limit.acquire("c").is_some());
        first.activity.mark_idle();
        assert!(
            limit.acquire("a").is_some() && !is_retained(&first),
            "idle connection should be evicted"
        );
    }
}
