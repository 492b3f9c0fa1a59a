//! The audit service: lists events for admins, and accepts the events that nodes report.

use swarm_access::audit::{MAX_BATCH_SIZE, Recorder};
use swarm_access::authorize::calling_node;
use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_api::time::UnixTime;
use swarm_ca::Caller;
use swarm_controller::clock::Clock;
use swarm_raft_store::{Store, View};
use swarm_rpc::audit::{OUTCOME_UNKNOWN, describe_outcome};
use swarm_rpc::prelude::*;
use tonic::{Request, Response, Status};

/// Maximum length of a search text in bytes. Each of its words is compared with every event.
const MAX_SEARCH_LEN: usize = 256;

/// Serves [`Audit`](audit_server::Audit).
pub struct AuditService {
    pub store: Store,
    pub managers: Managers,
    pub recorder: Recorder,
    pub clock: Clock,
}

impl audit_server::Audit for AuditService {
    async fn list_audit_events(
        &self,
        request: Request<ListAuditEventsRequest>,
    ) -> Result<Response<ListAuditEventsResponse>, Status> {
        if request.get_ref().search.len() > MAX_SEARCH_LEN {
            let message = format!("the search text exceeds the limit of {MAX_SEARCH_LEN} bytes");
            return Err(Status::invalid_argument(message));
        }

        self.managers.read_barrier().await.map_err(ApiError::Store)?;
        Ok(Response::new(list(&self.store.view(), request.get_ref())))
    }

    async fn report_audit_events(
        &self,
        request: Request<ReportAuditEventsRequest>,
    ) -> Result<Response<ReportAuditEventsResponse>, Status> {
        let node_id = calling_node(&request)?;
        let view = self.store.view();
        let node = view.get::<Node>(&node_id).ok_or(ApiError::NodeRemoved(node_id.into()))?;

        // A demoted node may still have a manager's certificate.
        let caller = request.extensions().get::<Caller>();
        let is_manager = matches!(caller, Some(Caller::Node { role: NodeRole::Manager, .. }))
            && node.role() == NodeRole::Manager;

        let report = request.into_inner();
        if report.events.len() > MAX_BATCH_SIZE {
            return Err(Status::invalid_argument(format!(
                "a report has at most {MAX_BATCH_SIZE} events"
            )));
        }

        // A manager is trusted to name the node and user of its events, and a worker is not.
        if is_manager {
            for event in report.events {
                self.recorder.record(fill_defaults(node, event));
            }
            self.recorder.record_dropped(report.dropped);
        } else {
            let mut events = attribute_to_worker(node, report, self.clock.now());
            // A worker knows a person's session only by its ID.
            for event in &mut events {
                if let Some(client) = view.client(&event.user) {
                    event.user.clone_from(&client.name);
                }
            }
            if !self.recorder.accept_report(&node.id, events) {
                return Err(Status::resource_exhausted("the audit queue is full: retry later"));
            }
        }

        Ok(Response::new(ReportAuditEventsResponse {}))
    }
}

/// Fills in the node and user if the reporting node omitted them. Local socket users are recorded
/// as root.
fn fill_defaults(node: &Node, mut event: AuditEvent) -> AuditEvent {
    if event.node.is_empty() {
        node.trusted_name().clone_into(&mut event.node);
    }
    if event.user.is_empty() {
        event.user = format!("root@{}", event.node);
    }
    event
}

/// Returns a worker's events, attributed to that worker regardless of their content.
fn attribute_to_worker(
    worker: &Node,
    report: ReportAuditEventsRequest,
    now: UnixTime,
) -> Vec<AuditEvent> {
    let mut events = report.events;

    // The log's `dropped` counter does not identify the node, so a worker's losses become an event.
    if report.dropped > 0 {
        events.push(AuditEvent {
            action: "drop_audit_events".into(),
            outcome: OUTCOME_UNKNOWN.into(),
            count: u32::try_from(report.dropped).unwrap_or(u32::MAX),
            ..AuditEvent::default()
        });
    }

    events.into_iter().map(|event| attribute_event(worker, event, now)).collect()
}

/// Overwrites the fields of an event that a compromised worker could forge.
fn attribute_event(worker: &Node, mut event: AuditEvent, now: UnixTime) -> AuditEvent {
    // `fill_defaults` sets the cleared fields to the name of the worker and its root user.
    event.node.clear();
    // A user such as `root@node2` would impersonate the root user of another node. The names that a
    // worker has for API clients never contain `@`, so they are kept.
    if event.user.contains('@') {
        event.user.clear();
    }

    // The time must lie between 1970 and now.
    let reported_at = event.timestamp.as_ref().map_or(now, UnixTime::from);
    event.timestamp = Some(reported_at.min(now).max(UnixTime::EPOCH).into());

    fill_defaults(worker, event)
}

