//! Evicts audit events when the log is full.
//!
//! Events recorded by managers and events reported by workers have separate limits, so a worker never evicts a manager's event.
//! Within each, only owners with more than an equal share lose events: the oldest ones of their most frequent action.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use swarm_api::{AuditPage, Deed, id};
use swarm_raft_store::View;

use super::is_refused;

/// Limit for managers' events, and again for workers' events. Each takes about 5 MB of memory.
const DEEDS_MAX: usize = 20_000;
/// So many more go at once, so that not each page costs some of the others.
const MARGIN: usize = 1024;
/// For how long they are kept.
const AGE_MAX: Duration = Duration::from_secs(90 * 24 * 3600);

/// What goes to make room for more.
#[derive(Default)]
pub struct Eviction {
    /// Ids of pages that go as a whole.
    pub pages: Vec<String>,
    /// Pages with what stays of them.
    pub thinned: Vec<AuditPage>,
}

/// The reporting worker, if any, the user, and whether the call failed.
type Party<'v> = (&'v str, &'v str, bool);
/// A party and an action.
type Habit<'v> = (Party<'v>, &'v str);

fn habit(deed: &Deed) -> Habit<'_> {
    ((&deed.reported_by, &deed.user, is_refused(deed)), &deed.action)
}

/// Returns the owner that a party's events count against. A worker could invent users, so all of its events count together.
fn owner(party: Party<'_>) -> Party<'_> {
    if party.0.is_empty() { party } else { (party.0, "", false) }
}

impl Eviction {
    /// Selects the events to evict so that `more` fit: expired ones, and then those above their owner's share.
    pub fn for_room(view: &View, now: i64, more: &[Deed]) -> Self {
        let oldest = now.saturating_sub(i64::try_from(AGE_MAX.as_nanos()).unwrap_or(i64::MAX));
        let oldest = id::base36(u128::try_from(oldest).unwrap_or(0), id::ID_LEN);
        let (outdated, kept): (Vec<&AuditPage>, Vec<&AuditPage>) =
            view.all::<AuditPage>().partition(|page| page.id < oldest);
        let pages = outdated.into_iter().map(|page| page.id.clone()).collect();
        let mut eviction = Self { pages, ..Self::default() };
        let mut surplus = surplus(&kept, more, false);
        surplus.extend(self::surplus(&kept, more, true));
        for page in kept {
            if surplus.is_empty() {
                break;
            }
            let mut deeds = Vec::new();
            for deed in &page.deeds {
                if !takes_one(&mut surplus, &habit(deed)) {
                    deeds.push(deed.clone());
                }
            }
            if deeds.is_empty() {
                eviction.pages.push(page.id.clone());
            } else if deeds.len() < page.deeds.len() {
                let (id, meta, lost) = (page.id.clone(), page.meta, page.lost);
                eviction.thinned.push(AuditPage { id, meta, deeds, lost });
            }
        }
        eviction
    }
}

/// Counts one that goes, if some of these still have to.
fn takes_one<'v>(surplus: &mut HashMap<Habit<'v>, usize>, habit: &Habit<'v>) -> bool {
    let Some(left) = surplus.get_mut(habit) else { return false };
    *left -= 1;
    if *left == 0 {
        surplus.remove(habit);
    }
    true
}

/// Returns how many events of each kind to evict so that `more` fit, among either the workers' or the managers' events.
fn surplus<'v>(
    pages: &[&'v AuditPage],
    more: &[Deed],
    of_workers: bool,
) -> HashMap<Habit<'v>, usize> {
    let is_counted = |deed: &&Deed| deed.reported_by.is_empty() != of_workers;
    let stored = || pages.iter().flat_map(|page| &page.deeds).filter(is_counted);
    let added = more.iter().filter(is_counted).count();
    if added == 0 || stored().count() + added <= DEEDS_MAX {
        return HashMap::new();
    }
    let mut habits: HashMap<Habit<'v>, usize> = HashMap::new();
    let mut parties: HashMap<Party<'v>, usize> = HashMap::new();
    let mut owners: HashMap<Party<'v>, usize> = HashMap::new();
    for habit in stored().map(habit) {
        *habits.entry(habit).or_default() += 1;
        *parties.entry(habit.0).or_default() += 1;
        *owners.entry(owner(habit.0)).or_default() += 1;
    }
    let capacity = DEEDS_MAX.saturating_sub(MARGIN + added);
    let share = fair_share(owners.values().copied().collect(), capacity);
    let mut habits: Vec<(Habit<'v>, usize)> = habits.into_iter().collect();
    habits.sort_unstable_by_key(|(habit, count)| Reverse((parties.get(&habit.0), *count, *habit)));
    let evict = |(habit, count): (Habit<'v>, usize)| {
        let held = owners.get_mut(&owner(habit.0))?;
        let evicted = count.min(held.saturating_sub(share));
        *held -= evicted;
        (evicted > 0).then_some((habit, evicted))
    };
    habits.into_iter().filter_map(evict).collect()
}

