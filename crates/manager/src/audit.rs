//! The audit log. Events are queued in memory and written to the store in batches, so no call waits for them. If a leader
//! crashes, its most recent events may be lost.
//!
//! Events that workers report are untrusted. They have their own share of the queue and of the stored log.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::audit::{DONE, UNKNOWN};
use swarm_api::{AuditPage, Deed, id, level, text};
use swarm_raft_store::{Store, StoreError};
use tokio::sync::Notify;

use crate::clock::Clock;
use crate::level::is_kept;
use eviction::Eviction;

mod call;
mod eviction;

pub use call::PendingEvent;

/// Capacity of the queue. Further events are only counted.
const QUEUE: usize = 4096;
/// Queue length from which failed calls are only counted. Failing is free, and must not hide successful calls.
const REFUSED: usize = QUEUE / 2;
/// Queue length from which workers must retry their reports.
const REPORTED: usize = QUEUE / 4;
/// Maximum number of events in one batch, which keeps its transaction small.
pub(crate) const PAGE: usize = 256;
/// Maximum length of each text field, in bytes.
const TEXT_MAX: usize = 400;

/// In the extensions of a request that another manager has passed on: the id of that node.
#[derive(Debug, Clone)]
pub(crate) struct PassedOnBy(pub String);

/// Takes deeds. Clones share what they have taken.
#[derive(Clone, Default)]
pub struct Recorder(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// Id of this node.
    own_id: String,
    waiting: Mutex<Waiting>,
    news: Notify,
}

#[derive(Default)]
struct Waiting {
    deeds: VecDeque<Deed>,
    lost: u64,
}

impl Recorder {
    /// On the node of this id.
    pub fn new(own_id: String) -> Self {
        Self(Arc::new(Shared { own_id, ..Shared::default() }))
    }

    /// Queues all events of a worker's report, or none. Returns `false` if the worker must retry later.
    ///
    /// A worker has at most one batch in the queue, so it can neither fill the queue nor keep the store busy.
    pub(crate) fn accept_report(&self, worker_id: &str, mut events: Vec<Deed>) -> bool {
        events.iter_mut().for_each(sanitize);
        let mut waiting = self.0.waiting.lock();
        let queued = waiting.deeds.iter().filter(|event| event.reported_by == worker_id).count();
        if waiting.deeds.len() >= REPORTED || queued > 0 && queued + events.len() > PAGE {
            return false;
        }
        let reported = |event| Deed { reported_by: worker_id.to_owned(), ..event };
        waiting.deeds.extend(events.into_iter().map(reported));
        drop(waiting);
        self.0.news.notify_one();
        true
    }

    /// Takes a deed that has come to its end.
    pub fn note(&self, mut deed: Deed) {
        sanitize(&mut deed);
        let mut waiting = self.0.waiting.lock();
        // Whoever repeats himself must not push out what others did. While many wait, he may do so by turns.
        let near = if waiting.deeds.len() < PAGE { 1 } else { PAGE };
        let room = if is_refused(&deed) { REFUSED } else { QUEUE };
        let mut latest = waiting.deeds.iter_mut().rev().take(near);
        if let Some(same) = latest.find(|known| what(known) == what(&deed)) {
            same.times = same.times.max(1).saturating_add(deed.times.max(1));
        } else if waiting.deeds.len() < room {
            waiting.deeds.push_back(deed);
        } else {
            waiting.lost += 1;
        }
        drop(waiting);
        self.0.news.notify_one();
    }

    /// Counts deeds of which nothing else is known.
    pub fn note_lost(&self, count: u64) {
        let mut waiting = self.0.waiting.lock();
        waiting.lost = waiting.lost.saturating_add(count);
    }

    /// Waits until there is something to write.
    pub async fn news(&self) {
        while self.0.waiting.lock().deeds.is_empty() {
            self.0.news.notified().await;
        }
    }

    /// Whether a whole page waits, so that there is no reason to wait for more.
    pub fn has_page(&self) -> bool {
        self.0.waiting.lock().deeds.len() >= PAGE
    }

    /// Whether more events are queued than a single worker can cause.
    pub(crate) fn has_backlog(&self) -> bool {
        self.0.waiting.lock().deeds.len() >= 2 * PAGE
    }

    /// As many as fit on a page, and how many were lost.
    pub fn take(&self) -> (Vec<Deed>, u64) {
        let mut waiting = self.0.waiting.lock();
        let count = waiting.deeds.len().min(PAGE);
        (waiting.deeds.drain(..count).collect(), std::mem::take(&mut waiting.lost))
    }

