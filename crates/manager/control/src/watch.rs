//! Streams store changes to clients, for progress output and events. Objects are redacted as in
//! other responses.
//!
//! Each message has a store version, from which a client can resume after it reconnects. No backlog
//! is stored per client. If the changes that a client needs are no longer available, it receives a
//! message with `resync` set and must read the objects again.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::Duration;

use futures::{Stream, StreamExt};
use swarm_access::authorize::calling_client;
use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_access::managers::replica_read::ReplicaRead;
use swarm_api::id::Id;
use swarm_raft_store::{Action, Change, Lagged, Selector, Store, Subscription};
use swarm_rpc::prelude::*;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};

use crate::{filter, redact, status};

/// Maximum number of selectors per watch. Watching a stack requires two per service.
const MAX_SELECTORS: usize = 8192;
/// Memory charged to the caller for each selector, in bytes. A decoded selector is much larger than
/// an encoded one.
const SELECTOR_BYTES: usize = 256;
/// Minimum interval between messages with service statuses. Bounds the cost of a service whose
/// tasks change frequently.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// Replaces [`STATUS_INTERVAL`] for a watch that is limited to specific services. It is shorter,
/// because such a client is waiting for these services to converge.
const SCOPED_STATUS_INTERVAL: Duration = Duration::from_millis(20);

/// Implementation of the watch gRPC service.
pub struct WatchService {
    store: Store,
    managers: Managers,
}

impl WatchService {
    /// Creates a watch service for `store`, using `managers` for read barriers.
    pub fn new(store: Store, managers: Managers) -> Self {
        Self { store, managers }
    }
}

type MessageStream = Pin<Box<dyn Stream<Item = Result<WatchMessage, Status>> + Send>>;

impl watch_server::Watch for WatchService {
    type WatchStream = MessageStream;

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<MessageStream>, Status> {
        let selector_count = request.get_ref().selectors.len();
        filter::check_count("selectors", selector_count, MAX_SELECTORS)?;
        let reservation = swarm_budget::reserve(selector_count * SELECTOR_BYTES)?;

        if request.extensions().get::<ReplicaRead>().is_none() {
            self.managers.read_barrier().await.map_err(ApiError::Store)?;
        }

        let client = calling_client(&self.store.view(), &request)?;
        let messages = watch(&self.store, request.into_inner(), client).inspect(move |_| {
            // The stream owns the reservation, so the memory stays charged until it is dropped.
            let _reservation = &reservation;
        });
        Ok(Response::new(Box::pin(messages)))
    }
}

struct Watcher {
    subscription: Subscription,
    include_previous: bool,
    /// Earliest time of the next message. `None` if the client did not request statuses.
    next_status_at: Option<Instant>,
    /// IDs of the watched services. `None` if the watch is not limited to specific services.
    scope: Option<BTreeSet<String>>,
    /// The watching API client, if any.
    client: Option<ApiClient>,
    /// The first message, until it has been sent.
    initial: Option<WatchMessage>,
}

/// Returns the change stream. The first message has no events and contains the version from which
/// the stream is complete.
fn watch(
    store: &Store,
    request: WatchRequest,
    client: Option<ApiClient>,
) -> impl Stream<Item = Result<WatchMessage, Status>> + Send + use<> {
    let scope = service_scope(&request.selectors);
    let selectors: Vec<Selector> = request.selectors.into_iter().map(to_store_selector).collect();

    let mut resync = false;
    let subscription = match request.resume_from {
        // 0 means that the client does not resume an earlier watch.
        0 => store.subscribe(),
        version => store.subscribe_after(version, selectors.clone()).unwrap_or_else(|Lagged| {
            resync = true;
            store.subscribe()
        }),
    };

    let version = subscription.version();
    let initial = Some(WatchMessage { version, resync, ..WatchMessage::default() });
    let watcher = Watcher {
        subscription: subscription.with_selectors(selectors),
        include_previous: request.include_previous,
        next_status_at: request.include_status.then(Instant::now),
        scope,
        client,
        initial,
    };

    futures::stream::unfold(watcher, |mut watcher| async move {
        let message = watcher.next().await;
        Some((Ok(message), watcher))
    })
}

