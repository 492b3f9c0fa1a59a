//! Live page updates over server-sent events. Each view is rendered once for all subscribers with
//! the same permissions and compared with its previous rendering, and only the changed fragments
//! are sent.
//!
//! A client sends its state ID and receives the changes since that state. If the state is too old,
//! the client is instructed to reload.

use std::collections::{HashMap, VecDeque};
use std::future::ready;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use serde::Serialize;
use swarm_api::id::random_id;
use swarm_client::cache::{FocusGuard, SyncStatus};
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::BroadcastStream;

use crate::cache::{ClusterCache, Subscriber};
use crate::permissions::Permissions;
use crate::view::{PageContent, View};

/// Number of changes retained per view for reconnecting clients, enough for several seconds.
const HISTORY_SIZE: usize = 64;
/// Number of changes buffered for a slow client. A client that lags further must reload.
const QUEUE_SIZE: usize = 64;
/// Number of views above which unused channels are evicted. This limit is only reached if a client
/// requests many different object names.
const MAX_CHANNELS: usize = 512;
/// Time after which a channel without subscribers is dropped. A client that returns later must
/// reload.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Heartbeat interval while the cache is stale.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// SSE field that sets the browser's reconnection delay, in milliseconds.
const RETRY_FIELD: &[u8] = b"retry: 500\n\n";

/// Registry of live views. Clones share the same state.
#[derive(Clone)]
pub struct LiveViews(Arc<Inner>);

struct Inner {
    cache: ClusterCache,
    /// Distinguishes this process's state IDs from the IDs of other processes.
    instance_id: String,
    channels: Mutex<HashMap<ChannelKey, ViewChannel>>,
    heartbeats: broadcast::Sender<Bytes>,
}

/// A view, and the permissions for which it is rendered.
type ChannelKey = (View, Permissions);

/// A rendered view and its subscribers.
struct ViewChannel {
    version: u64,
    content: PageContent,
    /// Recent changes, each with the version that it produces.
    changes: VecDeque<(u64, Bytes)>,
    sender: broadcast::Sender<Bytes>,
    last_used: Instant,
    _focus: Option<FocusGuard>,
}

#[derive(Serialize)]
struct Heartbeat {
    /// Milliseconds since the cache was last confirmed as current, or `None` if it never was.
    age: Option<u128>,
    /// Reason why the cache is stale, or empty if it is current.
    error: String,
}

impl LiveViews {
    /// Starts publishing updates from `cache`.
    pub fn start(cache: ClusterCache) -> Self {
        let (heartbeats, _) = broadcast::channel(QUEUE_SIZE);
        let inner = Arc::new(Inner {
            cache: cache.clone(),
            instance_id: random_id(),
            channels: Mutex::default(),
            heartbeats,
        });

        let versions = cache.watch_version();
        tokio::spawn(publish_changes(Arc::downgrade(&inner), versions));
        tokio::spawn(send_heartbeats(Arc::downgrade(&inner), cache.sync_status()));
        Self(inner)
    }

    /// Returns the cluster cache.
    pub fn cache(&self) -> &ClusterCache {
        &self.0.cache
    }

    /// Returns the current state ID and content of a view.
    pub async fn snapshot(&self, view: &View, permissions: &Permissions) -> (String, PageContent) {
        let focus = view.task_source().map(|source| self.0.cache.focus(source));
        let _subscriber = self.0.cache.subscribe_when_ready().await;
        if let Some(focus) = &focus {
            self.0.cache.wait_for_tasks(focus.source()).await;
        }

        let mut channels = self.0.channels.lock();
        let channel = self.0.channel(&mut channels, view, permissions);
        (self.0.state_id(channel.version), channel.content.clone())
    }

