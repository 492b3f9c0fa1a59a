//! Pagination of list responses; see `PageInfo` in `proto/api/query.proto` for the protocol.
//!
//! All pages of a list come from the view of its first page, so no object is missed or repeated
//! while the cluster changes. Views share their unchanged objects, which makes it cheap to *pin* one
//! for a short time. A cursor grants nothing: each page is authorized and redacted like any response.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use swarm_access::error::ApiError;
use swarm_api::PageInfo;
use swarm_api::object::Stored;
use swarm_raft_store::View;
use tokio_util::task::AbortOnDropHandle;

use crate::context::ControlContext;

/// Encoded size of the objects in bytes at which a page ends. The last object can exceed it.
const PAGE_BYTES: usize = 1 << 20;
/// Maximum number of objects in a page. Bounds the counts and statuses that accompany services.
const PAGE_OBJECTS: usize = 2_000;
/// Time from the first page of a list in which the others can be read.
const PIN_TIME: Duration = Duration::from_secs(120);
/// Maximum number of views pinned for one caller. Another one evicts the oldest, which makes its
/// list start over. All local clients count as one caller, so this must exceed their concurrent lists.
const MAX_VIEWS_PER_CALLER: usize = 256;

/// One page of a list that is being answered.
pub(crate) struct Page<'a> {
    context: &'a ControlContext,
    view: View,
    position: Position<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Position<'a> {
    /// The request is for the whole list.
    Unpaginated,
    First,
    /// The first page, in place of a later one whose view is no longer pinned.
    Restarted,
    /// The page that follows the object with this ID. In a list of summaries, it is the number of
    /// entries on the earlier pages instead.
    After(&'a str),
}

impl<'a> Page<'a> {
    /// Selects the view for a request with `cursor`. Fails if the cursor is malformed.
    pub async fn start(
        context: &'a ControlContext,
        cursor: Option<&'a str>,
    ) -> Result<Self, ApiError> {
        let position = match cursor {
            None => Position::Unpaginated,
            Some("") => Position::First,
            Some(cursor) => {
                let (version, last_id) = parse_cursor(cursor)?;
                if let Some(view) = context.pinned_views.get(caller_id(context), version) {
                    return Ok(Self { context, view, position: Position::After(last_id) });
                }
                Position::Restarted
            }
        };
        Ok(Self { context, view: context.view().await?, position })
    }

    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the objects of kind `T` that follow the previous page.
    pub fn remaining<T: Stored>(&self) -> impl Iterator<Item = &T> {
        self.view.all_after(self.last_id().unwrap_or_default())
    }

    /// Like [`Self::remaining`], for `objects` from an index of the view, in any fixed order.
    pub fn remaining_of<'v, T: Stored>(
        &self,
        mut objects: impl Iterator<Item = &'v T>,
    ) -> impl Iterator<Item = &'v T> {
        if let Some(last_id) = self.last_id() {
            // This consumes the objects up to and including the last one of the previous page.
            let _ = objects.find(|object| object.id().as_str() == last_id);
        }
        objects
    }

    fn last_id(&self) -> Option<&'a str> {
        match self.position {
            Position::After(id) => Some(id),
            Position::Unpaginated | Position::First | Position::Restarted => None,
        }
    }

    /// Takes as many of `objects` as fit, and pins the view if there are more.
    pub fn fill<T: Stored + Message>(
        &self,
        objects: impl Iterator<Item = T>,
    ) -> (Vec<T>, Option<PageInfo>) {
        self.take(objects, |last, _| last.id().as_str().to_owned())
    }

    /// Like [`Self::fill`], for a list of summaries, which have no IDs. `entries` is the whole list,
    /// in an order that depends only on the view. Only those on this page are summarized.
    pub fn fill_summaries<E, T: Message>(
        &self,
        entries: impl IntoIterator<Item = E>,
        summarize: impl FnMut(E) -> T,
    ) -> Result<(Vec<T>, Option<PageInfo>), ApiError> {
        let offset: usize = self.last_id().unwrap_or("0").parse().map_err(|_| invalid_cursor())?;
        let summaries = entries.into_iter().skip(offset).map(summarize);
        Ok(self.take(summaries, |_, count| (offset + count).to_string()))
    }

    /// Takes one page. `position_after` returns the second part of the next cursor, given the last
    /// object and the length of the page.
    fn take<T: Message>(
        &self,
        objects: impl Iterator<Item = T>,
        position_after: impl FnOnce(&T, usize) -> String,
    ) -> (Vec<T>, Option<PageInfo>) {
        if self.position == Position::Unpaginated {
            return (objects.collect(), None);
        }

        let mut objects = objects.peekable();
        let mut page = Vec::new();
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && page.len() < PAGE_OBJECTS
            && let Some(object) = objects.next()
        {
            bytes += object.encoded_len();
            page.push(object);
        }

        let mut next_cursor = String::new();
        if let Some(last) = page.last()
            && objects.peek().is_some()
        {
            next_cursor = format!("{}/{}", self.view.version(), position_after(last, page.len()));
            // Later pages do not renew the pin, so that no caller can retain an old view forever.
            if self.last_id().is_none() {
                self.context.pinned_views.pin(caller_id(self.context), &self.view);
            }
        }

        let restarted = self.position == Position::Restarted;
        (page, Some(PageInfo { next_cursor, restarted }))
    }
}