/// Returns the largest per-owner limit under which all `counts` together fit into `capacity`.
fn fair_share(mut counts: Vec<usize>, mut capacity: usize) -> usize {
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
    use crate::audit::write;
    use crate::clock::Clock;

    const DAY: u64 = 86_400;

    fn deed(node: &str, user: &str, object: usize, outcome: &str) -> Deed {
        let [node, user, outcome] = [node, user, outcome].map(str::to_owned);
        Deed { reported_by: node, user, object: object.to_string(), outcome, ..Deed::default() }
    }

    async fn write_at(store: &Store, seconds: u64, deeds: &[Deed]) {
        let clock = Clock::new(move || SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        write(store, &clock, deeds, 0).await.unwrap();
    }

    /// How many deeds each page has.
    fn pages(store: &Store) -> Vec<usize> {
        store.view().all::<AuditPage>().map(|page| page.deeds.len()).collect()
    }

    #[tokio::test]
    async fn old_deeds_make_room() {
        let store = Store::standalone();
        let many = vec![deed("", "ci", 0, "done"); DEEDS_MAX / 2];
        write_at(&store, 1000 * DAY, &many).await;
        write_at(&store, 1050 * DAY, &many).await;
        assert_eq!(pages(&store).len(), 2);
        write_at(&store, 1051 * DAY, &many[..1]).await;
        let left = DEEDS_MAX / 2 - MARGIN - 1;
        assert_eq!(pages(&store), [left, DEEDS_MAX / 2, 1], "the oldest made room");
        write_at(&store, 1145 * DAY, &many[..1]).await;
        assert_eq!(pages(&store), [1], "the others were too old");
    }

    #[tokio::test]
    async fn nobody_pushes_out_what_he_did_by_doing_something_else() {
        let did = |action: &str, number| {
            let deed = deed("w1", "eve", number, "done");
            Deed { action: action.into(), ..deed }
        };
        let (store, first) = (Store::standalone(), [did("exec", 0)]);
        write_at(&store, 1, &first).await;
        for turn in 0..3 {
            let many: Vec<Deed> = (0..DEEDS_MAX / 2).map(|number| did("kill", number)).collect();
            write_at(&store, 2 + turn, &many).await;
        }
        assert_eq!(store.view().all::<AuditPage>().next().unwrap().deeds, first);
    }

    #[tokio::test]
    async fn whoever_has_most_makes_room_for_others() {
        let refused = |number| deed("", "eve", number, "403");
        // A node could invent users.
        let invented = |number: usize| deed("w2", &number.to_string(), number, "done");
        let floods: [&dyn Fn(usize) -> Deed; 2] = [&refused, &invented];
        for flood in floods {
            let store = Store::standalone();
            let first = [deed("", "ann", 0, "done"), deed("w1", "eve", 0, "done")];
            write_at(&store, 1, &first).await;
            for turn in 0..3 {
                let many: Vec<Deed> = (0..DEEDS_MAX / 2).map(flood).collect();
                write_at(&store, 2 + turn, &many).await;
            }
            assert_eq!(store.view().all::<AuditPage>().next().unwrap().deeds, first);
            // One of the first two events counts against the other limit.
            assert_eq!(pages(&store).iter().sum::<usize>(), DEEDS_MAX - MARGIN + 1);
        }
    }

    #[tokio::test]
    async fn a_worker_evicts_no_manager_event_and_no_other_worker_s_share() {
        let store = Store::standalone();
        let mut others = vec![deed("", "admin", 0, "done"); DEEDS_MAX];
        others.extend(vec![deed("w1", "root@w1", 0, "done"); DEEDS_MAX / 3]);
        write_at(&store, 1, &others).await;
        for turn in 0..10 {
            write_at(&store, 2 + turn, &vec![deed("w2", "admin", 0, "done"); DEEDS_MAX / 8]).await;
        }
        assert_eq!(pages(&store)[0], others.len());
        assert!(pages(&store).iter().sum::<usize>() <= 2 * DEEDS_MAX);
    }
}
