//! Evicts audit events when the log is full.
//!
//! Events recorded by managers and events reported by workers have separate limits, so a worker
//! never evicts a manager's event. Each event is charged to an owner: the reporting worker, or
//! otherwise the user (failed and successful calls count separately). Within each limit, only
//! owners with more than an equal share lose events, starting with the oldest events of their most
//! frequent action.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use swarm_api::id::IdBuf;
use swarm_api::time::UnixTime;
use swarm_api::{AuditBatch, AuditEvent, id};
use swarm_raft_store::View;

use super::is_failure;

/// Maximum number of stored events, applied separately to manager and worker events. Each set uses
/// about 5 MB of memory.
const MAX_EVENTS: usize = 20_000;
/// Number of extra events to evict, so that not every batch triggers an eviction.
const EVICTION_MARGIN: usize = 1024;
/// Retention period for events.
const MAX_AGE: Duration = Duration::from_secs(90 * 24 * 3600);

/// Events selected for eviction.
#[derive(Default)]
pub struct Eviction {
    /// IDs of the batches to remove entirely.
    pub removed: Vec<IdBuf<AuditBatch>>,
    /// Partially evicted batches with their remaining events.
    pub trimmed: Vec<AuditBatch>,
}

/// The origin of an event. A user's failed and successful calls count as different actors.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Actor<'v> {
    /// The reporting worker. Empty for an event that a manager recorded.
    worker: &'v str,
    user: &'v str,
    is_failure: bool,
}

impl Actor<'_> {
    /// Returns the owner that this actor's events are charged to. A worker could forge user names,
    /// so all of its events share one owner.
    fn owner(self) -> Self {
        if self.worker.is_empty() { self } else { Self { user: "", is_failure: false, ..self } }
    }
}

/// A group of events, from which the oldest are evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct ActionKey<'v> {
    actor: Actor<'v>,
    action: &'v str,
}

fn action_key(event: &AuditEvent) -> ActionKey<'_> {
    let is_failure = is_failure(event);

    // Every sign-in is a call by the same anonymous user. One that succeeds is charged to the user
    // who has signed in, as in the object `user ann`.
    let is_sign_in = event.action == "sign_in" && !is_failure;
    let user = event.object.strip_prefix("user ").filter(|_| is_sign_in).unwrap_or(&event.user);

    let actor = Actor { worker: &event.reported_by, user, is_failure };
    ActionKey { actor, action: &event.action }
}

/// The two sets of events that have separate limits.
#[derive(Clone, Copy)]
enum Source {
    Managers,
    Workers,
}

impl Source {
    fn includes(self, event: &AuditEvent) -> bool {
        match self {
            Self::Managers => event.reported_by.is_empty(),
            Self::Workers => !event.reported_by.is_empty(),
        }
    }
}

impl Eviction {
    /// Selects the events to evict so that `incoming` fits: first expired events, then events above
    /// their owner's share.
    pub fn plan(view: &View, now: UnixTime, incoming: &[AuditEvent]) -> Self {
        // The ID of a batch encodes its time.
        let cutoff = now - MAX_AGE;
        let cutoff = id::base36(u128::try_from(cutoff.as_nanos()).unwrap_or(0), id::ID_LEN);
        let (expired, retained): (Vec<&AuditBatch>, Vec<&AuditBatch>) =
            view.all::<AuditBatch>().partition(|batch| batch.id < cutoff);
        let removed = expired.into_iter().map(|batch| batch.id().to_owned()).collect();
        let mut eviction = Self { removed, ..Self::default() };

        let mut surplus = count_surplus(&retained, incoming, Source::Managers);
        surplus.extend(count_surplus(&retained, incoming, Source::Workers));

        for batch in retained {
            if surplus.is_empty() {
                break;
            }

            let mut events = Vec::new();
            for event in &batch.events {
                if !consume_surplus(&mut surplus, &action_key(event)) {
                    events.push(event.clone());
                }
            }

            if events.is_empty() {
                eviction.removed.push(batch.id().to_owned());
            } else if events.len() < batch.events.len() {
                eviction.trimmed.push(AuditBatch {
                    id: batch.id.clone(),
                    meta: batch.meta,
                    events,
                    dropped: batch.dropped,
                });
            }
        }
        eviction
    }
}