/// Returns the version of the view and the ID of the last object that was listed.
fn parse_cursor(cursor: &str) -> Result<(u64, &str), ApiError> {
    let parsed = cursor.split_once('/').and_then(|(version, id)| Some((version.parse().ok()?, id)));
    parsed.ok_or_else(invalid_cursor)
}

fn invalid_cursor() -> ApiError {
    ApiError::Invalid("invalid cursor: expected the next_cursor of the previous page".into())
}

/// Returns the ID of the calling API client, or an empty string for all other callers.
fn caller_id(context: &ControlContext) -> &str {
    context.client.as_ref().map_or("", |client| &client.id)
}

/// The views of the lists in progress. Each caller has its own, so that it cannot make the lists of
/// others start over. Clones share the same entries.
#[derive(Clone, Default)]
pub(crate) struct PinnedViews(Arc<Mutex<PinsByCaller>>);

/// Pins by caller ID and by the version of their view.
type PinsByCaller = HashMap<String, BTreeMap<u64, PinnedView>>;

struct PinnedView {
    view: View,
    _expiry: AbortOnDropHandle<()>,
}

impl PinnedViews {
    fn get(&self, caller_id: &str, version: u64) -> Option<View> {
        Some(self.0.lock().get(caller_id)?.get(&version)?.view.clone())
    }

    fn pin(&self, caller_id: &str, view: &View) {
        let expiry = expire(Arc::downgrade(&self.0), caller_id.to_owned(), view.version());
        let _expiry = AbortOnDropHandle::new(tokio::spawn(expiry));

        let mut callers = self.0.lock();
        let pins = callers.entry(caller_id.to_owned()).or_default();
        pins.insert(view.version(), PinnedView { view: view.clone(), _expiry });
        let evicted = if pins.len() > MAX_VIEWS_PER_CALLER { pins.pop_first() } else { None };

        // Dropping a view can free many objects, which must not hold up other lists.
        drop(callers);
        drop(evicted);
    }
}

/// Removes a pin after [`PIN_TIME`].
async fn expire(callers: Weak<Mutex<PinsByCaller>>, caller_id: String, version: u64) {
    tokio::time::sleep(PIN_TIME).await;
    let Some(callers) = callers.upgrade() else { return };

    let mut callers = callers.lock();
    let expired = callers.get_mut(&caller_id).and_then(|pins| pins.remove(&version));
    callers.retain(|_, pins| !pins.is_empty());

    drop(callers);
    drop(expired);
}

#[cfg(test)]
mod tests {
    use swarm_api::id::Id;
    use swarm_api::time::UnixTime;
    use swarm_raft_store::{StoreError, Transaction};
    use swarm_rpc::prelude::*;

    use super::*;
    use crate::task;
    use crate::testing::test_context;

    const TASKS: usize = 2 * PAGE_OBJECTS + 1;
    const SERVICES: [&str; 2] = ["aaaaaaaaaaaaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbbbbbbbbbbbb"];

    async fn write(
        context: &ControlContext,
        body: impl FnMut(&mut Transaction) -> Result<(), StoreError> + Send,
    ) {
        context.store.transact(UnixTime::EPOCH, body).await.unwrap();
    }

    fn new_task(number: usize) -> Task {
        let service_id = SERVICES[number % 2].into();
        Task { id: format!("t{number:05}"), service_id, ..Task::default() }
    }

    async fn context_with_tasks() -> ControlContext {
        let context = test_context().await;
        write(&context, |tx| (0..TASKS).try_for_each(|number| tx.create(new_task(number)))).await;
        context
    }