/// Returns the matching events of the batches after the request's cursor, oldest first.
fn list(view: &View, request: &ListAuditEventsRequest) -> ListAuditEventsResponse {
    let search = request.search.to_lowercase();
    let mut events = Vec::new();
    let mut dropped = 0;
    let mut cursor = request.after.clone();
    for batch in view.all::<AuditBatch>().filter(|batch| batch.id > request.after) {
        cursor.clone_from(&batch.id);

        let count_before = events.len();
        let selected = batch.events.iter().filter(|event| matches(request, event));
        events.extend(selected.filter(|event| has_words(event, &search)));
        // The content of dropped events is unknown, so they cannot be filtered. A batch's losses
        // are reported if at least one of its remaining events matches.
        let has_matching_event = events.len() > count_before;
        if has_matching_event {
            dropped += batch.dropped;
        }
    }

    // Events reported by workers arrive slightly later than manager events.
    events.sort_by_key(|event| event_time(event));

    let (older, page) = events.split_at(page_start(&events, request.limit as usize));
    let events = page.iter().copied().cloned().collect();
    ListAuditEventsResponse { events, dropped, cursor, older: older.len() as u64 }
}

/// Returns the index of the first event of the last page. Events with equal times stay together.
fn page_start(events: &[&AuditEvent], limit: usize) -> usize {
    // A limit of 0 selects the index after the last event, and thus a single page.
    let Some(first) = events.get(events.len().saturating_sub(limit)) else { return 0 };
    events.partition_point(|event| event_time(event) < event_time(first))
}

/// Returns whether each word of `search`, which is in lower case, occurs in the event.
fn has_words(event: &AuditEvent, search: &str) -> bool {
    if search.is_empty() {
        return true;
    }

    let AuditEvent { user, source_addr, action, object, node, outcome, .. } = event;
    let description = describe_outcome(outcome);
    let text = format!("{user} {source_addr} {action} {object} {node} {outcome} {description}");
    let text = text.to_lowercase();
    search.split_whitespace().all(|word| text.contains(word))
}

/// Returns whether `event` passes the filters of `request`.
fn matches(request: &ListAuditEventsRequest, event: &AuditEvent) -> bool {
    let since = request.since.as_ref().map_or(UnixTime::from_nanos(i64::MIN), UnixTime::from);

    event_time(event) > since
        && request.before.as_ref().is_none_or(|before| event_time(event) < UnixTime::from(before))
        && (request.user.is_empty() || event.user == request.user)
        && event.object.contains(&request.object)
}

fn event_time(event: &AuditEvent) -> UnixTime {
    event.timestamp.as_ref().map_or(UnixTime::EPOCH, UnixTime::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a log in which Ann and Bob take turns, with two events in each second.
    async fn log() -> View {
        let event = |index: i64| AuditEvent {
            timestamp: Some(time::from_nanos(index / 2 * 1_000_000_000)),
            user: if index % 2 == 0 { "Ann" } else { "bob" }.into(),
            action: "remove_service".into(),
            object: format!("service web{index}"),
            outcome: if index == 4 { "PermissionDenied" } else { "done" }.into(),
            ..AuditEvent::default()
        };
        let events = (0..10).map(event).collect();
        let batch = AuditBatch { id: "b1".into(), events, ..AuditBatch::default() };

        let store = Store::standalone();
        store.transact(UnixTime::EPOCH, |tx| tx.create(batch.clone())).await.unwrap();
        store.view()
    }

    #[tokio::test]
    async fn pages_have_each_event_once() {
        let view = log().await;
        let mut request = ListAuditEventsRequest { limit: 3, ..Default::default() };

        let mut pages = Vec::new();
        for _ in 0..3 {
            let response = list(&view, &request);
            request.before = response.events[0].timestamp;
            pages.push((response.events.len(), response.older));
        }
        assert_eq!(pages, [(4, 6), (4, 2), (2, 0)]);
    }

    #[tokio::test]
    async fn search_needs_every_word_in_any_field() {
        let view = log().await;
        let cases = [("", 10), ("ann REMOVE service", 5), ("ann denied", 1), ("bob web4", 0)];
        for (search, count) in cases {
            let request = ListAuditEventsRequest { search: search.into(), ..Default::default() };
            assert_eq!(list(&view, &request).events.len(), count, "{search}");
        }
    }
}