/// Decrements the surplus for `key`. Returns whether the event must be evicted.
fn consume_surplus<'v>(surplus: &mut HashMap<ActionKey<'v>, usize>, key: &ActionKey<'v>) -> bool {
    let Some(remaining) = surplus.get_mut(key) else { return false };
    *remaining -= 1;
    if *remaining == 0 {
        surplus.remove(key);
    }
    true
}

/// Returns the number of events to evict per key so that `incoming` fits, for either worker or
/// manager events.
fn count_surplus<'v>(
    batches: &[&'v AuditBatch],
    incoming: &[AuditEvent],
    source: Source,
) -> HashMap<ActionKey<'v>, usize> {
    let stored =
        batches.iter().flat_map(|batch| &batch.events).filter(|event| source.includes(event));
    let added = incoming.iter().filter(|event| source.includes(event)).count();
    if added == 0 || stored.clone().count() + added <= MAX_EVENTS {
        return HashMap::new();
    }

    let mut counts: HashMap<ActionKey<'v>, usize> = HashMap::new();
    let mut events_by_actor: HashMap<Actor<'v>, usize> = HashMap::new();
    let mut events_by_owner: HashMap<Actor<'v>, usize> = HashMap::new();
    for key in stored.map(action_key) {
        *counts.entry(key).or_default() += 1;
        *events_by_actor.entry(key.actor).or_default() += 1;
        *events_by_owner.entry(key.actor.owner()).or_default() += 1;
    }

    let capacity = MAX_EVENTS.saturating_sub(EVICTION_MARGIN + added);
    let share = fair_share(events_by_owner.values().copied().collect(), capacity);

    // Start with the most frequent action of the most active actor. The key only breaks ties.
    let mut counts: Vec<(ActionKey<'v>, usize)> = counts.into_iter().collect();
    counts.sort_unstable_by_key(|(key, count)| {
        Reverse((events_by_actor.get(&key.actor), *count, *key))
    });

    let mut surplus = HashMap::new();
    for (key, count) in counts {
        let Some(owned) = events_by_owner.get_mut(&key.actor.owner()) else { continue };
        let evicted = count.min(owned.saturating_sub(share));
        if evicted > 0 {
            *owned -= evicted;
            surplus.insert(key, evicted);
        }
    }
    surplus
}