    async fn list(
        context: &ControlContext,
        services: &[&str],
        cursor: &str,
    ) -> (Vec<Task>, PageInfo) {
        let request = ListTasksRequest {
            service_ids: services.iter().map(|id| (*id).to_owned()).collect(),
            cursor: Some(cursor.to_owned()),
            ..ListTasksRequest::default()
        };
        let response = task::list(context, request).await.unwrap();
        (response.tasks, response.page.unwrap())
    }

    #[tokio::test]
    async fn pages_add_up_to_the_state_at_the_first_page() {
        // The index of tasks by service has another order than the table.
        for services in [&[][..], &SERVICES[..]] {
            let context = context_with_tasks().await;
            let (mut tasks, mut page) = list(&context, services, "").await;
            write(&context, |tx| {
                tx.remove::<Task>(Id::new(&new_task(TASKS - 2).id))?;
                tx.create(new_task(TASKS))
            })
            .await;

            let mut sizes = vec![tasks.len()];
            while !page.next_cursor.is_empty() {
                let (more, next) = list(&context, services, &page.next_cursor).await;
                assert!(!next.restarted);
                sizes.push(more.len());
                tasks.extend(more);
                page = next;
            }

            assert_eq!(sizes, [PAGE_OBJECTS, PAGE_OBJECTS, 1]);
            tasks.sort_by(|a, b| a.id.cmp(&b.id));
            assert!(tasks.into_iter().map(|task| task.id).eq((0..TASKS).map(|n| new_task(n).id)));
        }
    }

    #[tokio::test]
    async fn pages_of_volumes_keep_copies_with_the_same_name_and_hostname() {
        let context = test_context().await;
        let volumes: Vec<_> = (0..PAGE_OBJECTS - 1)
            .map(|number| LocalVolume { name: format!("v{number:05}"), ..LocalVolume::default() })
            .collect();
        let node = |id: &str| Node { id: id.into(), volumes: volumes.clone(), ..Node::default() };
        write(&context, |tx| ["a", "b", "c"].into_iter().try_for_each(|id| tx.create(node(id))))
            .await;

        let mut listed = Vec::new();
        let mut cursor = String::new();
        for _ in 0..3 {
            let request = ListVolumesRequest { name: String::new(), cursor: Some(cursor) };
            let response = crate::volume::list::list(&context, request).await.unwrap();
            listed.extend(response.volumes.into_iter().map(|volume| (volume.name, volume.node_id)));
            cursor = response.page.unwrap().next_cursor;
        }

        assert_eq!((listed.len(), cursor.as_str()), (3 * volumes.len(), ""));
        assert!(listed.is_sorted_by(|a, b| a < b));
    }

    #[tokio::test]
    async fn page_of_large_objects_ends_at_the_size_limit() {
        let context = test_context().await;
        let page = Page::start(&context, Some("")).await.unwrap();
        let large = |number| Task { node_id: "n".repeat(PAGE_BYTES / 4), ..new_task(number) };

        let (tasks, info) = page.fill((0..10).map(large));
        assert_eq!(tasks.len(), 4);
        assert!(info.unwrap().next_cursor.ends_with("/t00003"));
    }

    #[tokio::test(start_paused = true)]
    async fn list_restarts_for_another_caller_and_after_its_pin_has_expired() {
        let context = context_with_tasks().await;
        let (first, page) = list(&context, &[], "").await;

        let mut other = context.clone();
        other.client = Some(ApiClient { id: "other".into(), ..ApiClient::default() });
        assert!(list(&other, &[], &page.next_cursor).await.1.restarted);

        tokio::time::sleep(PIN_TIME + Duration::from_secs(1)).await;
        assert!(context.pinned_views.0.lock().is_empty());
        let (tasks, page) = list(&context, &[], &page.next_cursor).await;
        assert!(page.restarted && tasks == first);
    }

    #[tokio::test]
    async fn caller_pins_a_bounded_number_of_views() {
        let context = test_context().await;
        for number in 0..2 * MAX_VIEWS_PER_CALLER {
            write(&context, |tx| tx.create(new_task(number))).await;
            context.pinned_views.pin("", &context.store.view());
        }
        assert_eq!(context.pinned_views.0.lock()[""].len(), MAX_VIEWS_PER_CALLER);
    }

    #[tokio::test]
    async fn rejects_malformed_cursor() {
        let context = test_context().await;
        for cursor in ["7", "x/t1"] {
            assert!(matches!(Page::start(&context, Some(cursor)).await, Err(ApiError::Invalid(_))));
        }
    }
}