    /// Returns the event stream for a client with the state ID `state_id`.
    pub fn events(
        &self,
        view: &View,
        permissions: &Permissions,
        state_id: &str,
    ) -> impl Stream<Item = Bytes> + Send + use<> {
        let heartbeats = self.heartbeats();
        let mut channels = self.0.channels.lock();
        let channel = self.0.channel(&mut channels, view, permissions);
        let changes = channel.sender.subscribe();

        // A client that missed changes must reload.
        let version = self.0.parse_state_id(state_id);
        let missed = version.and_then(|version| channel.changes_since(version));
        let initial = missed.unwrap_or_else(|| vec![reload_event()]);
        let changes =
            BroadcastStream::new(changes).map(|change| change.unwrap_or_else(|_| reload_event()));
        stream::iter(initial).chain(stream::select(changes, heartbeats))
    }

    /// Returns the event stream that tells a page whether the managers respond.
    pub fn heartbeats(&self) -> impl Stream<Item = Bytes> + Send + use<> {
        let subscriber = self.0.cache.subscribe();
        // Missed heartbeats are harmless.
        let heartbeats = BroadcastStream::new(self.0.heartbeats.subscribe())
            .filter_map(|heartbeat| ready(heartbeat.ok()));
        let first = heartbeat_event(&self.0.cache.sync_status().borrow());

        // The stream owns the subscriber, which keeps the cache synchronized.
        let events = stream::iter([Bytes::from_static(RETRY_FIELD), first]).chain(heartbeats);
        events.map(move |event| {
            let _subscriber: &Subscriber = &subscriber;
            event
        })
    }
}

impl Inner {
    fn state_id(&self, version: u64) -> String {
        format!("{}.{version}", self.instance_id)
    }

    fn parse_state_id(&self, state: &str) -> Option<u64> {
        let (instance_id, version) = state.split_once('.')?;
        if instance_id != self.instance_id {
            return None;
        }
        version.parse().ok()
    }

    fn channel<'a>(
        &self,
        channels: &'a mut HashMap<ChannelKey, ViewChannel>,
        view: &View,
        permissions: &Permissions,
    ) -> &'a mut ViewChannel {
        // A view without controls is the same for all users, so they share one channel.
        let permissions =
            &if view.has_controls() { permissions.clone() } else { Permissions::viewer() };
        let key = (view.clone(), permissions.clone());

        if channels.len() >= MAX_CHANNELS && !channels.contains_key(&key) {
            channels.retain(|_, channel| channel.sender.receiver_count() > 0);
        }

        let channel = channels.entry(key).or_insert_with(|| ViewChannel {
            version: 0,
            content: view.render(&self.cache.read(), permissions),
            changes: VecDeque::new(),
            sender: broadcast::channel(QUEUE_SIZE).0,
            last_used: Instant::now(),
            _focus: view.task_source().map(|source| self.cache.focus(source)),
        });

        channel.last_used = Instant::now();
        channel
    }
}

impl ViewChannel {
    /// Returns the changes after `version`, or `None` if some are no longer retained.
    fn changes_since(&self, version: u64) -> Option<Vec<Bytes>> {
        let oldest = self.changes.front().map_or(self.version + 1, |(version, _)| *version);
        if version > self.version || version + 1 < oldest {
            return None;
        }

        let later = self.changes.iter().filter(|(change_version, _)| *change_version > version);
        Some(later.map(|(_, change)| change.clone()).collect())
    }

    /// Stores `content` and broadcasts its difference from the previous content.
    fn publish(&mut self, content: PageContent, state_id: impl Fn(u64) -> String) {
        let Some(change) = content.diff(&self.content) else { return };

        self.version += 1;
        let event = sse_event("patch", Some(&state_id(self.version)), &change);
        self.content = content;

        self.changes.push_back((self.version, event.clone()));
        if self.changes.len() > HISTORY_SIZE {
            self.changes.pop_front();
        }

        // Without subscribers, the change remains in the history for reconnecting clients.
        let _ = self.sender.send(event);
    }
}

