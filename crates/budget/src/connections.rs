//! Connection limits: in total, and for each key, which identifies the caller.
//!
//! Idle connections never lock a caller out: at the limit, a new connection evicts one that has no request in progress.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::exceeded::{Rejections, Resource};

/// Hands out permits. Clones share them.
#[derive(Clone)]
pub struct ConnectionLimit<K> {
    held: Arc<Mutex<Held<K>>>,
    max: usize,
    max_per_key: usize,
    /// Label of this limit in the metric.
    class: &'static str,
    rejections: Rejections,
}

/// The permits in use.
struct Held<K> {
    count: usize,
    next_number: u64,
    /// Numbers increase, so each map is ordered from the oldest connection.
    by_key: HashMap<K, BTreeMap<u64, Activity>>,
}

/// Request state and eviction signal of a connection. Clones belong to the same connection.
#[derive(Clone, Default)]
pub struct Activity {
    has_requested: Arc<AtomicBool>,
    is_busy: Arc<AtomicBool>,
    /// Cancelled when another connection has got the permit.
    pub evicted: CancellationToken,
}

impl Activity {
    /// Notes a request: from now on the connection keeps its permit, until it is idle again.
    pub fn note_request(&self) {
        self.has_requested.store(true, Ordering::Relaxed);
        self.is_busy.store(true, Ordering::Relaxed);
    }

    /// Marks the connection as idle.
    pub fn note_answered(&self) {
        self.is_busy.store(false, Ordering::Relaxed);
    }

