//! Pages that change while they are looked at. What a page shows is made once for all who look at it, compared with what they
//! have, and only parts that differ are sent.
//!
//! A page says which state it has, and is told what has changed since. If that is too long ago, it is told to begin anew.

use std::collections::{HashMap, VecDeque};
use std::future::ready;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use serde::Serialize;
use swarm_api::id::random_id;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::BroadcastStream;

use crate::cache::{ClusterCache, Subscriber, SyncStatus};
use crate::view::{PageContent, View};

/// Changes of a page that are kept for those who connect again: some seconds' worth.
const HISTORY_SIZE: usize = 64;
/// Changes that wait for a slow reader. With more, he begins anew.
const QUEUE_SIZE: usize = 64;
/// Different pages that are looked at. More come only from somebody who tries names.
const MAX_CHANNELS: usize = 512;
/// Nobody comes back to a page after this time without loading it anew.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two words about an old copy.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a first page waits for what it shows.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(3);

/// How soon browsers connect again, in milliseconds.
const RETRY_FIELD: &[u8] = b"retry: 500\n\n";

/// All pages that somebody looks at. Clones share them.
#[derive(Clone)]
pub struct LiveViews(Arc<Inner>);

struct Inner {
    cache: ClusterCache,
    /// Tells the states of this process from those of another one.
    epoch: String,
    channels: Mutex<HashMap<View, Channel>>,
    heartbeats: broadcast::Sender<Bytes>,
}

/// One page, and who looks at it.
struct Channel {
    version: u64,
    sheet: PageContent,
    /// Each with the number of the state that it leads to.
    changes: VecDeque<(u64, Bytes)>,
    sender: broadcast::Sender<Bytes>,
    last_used: Instant,
}

#[derive(Serialize)]
struct Heartbeat<'a> {
    /// Milliseconds since the copy was certainly true; none: it never was.
    age: Option<u128>,
    why: &'a str,
}

impl LiveViews {
    /// Shows what `mirror` has.
    pub fn start(cache: ClusterCache) -> Self {
        let (heartbeats, _) = broadcast::channel(QUEUE_SIZE);
        let (epoch, channels) = (random_id(), Mutex::default());
        let inner = Arc::new(Inner { cache: cache.clone(), epoch, channels, heartbeats });
        let versions = cache.versions();
        tokio::spawn(publish_changes(Arc::downgrade(&inner), versions));
        tokio::spawn(send_heartbeats(Arc::downgrade(&inner), cache.sync_status()));
        Self(inner)
    }

    /// The copy of the cluster behind the pages.
    pub fn cache(&self) -> &ClusterCache {
        &self.0.cache
    }

    /// What a page shows now, and the name of that state.
    pub async fn snapshot(&self, view: &View) -> (String, PageContent) {
        let _subscriber = self.0.cache.subscribe();
        self.0.cache.wait_ready(INITIAL_SYNC_TIMEOUT).await;
        let mut channels = self.0.channels.lock();
        let channel = self.0.channel(&mut channels, view);
        (self.0.state_id(channel.version), channel.sheet.clone())
    }

    /// Events for a page that has the state of this name.
    pub fn events(&self, view: &View, state: &str) -> impl Stream<Item = Bytes> + Send + use<> {
        let subscriber = self.0.cache.subscribe();
        let mut channels = self.0.channels.lock();
        let channel = self.0.channel(&mut channels, view);
        let (changes, heartbeats) = (channel.sender.subscribe(), self.0.heartbeats.subscribe());
        let missed =
            self.0.parse_state_id(state).and_then(|version| channel.changes_since(version));
        let first = missed.unwrap_or_else(|| vec![reload_event()]);
        let first = [Bytes::from_static(RETRY_FIELD)].into_iter().chain(first);
        let first: Vec<Bytes> =
            first.chain([heartbeat_event(&self.0.cache.sync_status().borrow())]).collect();
        // Who has missed changes begins anew; a missed beat is no harm.
        let changes =
            BroadcastStream::new(changes).map(|change| change.unwrap_or_else(|_| reload_event()));
        let heartbeats =
            BroadcastStream::new(heartbeats).filter_map(|heartbeat| ready(heartbeat.ok()));
        let events = stream::iter(first).chain(stream::select(changes, heartbeats));
        events.map(move |event| {
            let _subscriber: &Subscriber = &subscriber;
            event
        })
    }
}

impl Inner {
    fn state_id(&self, version: u64) -> String {
        format!("{}.{version}", self.epoch)
    }

    fn parse_state_id(&self, state: &str) -> Option<u64> {
        let (epoch, version) = state.split_once('.')?;
        (epoch == self.epoch).then(|| version.parse().ok())?
    }

    fn channel<'a>(
        &self,
        channels: &'a mut HashMap<View, Channel>,
        view: &View,
    ) -> &'a mut Channel {
        if channels.len() >= MAX_CHANNELS && !channels.contains_key(view) {
            channels.retain(|_, channel| channel.sender.receiver_count() > 0);
        }
        let channel = channels.entry(view.clone()).or_insert_with(|| Channel {
            version: 0,
            sheet: view.render(&self.cache.read()),
            changes: VecDeque::new(),
            sender: broadcast::channel(QUEUE_SIZE).0,
            last_used: Instant::now(),
        });
        channel.last_used = Instant::now();
        channel
    }
}