    /// Takes deeds back that could not be written, before those that have come since.
    pub fn put_back(&self, deeds: Vec<Deed>, lost: u64) {
        let mut waiting = self.0.waiting.lock();
        waiting.lost += lost;
        deeds.into_iter().rev().for_each(|deed| waiting.deeds.push_front(deed));
        let surplus = waiting.deeds.len().saturating_sub(QUEUE);
        waiting.deeds.truncate(QUEUE);
        waiting.lost += surplus as u64;
    }
}

/// Limits the length of every text field and escapes its control characters.
fn sanitize(event: &mut Deed) {
    let Deed { at: _, times: _, reported_by: _, user, from, action, object, outcome, node } = event;
    for field in [user, from, action, object, outcome, node] {
        text::shorten(field, TEXT_MAX);
        *field = text::on_one_line(field).into_owned();
        text::shorten(field, TEXT_MAX);
    }
}

fn is_refused(deed: &Deed) -> bool {
    ![DONE, UNKNOWN].contains(&deed.outcome.as_str())
}

/// All of a deed but when and how often it was done.
fn what(deed: &Deed) -> [&str; 7] {
    let Deed { at: _, times: _, user, from, action, object, outcome, node, reported_by } = deed;
    [object, action, outcome, user, from, node, reported_by].map(String::as_str)
}

/// Writes a page, and removes what is too old or too much.
pub(crate) async fn write(
    store: &Store,
    clock: &Clock,
    deeds: &[Deed],
    lost: u64,
) -> Result<(), StoreError> {
    let (view, now) = (store.view(), clock.now_nanos());
    if !is_kept(&view, &level::AUDIT) {
        return Ok(());
    }
    // Looked for here, because nobody else can write during a transaction.
    let eviction = Eviction::for_room(&view, now, deeds);
    let id = id::base36(u128::try_from(now).unwrap_or(0), id::ID_LEN);
    let page = AuditPage { id, deeds: deeds.to_vec(), lost, ..AuditPage::default() };
    let written = store.transact(now, |tx| {
        for id in &eviction.pages {
            if tx.view().get::<AuditPage>(id).is_some() {
                tx.remove::<AuditPage>(id)?;
            }
        }
        for page in &eviction.thinned {
            if tx.view().get::<AuditPage>(&page.id).is_some() {
                tx.update(page.clone())?;
            }
        }
        tx.create(page.clone())
    });
    written.await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deed(user: &str, action: &str) -> Deed {
        let outcome = DONE.into();
        Deed { user: user.into(), action: action.into(), outcome, ..Deed::default() }
    }

    /// Something that `user` was refused.
    fn refused(user: &str, object: usize) -> Deed {
        let (object, outcome) = (object.to_string(), "403".into());
        Deed { object, outcome, ..deed(user, "post") }
    }

    #[test]
    fn who_repeats_himself_takes_no_room_from_others() {
        let recorder = Recorder::default();
        recorder.note(deed("ci", "create_service"));
        (0..5000).for_each(|_| recorder.note(deed("eve", "remove_service")));
        let (deeds, lost) = recorder.take();
        let told: Vec<_> = deeds.iter().map(|d| (d.user.as_str(), d.times)).collect();
        assert_eq!((told, lost), (vec![("ci", 0), ("eve", 5000)], 0));
    }

    #[test]
    fn what_there_is_no_room_for_is_counted_and_what_is_put_back_comes_first() {
        let recorder = Recorder::default();
        (0..QUEUE + 2).for_each(|n| recorder.note(deed(&n.to_string(), "x")));
        let (first, lost) = recorder.take();
        assert_eq!((first.len(), lost), (PAGE, 2));
        recorder.put_back(first.clone(), lost);
        assert_eq!(recorder.take(), (first, 2));
    }

    #[test]
    fn nobody_hides_what_he_does_behind_what_he_is_refused() {
        let recorder = Recorder::default();
        (0..QUEUE).for_each(|number| recorder.note(refused("eve", number)));
        recorder.note(deed("eve", "exec"));
        // By turns, too, he takes no more places.
        (0..QUEUE).for_each(|turn| recorder.note(deed("eve", ["read", "write"][turn % 2])));
        let mut taken = Vec::new();
        while recorder.has_page() {
            taken.extend(recorder.take().0);
        }
        taken.extend(recorder.take().0);
        assert_eq!(taken.len(), REFUSED + 3);
        assert_eq!(taken[REFUSED].action, "exec");
    }
}
