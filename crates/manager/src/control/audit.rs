//! The audit service: lists events for admins, and accepts the events that nodes report.

use swarm_api::audit::UNKNOWN;
use swarm_api::time::{from_nanos, to_nanos};
use swarm_api::*;
use swarm_ca::Caller;
use swarm_raft_store::{Store, View};
use tonic::{Request, Response, Status};

use crate::audit::{PAGE, Recorder};
use crate::clock::Clock;
use crate::error::ApiError;
use crate::identity::authorize::calling_node;
use crate::raft::managers::Managers;

/// Serves [`Audit`](audit_server::Audit).
pub struct AuditService {
    pub store: Store,
    pub managers: Managers,
    pub recorder: Recorder,
    pub clock: Clock,
}

#[tonic::async_trait]
impl audit_server::Audit for AuditService {
    async fn list_deeds(
        &self,
        request: Request<ListDeedsRequest>,
    ) -> Result<Response<ListDeedsResponse>, Status> {
        self.managers.read_barrier().await.map_err(ApiError::Store)?;
        Ok(Response::new(list(&self.store.view(), request.get_ref())))
    }

    async fn report_deeds(
        &self,
        request: Request<ReportDeedsRequest>,
    ) -> Result<Response<ReportDeedsResponse>, Status> {
        let node_id = calling_node(&request)?;
        let view = self.store.view();
        let node = view.get::<Node>(&node_id).ok_or(ApiError::NodeRemoved(node_id))?;
        // A demoted node may still have a manager's certificate.
        let caller = request.extensions().get::<Caller>();
        let is_manager = matches!(caller, Some(Caller::Node { role: NodeRole::Manager, .. }))
            && node.role() == NodeRole::Manager;
        let report = request.into_inner();
        if report.deeds.len() > PAGE {
            return Err(Status::invalid_argument(format!("a report has at most {PAGE} events")));
        }
        if is_manager {
            report.deeds.into_iter().for_each(|event| self.recorder.note(complete(node, event)));
            self.recorder.note_lost(report.lost);
        } else {
            let events = attribute(node, report, self.clock.now_nanos());
            if !self.recorder.accept_report(&node.id, events) {
                return Err(Status::resource_exhausted("the audit queue is full: retry later"));
            }
        }
        Ok(Response::new(ReportDeedsResponse {}))
    }
}

/// Fills in the node and the user that the reporting node left empty. Users of its sockets have no name but root.
fn complete(node: &Node, mut event: Deed) -> Deed {
    if event.node.is_empty() {
        node.trusted_name().clone_into(&mut event.node);
    }
    if event.user.is_empty() {
        event.user = format!("root@{}", event.node);
    }
    event
}

/// Returns a worker's events, attributed to that worker regardless of their content.
fn attribute(worker: &Node, report: ReportDeedsRequest, now: i64) -> Vec<Deed> {
    // An event instead of the log's own counter, which does not identify the node.
    let overflow = (report.lost > 0).then(|| Deed {
        action: "drop_audit_events".into(),
        outcome: UNKNOWN.into(),
        times: u32::try_from(report.lost).unwrap_or(u32::MAX),
        ..Deed::default()
    });
    let attribute = |mut event: Deed| {
        event.node.clear();
        // Client names have no `@`: this would be root on another node, or another node itself.
        if event.user.contains('@') {
            event.user.clear();
        }
        event.at = Some(from_nanos(event.at.as_ref().map_or(now, to_nanos).clamp(0, now.max(0))));
        complete(worker, event)
    };
    report.deeds.into_iter().chain(overflow).map(attribute).collect()
}

fn list(view: &View, request: &ListDeedsRequest) -> ListDeedsResponse {
    let since = request.since.as_ref().map_or(i64::MIN, to_nanos);
    let is_wanted = |deed: &&Deed| {
        deed.at.as_ref().map_or(0, to_nanos) > since
            && (request.user.is_empty() || deed.user == request.user)
            && deed.object.contains(&request.object)
    };
    let (mut deeds, mut lost, mut newest) = (Vec::new(), 0, request.after.clone());
    for page in view.all::<AuditPage>().filter(|page| page.id > request.after) {
        newest.clone_from(&page.id);
        let before = deeds.len();
        deeds.extend(page.deeds.iter().filter(is_wanted).cloned());
        if deeds.len() > before {
            lost += page.lost;
        }
    }
    // Nodes tell of theirs a moment later than managers.
    deeds.sort_by_key(|deed| deed.at.as_ref().map_or(0, to_nanos));
    ListDeedsResponse { deeds, lost, newest }
}