    /// Whether the connection keeps its permit, for a server that notes this itself.
    pub fn busy(&self) -> Arc<AtomicBool> {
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

/// Allows one connection. Free again when dropped.
pub struct Permit<K: Hash + Eq> {
    held: Arc<Mutex<Held<K>>>,
    key: K,
    number: u64,
    /// State of the connection.
    pub activity: Activity,
}

impl<K: Hash + Eq + Clone> ConnectionLimit<K> {
    pub(crate) fn new(max: usize, max_per_key: usize) -> Self {
        let held = Held { count: 0, next_number: 0, by_key: HashMap::new() };
        Self {
            held: Arc::new(Mutex::new(held)),
            max,
            max_per_key,
            class: "",
            rejections: Rejections::default(),
        }
    }

    pub(crate) fn counted(self, class: &'static str, rejections: Rejections) -> Self {
        Self { class, rejections, ..self }
    }

    /// Returns a free permit, or evicts an idle connection: one of the same key if the key is at its limit,
    /// else one of the key with the most connections. `None` if no connection is idle.
    pub fn acquire(&self, key: K) -> Option<Permit<K>> {
        self.acquire_up_to(key, self.max_per_key)
    }

    /// Like [`ConnectionLimit::acquire`], with another limit for this key.
    pub fn acquire_up_to(&self, key: K, max_per_key: usize) -> Option<Permit<K>> {
        let mut held = self.held.lock();
        if held.by_key.get(&key).map_or(0, BTreeMap::len) >= max_per_key {
            self.rejections.count(self.class, Resource::Connections);
            held.evict_oldest(&key, Activity::is_idle)?;
        } else if held.count >= self.max {
            self.rejections.count(self.class, Resource::Connections);
            let largest = held.largest_with_idle()?;
            held.evict_oldest(&largest, Activity::is_idle)?;
        }
        Some(self.permit(&mut held, key))
    }

    /// For unauthenticated callers, which can make their connections look busy. When all permits are held, the key with the most
    /// connections loses its oldest, busy or not. A key with a single connection is therefore evicted last.
    pub fn acquire_unauthenticated(&self, key: K) -> Option<Permit<K>> {
        let mut held = self.held.lock();
        let own = held.by_key.get(&key).map_or(0, BTreeMap::len);
        if held.count < self.max || own >= self.max_per_key {
            drop(held);
            return self.acquire(key);
        }
        self.rejections.count(self.class, Resource::Connections);
        let by_size = held.by_key.iter();
        let largest = by_size.max_by_key(|(_, all)| (all.len(), Reverse(all.keys().next())));
        let largest = largest?.0.clone();
        held.evict_oldest(&largest, |_| true)?;
        Some(self.permit(&mut held, key))
    }

    /// Like [`ConnectionLimit::acquire`], for authenticated keys. If all permits are held by busy connections, the key
    /// with the most loses its oldest, unless it would then have fewer than this key.
    pub fn acquire_share(&self, key: K) -> Option<Permit<K>> {
        if let Some(permit) = self.acquire(key.clone()) {
            return Some(permit);
        }
        let mut held = self.held.lock();
        let own = held.by_key.get(&key).map_or(0, BTreeMap::len);
        let (largest, connections) = held.by_key.iter().max_by_key(|(_, all)| all.len())?;
        let largest = (connections.len() > own + 1).then(|| largest.clone())?;
        held.evict_oldest(&largest, |_| true)?;
        Some(self.permit(&mut held, key))
    }

    /// Returns a permit in any case: if no other way is left, that of the key's oldest connection, even if it is busy.
    pub fn seize(&self, key: K) -> Permit<K> {
        if let Some(permit) = self.acquire(key.clone()) {
            return permit;
        }
        let mut held = self.held.lock();
        // If the key has no connection, the limit is briefly exceeded by one.
        let _ = held.evict_oldest(&key, |_| true);
        self.permit(&mut held, key)
    }

    fn permit(&self, held: &mut Held<K>, key: K) -> Permit<K> {
        let (number, activity) = (held.next_number, Activity::default());
        held.next_number += 1;
        held.count += 1;
        held.by_key.entry(key.clone()).or_default().insert(number, activity.clone());
        Permit { held: Arc::clone(&self.held), key, number, activity }
    }
}

impl<K: Hash + Eq + Clone> Held<K> {
    /// The key with the most connections, among the keys with an idle one.
    fn largest_with_idle(&self) -> Option<K> {
        let has_idle = |all: &BTreeMap<u64, Activity>| all.values().any(Activity::is_idle);
        let candidates = self.by_key.iter().filter(|(_, connections)| has_idle(connections));
        let largest = candidates.max_by_key(|(_, connections)| {
            let oldest = connections.keys().next().copied();
            (connections.len(), Reverse(oldest))
        });
        largest.map(|(key, _)| key.clone())
    }

    /// Returns `None` if no connection of `key` may go.
    fn evict_oldest(&mut self, key: &K, may_go: impl Fn(&Activity) -> bool) -> Option<()> {
        let mut connections = self.by_key.get(key)?.iter();
        let (number, activity) = connections.find(|(_, activity)| may_go(activity))?;
        activity.evicted.cancel();
        let number = *number;
        self.release(key, number);
        Some(())
    }
}

impl<K: Hash + Eq> Held<K> {
    /// Has no effect on an evicted connection: its permit belongs to another one.
    fn release(&mut self, key: &K, number: u64) {
        let Some(connections) = self.by_key.get_mut(key) else { return };
        if connections.remove(&number).is_some() {
            self.count -= 1;
        }
        if connections.is_empty() {
            self.by_key.remove(key);
        }
    }
}

impl<K: Hash + Eq> Drop for Permit<K> {
    fn drop(&mut self) {
        self.held.lock().release(&self.key, self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stays<K: Hash + Eq>(permit: &Permit<K>) -> bool {
        !permit.activity.evicted.is_cancelled()
    }

    #[test]
    fn a_few_addresses_with_idle_connections_lock_nobody_out() {
        let limit = ConnectionLimit::new(4, 2);
        let flood: Vec<_> = ["a", "a", "b", "b"].map(|key| limit.acquire(key).unwrap()).into();
        let newcomers = ["c", "d"].map(|key| limit.acquire(key).unwrap());
        assert!(newcomers.iter().all(stays));
        let left: Vec<bool> = flood.iter().map(stays).collect();
        assert_eq!(left, [false, true, false, true], "each gave up its oldest");
        drop(flood);
        let _free = ["e", "f"].map(|key| limit.acquire(key).unwrap());
        assert!(newcomers.iter().all(stays), "a dropped permit is free again, once");
    }

    #[test]
    fn keys_that_hold_all_permits_together_leave_another_one_its_share() {
        let limit = ConnectionLimit::new(6, 3);
        let busy = |key| {
            let permit = limit.acquire_share(key)?;
            permit.activity.note_request();
            Some(permit)
        };
        let viewers = ["a", "a", "a", "b", "b", "b"].map(|key| busy(key).unwrap());
        assert!(busy("a").is_none());
        let admin = ["c", "c"].map(|key| busy(key).unwrap());
        assert_eq!(viewers.each_ref().map(stays), [false, true, true, false, true, true]);
        assert!(["a", "b", "c"].into_iter().all(|key| busy(key).is_none()), "each has two");
        assert!(admin.iter().all(stays));
    }

    #[test]
    fn busy_unauthenticated_connections_do_not_evict_a_new_address() {
        let limit = ConnectionLimit::new(4, 3);
        let busy = |key| {
            let permit = limit.acquire_unauthenticated(key).unwrap();
            permit.activity.note_request();
            permit
        };
        let _flood = ["a", "a", "b", "b"].map(busy);
        let joiner = limit.acquire_unauthenticated("joiner").unwrap();
        let _more = ["a", "b", "a", "b", "a", "b"].map(busy);
        assert!(stays(&joiner));
        assert_eq!(limit.rejections.read(), [("", Resource::Connections, 7)]);
    }

    #[test]
    fn who_seizes_a_permit_always_has_one_and_the_oldest_connection_ends() {
        let limit = ConnectionLimit::new(2, 2);
        let busy = [(); 2].map(|()| limit.seize("root"));
        busy.iter().for_each(|permit| permit.activity.note_request());
        assert!(limit.acquire("root").is_none());
        let third = limit.seize("root");
        assert_eq!([&busy[0], &busy[1], &third].map(stays), [false, true, true]);
    }

    #[test]
    fn a_key_at_its_limit_gives_up_its_own_idle_connections_and_none_that_has_requested() {
        let limit = ConnectionLimit::new(4, 2);
        let other = limit.acquire("b").unwrap();
        let [first, second] = ["a", "a"].map(|key| limit.acquire(key).unwrap());
        first.activity.note_request();
        let third = limit.acquire("a").unwrap();
        assert_eq!([&first, &second, &third, &other].map(stays), [true, false, true, true]);
        third.activity.note_request();
        assert!(limit.acquire("a").is_none());
        assert!(limit.acquire("c").is_some());
        first.activity.note_answered();
        assert!(limit.acquire("a").is_some() && !stays(&first), "it was idle");
    }
}