impl Watcher {
    async fn next(&mut self) -> WatchMessage {
        if let Some(initial) = self.initial.take() {
            return initial;
        }

        match self.next_changes().await {
            Ok(message) => message,
            Err(Lagged) => {
                let version = self.subscription.resync().version();
                WatchMessage { version, resync: true, ..WatchMessage::default() }
            }
        }
    }

    async fn next_changes(&mut self) -> Result<WatchMessage, Lagged> {
        let mut commits = vec![self.subscription.next().await?];
        let mut message = WatchMessage::default();

        if let Some(deadline) = self.next_status_at {
            // Batch the commits until the next statuses are due.
            while Instant::now() < deadline
                && let Ok(commit) = timeout_at(deadline, self.subscription.next()).await
            {
                commits.push(commit?);
            }
            // The statuses are computed from the subscription's view. Take the commits that are
            // still queued, so that the view contains no change that the events lack.
            while let Some(commit) = self.subscription.try_next()? {
                commits.push(commit);
            }

            let changes = commits.iter().flat_map(|commit| &commit.changes);
            let scope = self.scope.as_ref();
            message.statuses = status::affected_statuses(self.subscription.view(), changes, scope);
            let interval = if scope.is_some() { SCOPED_STATUS_INTERVAL } else { STATUS_INTERVAL };
            self.next_status_at = Some(Instant::now() + interval);
        }

        for change in commits.iter().flat_map(|commit| &commit.changes) {
            message.events.extend(to_watch_event(
                change,
                self.include_previous,
                self.client.as_ref(),
            ));
        }
        message.version = self.subscription.version();
        Ok(message)
    }
}

/// Returns the IDs of the services to which the selectors limit the watch. Returns `None` if there
/// is no service or task selector, or if one of them matches all services.
fn service_scope(selectors: &[WatchSelector]) -> Option<BTreeSet<String>> {
    let mut ids = BTreeSet::new();
    for selector in selectors {
        if !matches!(selector.kind(), Kind::Service | Kind::Task) {
            continue;
        }
        if selector.service_id.is_empty() {
            return None;
        }
        ids.insert(selector.service_id.clone());
    }

    if ids.is_empty() { None } else { Some(ids) }
}

fn to_store_selector(requested: WatchSelector) -> Selector {
    Selector {
        kind: Some(requested.kind()),
        service_id: Id::non_empty(&requested.service_id).map(Id::to_owned),
        node_id: Id::non_empty(&requested.node_id).map(Id::to_owned),
        id: Some(requested.id).filter(|id| !id.is_empty()),
        name: None,
    }
}

/// Converts a change to an event. Returns `None` for objects that only admins may watch unless
/// `client` is one, and for networks already reported as removed.
fn to_watch_event(
    change: &Change,
    include_previous: bool,
    client: Option<&ApiClient>,
) -> Option<WatchEvent> {
    // These rows have password hashes and the secrets of providers.
    if change.is_account() {
        return None;
    }

    let is_admin = client.is_none_or(|client| client.role() == ClientRole::Admin);
    let is_admin_only = change.object::<AuditBatch>().is_some()
        || change.object::<StackManifest>().is_some()
        || change.object::<swarm_api::StackMigration>().is_some()
        || change.object::<swarm_api::NotificationTarget>().is_some();
    if !is_admin && is_admin_only {
        return None;
    }

    // For clients, a network is removed when it is marked for deletion. Its later changes,
    // including the actual deletion, are hidden.
    if change.old::<Network>().is_some_and(|network| network.pending_delete) {
        return None;
    }
    let is_marked_for_deletion =
        change.object::<Network>().is_some_and(|network| network.pending_delete);
    let action = match change.action {
        _ if is_marked_for_deletion => ChangeAction::Removed,
        Action::Created => ChangeAction::Created,
        Action::Updated => ChangeAction::Updated,
        Action::Removed => ChangeAction::Removed,
    };

    let previous = match &change.old {
        Some(old) if include_previous && change.action == Action::Updated => {
            Some(redact::object(old, client))
        }
        _ => None,
    };
    let object = Some(redact::object(&change.object, client));
    Some(WatchEvent { action: action.into(), object, previous })
}