impl Channel {
    /// The changes after the state of this number, if all are kept.
    fn changes_since(&self, version: u64) -> Option<Vec<Bytes>> {
        let oldest = self.changes.front().map_or(self.version + 1, |(version, _)| *version);
        let is_retained = version <= self.version && version + 1 >= oldest;
        let later = self.changes.iter().filter(|(change_version, _)| *change_version > version);
        is_retained.then(|| later.map(|(_, change)| change.clone()).collect())
    }

    /// Tells those who look how `sheet` differs from what they see.
    fn publish(&mut self, sheet: PageContent, state_id: impl Fn(u64) -> String) {
        let Some(change) = sheet.diff(&self.sheet) else { return };
        self.version += 1;
        let event = sse_event("parts", Some(&state_id(self.version)), &change);
        self.sheet = sheet;
        self.changes.push_back((self.version, event.clone()));
        if self.changes.len() > HISTORY_SIZE {
            self.changes.pop_front();
        }
        // Without a reader it is kept for one who comes back.
        let _ = self.sender.send(event);
    }
}

/// Shows each change of the copy on all pages.
async fn publish_changes(inner: Weak<Inner>, mut versions: watch::Receiver<u64>) {
    while versions.changed().await.is_ok() {
        let Some(inner) = inner.upgrade() else { return };
        // In this order everywhere, so that nobody waits for another in a circle.
        let mut channels = inner.channels.lock();
        let cluster = inner.cache.read();
        channels.retain(|_, channel| {
            channel.sender.receiver_count() > 0 || channel.last_used.elapsed() < IDLE_TIMEOUT
        });
        for (view, channel) in channels.iter_mut() {
            channel.publish(view.render(&cluster), |number| inner.state_id(number));
        }
    }
}

/// Tells all pages how old the copy is: each time that it was confirmed, and each second while it is not.
async fn send_heartbeats(inner: Weak<Inner>, mut sync_status: watch::Receiver<SyncStatus>) {
    loop {
        if let Ok(Err(_)) = timeout(HEARTBEAT_INTERVAL, sync_status.changed()).await {
            return;
        }
        let Some(inner) = inner.upgrade() else { return };
        let event = heartbeat_event(&sync_status.borrow_and_update());
        // Nobody may look.
        let _ = inner.heartbeats.send(event);
    }
}

fn heartbeat_event(sync_status: &SyncStatus) -> Bytes {
    let age = sync_status.confirmed_at.map(|at| at.elapsed().as_millis());
    sse_event("beat", None, &Heartbeat { age, why: &sync_status.error })
}

/// Has the page load its parts anew.
fn reload_event() -> Bytes {
    sse_event("again", None, &())
}

/// An event as browsers read it (HTML, section 9.2). JSON has no line breaks.
pub fn sse_event(name: &str, id: Option<&str>, data: &impl Serialize) -> Bytes {
    let data = serde_json::to_string(data).unwrap_or_default();
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    format!("event: {name}\n{id}data: {data}\n\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sheet(parts: &[(&str, &str)]) -> PageContent {
        let text = |html: &str| maud::PreEscaped(html.to_owned());
        parts.iter().fold(PageContent::new("map"), |sheet, (id, html)| sheet.with(*id, text(html)))
    }

    fn channel() -> Channel {
        Channel {
            version: 0,
            sheet: sheet(&[("a", "1"), ("b", "1")]),
            changes: VecDeque::new(),
            sender: broadcast::channel(QUEUE_SIZE).0,
            last_used: Instant::now(),
        }
    }

    #[tokio::test]
    async fn broadcasts_only_changed_parts_once() {
        let mut channel = channel();
        let mut readers = [channel.sender.subscribe(), channel.sender.subscribe()];
        channel.publish(sheet(&[("a", "1"), ("b", "1")]), |n| n.to_string());
        channel.publish(sheet(&[("b", "2"), ("a", "1")]), |n| n.to_string());
        let [one, other] = readers.each_mut().map(|reader| reader.try_recv().unwrap());
        let data = r#"{"order":["b","a"],"parts":[{"id":"b","html":"2"}]}"#;
        assert_eq!(one, format!("event: parts\nid: 1\ndata: {data}\n\n"));
        assert_eq!(one.as_ptr(), other.as_ptr());
    }

    #[tokio::test]
    async fn reconnecting_client_gets_missed_changes_or_reloads() {
        let mut channel = channel();
        assert_eq!(channel.changes_since(0), Some(Vec::new()));
        assert_eq!(channel.changes_since(1), None, "a state of the future");
        for n in 1..=HISTORY_SIZE + 2 {
            channel.publish(sheet(&[("a", &n.to_string())]), |n| n.to_string());
        }
        assert_eq!(channel.changes_since(1), None);
        assert_eq!(channel.changes_since(2).map(|missed| missed.len()), Some(HISTORY_SIZE));
        assert_eq!(channel.changes_since(channel.version), Some(Vec::new()));
    }
}