/// Re-renders all views whenever the cache changes.
async fn publish_changes(inner: Weak<Inner>, mut versions: watch::Receiver<u64>) {
    while versions.changed().await.is_ok() {
        let Some(inner) = inner.upgrade() else { return };
        // Always lock the channels before the cache to avoid deadlocks.
        let mut channels = inner.channels.lock();
        let cluster = inner.cache.read();

        channels.retain(|_, channel| {
            channel.sender.receiver_count() > 0 || channel.last_used.elapsed() < IDLE_TIMEOUT
        });
        for ((view, permissions), channel) in channels.iter_mut() {
            channel.publish(view.render(&cluster, permissions), |number| inner.state_id(number));
        }
    }
}

/// Broadcasts the cache's age after each confirmation, and every second while there is no
/// confirmation.
async fn send_heartbeats(inner: Weak<Inner>, mut sync_status: watch::Receiver<SyncStatus>) {
    loop {
        if let Ok(Err(_)) = timeout(HEARTBEAT_INTERVAL, sync_status.changed()).await {
            return;
        }
        let Some(inner) = inner.upgrade() else { return };
        let event = heartbeat_event(&sync_status.borrow_and_update());
        // Fails if there are no subscribers.
        let _ = inner.heartbeats.send(event);
    }
}

fn heartbeat_event(sync_status: &SyncStatus) -> Bytes {
    let age = sync_status.confirmed_at.map(|at| at.elapsed().as_millis());
    let error = sync_status.error.as_ref().map(ToString::to_string).unwrap_or_default();
    sse_event("heartbeat", None, &Heartbeat { age, error })
}

/// Returns the event that instructs a page to reload its content.
fn reload_event() -> Bytes {
    sse_event("resync", None, &())
}

/// Encodes a server-sent event (HTML Standard, section 9.2). The JSON data contains no line breaks.
pub fn sse_event(name: &str, id: Option<&str>, data: &impl Serialize) -> Bytes {
    let data = serde_json::to_string(data).unwrap_or_default();
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    format!("event: {name}\n{id}data: {data}\n\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(fragments: &[(&str, &str)]) -> PageContent {
        let text = |html: &str| maud::Html::from_already_escaped(html.to_owned());
        fragments
            .iter()
            .fold(PageContent::new("map"), |page, (id, html)| page.with(*id, text(html)))
    }

    fn channel() -> ViewChannel {
        ViewChannel {
            version: 0,
            content: content(&[("a", "1"), ("b", "1")]),
            changes: VecDeque::new(),
            sender: broadcast::channel(QUEUE_SIZE).0,
            last_used: Instant::now(),
            _focus: None,
        }
    }

    #[tokio::test]
    async fn broadcasts_only_changed_fragments_once() {
        let mut channel = channel();
        let mut readers = [channel.sender.subscribe(), channel.sender.subscribe()];
        channel.publish(content(&[("a", "1"), ("b", "1")]), |n| n.to_string());
        channel.publish(content(&[("b", "2"), ("a", "1")]), |n| n.to_string());
        let [first, second] = readers.each_mut().map(|reader| reader.try_recv().unwrap());
        let data = r#"{"order":["b","a"],"fragments":[{"id":"b","html":"2"}]}"#;
        assert_eq!(first, format!("event: patch\nid: 1\ndata: {data}\n\n"));
        assert_eq!(first.as_ptr(), second.as_ptr());
    }

    #[tokio::test]
    async fn reconnecting_client_gets_missed_changes_or_reloads() {
        let mut channel = channel();
        assert_eq!(channel.changes_since(0), Some(Vec::new()));
        assert_eq!(channel.changes_since(1), None, "future version should be rejected");
        for n in 1..=HISTORY_SIZE + 2 {
            channel.publish(content(&[("a", &n.to_string())]), |n| n.to_string());
        }
        assert_eq!(channel.changes_since(1), None);
        assert_eq!(channel.changes_since(2).map(|missed| missed.len()), Some(HISTORY_SIZE));
        assert_eq!(channel.changes_since(channel.version), Some(Vec::new()));
    }
}