/// Returns the largest per-owner limit under which all `counts` together fit into `capacity`.
fn fair_share(mut counts: Vec<usize>, mut capacity: usize) -> usize {
    // An owner below an equal share keeps everything, which leaves more for the remaining ones.
    counts.sort_unstable();
    for (index, count) in counts.iter().enumerate() {
        let share = capacity / (counts.len() - index);
        if *count > share {
            return share;
        }
        capacity -= count;
    }
    usize::MAX
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use swarm_raft_store::Store;

    use super::*;
    use crate::audit::write_batch;
    use swarm_controller::clock::Clock;

    const DAY: u64 = 86_400;

    fn new_event(node: &str, user: &str, object: usize, outcome: &str) -> AuditEvent {
        let [node, user, outcome] = [node, user, outcome].map(str::to_owned);
        AuditEvent {
            reported_by: node,
            user,
            object: object.to_string(),
            outcome,
            ..AuditEvent::default()
        }
    }

    async fn write_at(store: &Store, seconds: u64, events: &[AuditEvent]) {
        let clock = Clock::new(move || SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        write_batch(store, &clock, events, 0).await.unwrap();
    }

    /// Returns the number of events in each batch.
    fn batch_sizes(store: &Store) -> Vec<usize> {
        store.view().all::<AuditBatch>().map(|batch| batch.events.len()).collect()
    }

    #[tokio::test]
    async fn evicts_oldest_and_expired_events() {
        let store = Store::standalone();
        let many = vec![new_event("", "ci", 0, "done"); MAX_EVENTS / 2];
        write_at(&store, 1000 * DAY, &many).await;
        write_at(&store, 1050 * DAY, &many).await;
        assert_eq!(batch_sizes(&store).len(), 2);
        write_at(&store, 1051 * DAY, &many[..1]).await;
        let remaining = MAX_EVENTS / 2 - EVICTION_MARGIN - 1;
        assert_eq!(
            batch_sizes(&store),
            [remaining, MAX_EVENTS / 2, 1],
            "oldest events should be evicted"
        );
        write_at(&store, 1145 * DAY, &many[..1]).await;
        assert_eq!(batch_sizes(&store), [1], "expired events should be evicted");
    }

    #[tokio::test]
    async fn flood_of_one_action_preserves_other_actions() {
        let event_for = |action: &str, number| {
            let event = new_event("w1", "eve", number, "done");
            AuditEvent { action: action.into(), ..event }
        };
        let (store, first) = (Store::standalone(), [event_for("exec", 0)]);
        write_at(&store, 1, &first).await;
        for round in 0..3 {
            let many: Vec<AuditEvent> =
                (0..MAX_EVENTS / 2).map(|number| event_for("kill", number)).collect();
            write_at(&store, 2 + round, &many).await;
        }
        assert_eq!(store.view().all::<AuditBatch>().next().unwrap().events, first);
    }

    #[tokio::test]
    async fn evicts_from_largest_owner_first() {
        let denied = |number| new_event("", "eve", number, "403");
        // A node could forge user names.
        let spoofed = |number: usize| new_event("w2", &number.to_string(), number, "done");
        let floods: [&dyn Fn(usize) -> AuditEvent; 2] = [&denied, &spoofed];
        for flood in floods {
            let store = Store::standalone();
            let first = [new_event("", "ann", 0, "done"), new_event("w1", "eve", 0, "done")];
            write_at(&store, 1, &first).await;
            for round in 0..3 {
                let many: Vec<AuditEvent> = (0..MAX_EVENTS / 2).map(flood).collect();
                write_at(&store, 2 + round, &many).await;
            }
            assert_eq!(store.view().all::<AuditBatch>().next().unwrap().events, first);
            // One of the first two events is charged to the other limit.
            assert_eq!(batch_sizes(&store).iter().sum::<usize>(), MAX_EVENTS - EVICTION_MARGIN + 1);
        }
    }

    #[tokio::test]
    async fn flood_of_sign_ins_preserves_those_of_other_users() {
        let sign_in = |object: &str, outcome: &str| AuditEvent {
            action: "sign_in".into(),
            object: object.into(),
            ..new_event("", "anonymous", 0, outcome)
        };
        for (object, outcome) in
            [("user ann", "PermissionDenied"), ("user ann", "unknown"), ("user eve", "done")]
        {
            let store = Store::standalone();
            let first = [sign_in("user ann", "done")];
            write_at(&store, 1, &first).await;
            for round in 0..3 {
                write_at(&store, 2 + round, &vec![sign_in(object, outcome); MAX_EVENTS / 2]).await;
            }
            assert_eq!(store.view().all::<AuditBatch>().next().unwrap().events, first);
        }
    }

    #[tokio::test]
    async fn worker_cannot_evict_events_of_other_owners() {
        let store = Store::standalone();
        let mut existing = vec![new_event("", "admin", 0, "done"); MAX_EVENTS];
        existing.extend(vec![new_event("w1", "root@w1", 0, "done"); MAX_EVENTS / 3]);
        write_at(&store, 1, &existing).await;
        for round in 0..10 {
            write_at(&store, 2 + round, &vec![new_event("w2", "admin", 0, "done"); MAX_EVENTS / 8])
                .await;
        }
        assert_eq!(batch_sizes(&store)[0], existing.len());
        assert!(batch_sizes(&store).iter().sum::<usize>() <= 2 * MAX_EVENTS);
    }

    #[tokio::test]
    async fn worker_cannot_stop_the_log_by_spreading_its_events() {
        use crate::audit::MAX_BATCH_SIZE;

        // Each action has one large event in every batch, so an eviction changes all batches.
        let event_for = |action: usize| AuditEvent {
            action: action.to_string(),
            object: "x".repeat(400),
            ..new_event("w2", "root@w2", 0, "done")
        };
        let report: Vec<AuditEvent> = (0..MAX_BATCH_SIZE).map(event_for).collect();

        let store = Store::standalone();
        let reports = (MAX_EVENTS / MAX_BATCH_SIZE + 1) as u64;
        for second in 1..=reports {
            write_at(&store, second, &report).await;
        }

        let sizes = batch_sizes(&store);
        assert_eq!(sizes.last(), Some(&MAX_BATCH_SIZE));
        assert!(sizes.iter().sum::<usize>() <= MAX_EVENTS);
    }
}
