//! Per-port connection limit. Idle clients cannot lock out new ones: when all slots are in use, the
//! longest-idle connection is evicted, starting with the source address that has the most
//! connections.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Maximum number of concurrent connections per port. The same process serves DNS for all
/// containers and must not run out of file descriptors.
pub(super) const MAX_CONNECTIONS: usize = if cfg!(test) { 64 } else { 4096 };
/// Fair share of connections per source address. Above this limit, even active connections can be
/// evicted in favor of other addresses.
const FAIR_SHARE: usize = MAX_CONNECTIONS / 4;
/// Period of inactivity after which a connection is considered idle.
const IDLE_THRESHOLD: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_secs(10) };

/// Connection slots for a single port. Clones share the same state.
#[derive(Clone)]
pub(super) struct Slots {
    created_at: Instant,
    table: Arc<Mutex<SlotTable>>,
}

#[derive(Default)]
struct SlotTable {
    next_id: u64,
    connections: BTreeMap<u64, Connection>,
}

struct Connection {
    client_ip: IpAddr,
    last_active_ms: Arc<AtomicU64>,
    abort: CancellationToken,
}

/// A connection slot, released on drop.
pub(super) struct Slot {
    slots: Slots,
    id: u64,
    /// Time of the last activity, in milliseconds since the [`Slots`] was created.
    last_active_ms: Arc<AtomicU64>,
    /// Canceled when the connection is evicted.
    pub abort: CancellationToken,
}

/// A candidate for eviction.
#[derive(Clone, Copy)]
struct Candidate {
    id: u64,
    client_ip: IpAddr,
    idle: Duration,
}

impl Slots {
    pub fn new() -> Self {
        Self { created_at: Instant::now(), table: Arc::default() }
    }

    /// Acquires a slot for a connection from `client_ip`. Returns `None` if all slots are in use
    /// and none can be evicted.
    pub fn acquire(&self, client_ip: IpAddr) -> Option<Slot> {
        let now = self.elapsed_ms();
        let mut table = self.table.lock();
        if table.connections.len() >= MAX_CONNECTIONS {
            let victim = select_victim(&table.candidates(now), client_ip)?;
            table.connections.remove(&victim)?.abort.cancel();
        }

        let id = table.next_id;
        table.next_id += 1;

        let last_active_ms = Arc::new(AtomicU64::new(now));
        let abort = CancellationToken::new();
        let connection =
            Connection { client_ip, last_active_ms: last_active_ms.clone(), abort: abort.clone() };
        table.connections.insert(id, connection);
        Some(Slot { slots: self.clone(), id, last_active_ms, abort })
    }

    fn elapsed_ms(&self) -> u64 {
        self.created_at.elapsed().as_millis() as u64
    }
}

impl SlotTable {
    fn candidates(&self, now_ms: u64) -> Vec<Candidate> {
        let mut candidates = Vec::with_capacity(self.connections.len());
        for (&id, connection) in &self.connections {
            let idle_ms = now_ms.saturating_sub(connection.last_active_ms.load(Relaxed));
            let idle = Duration::from_millis(idle_ms);
            candidates.push(Candidate { id, client_ip: connection.client_ip, idle });
        }
        candidates
    }
}

impl Slot {
    /// Records activity on the connection.
    pub fn touch(&self) {
        self.last_active_ms.store(self.slots.elapsed_ms(), Relaxed);
    }

    /// Returns the time since the last activity.
    pub fn idle_time(&self) -> Duration {
        let last_active_ms = self.last_active_ms.load(Relaxed);
        Duration::from_millis(self.slots.elapsed_ms().saturating_sub(last_active_ms))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.table.lock().connections.remove(&self.id);
    }
}

/// Selects the connection to evict for a new connection from `client_ip`, and returns its ID.
fn select_victim(candidates: &[Candidate], client_ip: IpAddr) -> Option<u64> {
    let mut counts: HashMap<IpAddr, usize> = HashMap::new();
    for candidate in candidates {
        *counts.entry(candidate.client_ip).or_default() += 1;
    }

    // A client that keeps all slots busy has no idle connections. It must still yield to a client
    // that has less than its fair share.
    let is_below_share = counts.get(&client_ip).copied().unwrap_or_default() < FAIR_SHARE;
    let evictable = candidates.iter().filter(|candidate| {
        let is_above_share = counts[&candidate.client_ip] > FAIR_SHARE;
        candidate.idle >= IDLE_THRESHOLD || (is_above_share && is_below_share)
    });

    let victim =
        evictable.max_by_key(|candidate| (counts[&candidate.client_ip], candidate.idle))?;
    Some(victim.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    #[test]
    fn evicts_longest_idle_connection_of_busiest_address() {
        let idle = |id: u64, from: u8, seconds: u64| {
            let idle = Duration::from_secs(seconds);
            Candidate { id, client_ip: address(from), idle }
        };
        let candidates = [idle(1, 1, 900), idle(2, 2, 50), idle(3, 2, 60), idle(4, 3, 70)];
        assert_eq!(select_victim(&candidates, address(9)), Some(3));
        assert_eq!(select_victim(&candidates[..2], address(9)), Some(1));
        assert_eq!(select_victim(&[], address(9)), None);
    }

    #[test]
    fn dropping_slot_releases_it() {
        let slots = Slots::new();
        let mut acquired: Vec<Slot> =
            (0..MAX_CONNECTIONS).filter_map(|_| slots.acquire(address(1))).collect();
        acquired.truncate(MAX_CONNECTIONS - 1);
        let other = slots.acquire(address(2)).unwrap();
        assert!(acquired.iter().all(|slot| !slot.abort.is_cancelled()));
        let next = slots.acquire(address(3)).unwrap();
        assert_eq!(acquired.iter().filter(|slot| slot.abort.is_cancelled()).count(), 1);
        assert!(!other.abort.is_cancelled() && !next.abort.is_cancelled());
    }
}