#[cfg(test)]
mod tests {
    use swarm_api::object::Stored;
    use swarm_api::time::UnixTime;
    use swarm_raft_store::StoreError;

    use super::*;

    fn request(kind: Kind, resume_from: u64) -> WatchRequest {
        let selectors = vec![WatchSelector { kind: kind.into(), ..WatchSelector::default() }];
        WatchRequest { selectors, resume_from, include_previous: true, include_status: false }
    }

    #[tokio::test]
    async fn streams_selected_objects_without_secret_data() {
        let store = Store::standalone();
        let mut messages = Box::pin(watch(&store, request(Kind::Secret, 0), None));
        assert!(messages.next().await.unwrap().unwrap().events.is_empty());
        let annotations = Some(Annotations { name: "key".into(), ..Annotations::default() });
        let spec = Some(SecretSpec { annotations, data: b"hidden".to_vec(), ..Default::default() });
        let secret = Secret { id: "s1".into(), spec, ..Secret::default() };
        let config = Config { id: "c1".into(), ..Config::default() };
        let write = store.transact(UnixTime::EPOCH, |tx| {
            tx.create(config.clone())?;
            tx.create(secret.clone())?;
            Ok::<_, StoreError>(())
        });
        write.await.unwrap();
        let message = messages.next().await.unwrap().unwrap();
        assert_eq!(message.version, store.view().version());
        let [event] = &message.events[..] else { panic!("{message:?}") };
        let received = Secret::from_object(event.object.as_ref().unwrap()).unwrap();
        assert_eq!(received.id, "s1");
        assert!(received.spec.as_ref().unwrap().data.is_empty());
    }

    #[tokio::test]
    async fn never_streams_credentials() {
        let store = Store::standalone();
        let mut messages = Box::pin(watch(&store, request(Kind::StoredClient, 0), None));
        messages.next().await;

        let user = ApiClient { id: "u1".into(), ..ApiClient::default() };
        store.transact(UnixTime::EPOCH, |tx| tx.put_client(user.clone())).await.unwrap();

        assert!(messages.next().await.unwrap().unwrap().events.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn batches_changes_with_status_of_affected_services() {
        let store = Store::standalone();
        for id in ["idle", "web"] {
            let service = Service { id: id.into(), ..Service::default() };
            store
                .transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.create(service.clone()))
                .await
                .unwrap();
        }
        let request = WatchRequest { include_status: true, ..request(Kind::Task, 0) };
        let mut messages = Box::pin(watch(&store, request, None));
        messages.next().await;
        let status = Some(TaskStatus { state: TaskState::Running.into(), ..Default::default() });
        for slot in 1..=3 {
            let (id, service_id) = (format!("t{slot}"), "web".into());
            let task = Task { id, service_id, slot, status: status.clone(), ..Task::default() };
            store
                .transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.create(task.clone()))
                .await
                .unwrap();
        }
        let message = messages.next().await.unwrap().unwrap();
        assert_eq!((message.events.len(), message.version), (3, store.view().version()));
        assert_eq!(message.statuses.keys().collect::<Vec<_>>(), ["web"]);
        assert_eq!(message.statuses["web"].counts.unwrap().running, 3);
    }

    #[tokio::test]
    async fn resumes_from_version_or_requests_resync() {
        let store = Store::standalone();
        for n in 1..=3 {
            let config = Config { id: format!("c{n}"), ..Config::default() };
            store
                .transact::<_, StoreError>(UnixTime::EPOCH, |tx| tx.create(config.clone()))
                .await
                .unwrap();
        }
        let mut messages = Box::pin(watch(&store, request(Kind::Config, 2), None));
        let initial = messages.next().await.unwrap().unwrap();
        assert!(initial.version == 2 && !initial.resync);
        let next = messages.next().await.unwrap().unwrap();
        assert!(next.version == 3 && next.events.len() == 1);
        let initial = Box::pin(watch(&store, request(Kind::Config, 9), None)).next().await;
        assert!(initial.unwrap().unwrap().resync, "unknown version should trigger a resync");
    }
}
