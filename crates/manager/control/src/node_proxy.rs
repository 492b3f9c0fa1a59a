//! Proxies engine API connections from any manager to the target node.

use std::pin::Pin;
use std::time::Duration;

use futures::future::{self, Either};
use futures::{Stream, StreamExt, stream};
use swarm_access::authorize::calling_client;
use swarm_access::error::ApiError;
use swarm_access::error::status_cause;
use swarm_access::managers::Managers;
use swarm_api::object::Stored;
use swarm_ca::{Caller, Credentials};
use swarm_raft_store::{Store, View};
use swarm_rpc::impersonation::Impersonation;
use swarm_rpc::node_engine_client::NodeEngineClient;
use swarm_rpc::prelude::*;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::transport::server::TcpConnectInfo;
use tonic::{Request, Response, Status, Streaming};

use crate::task::find;

/// Maximum wait for a read barrier, which does not complete without a quorum. The possibly stale
/// local state is then used. That is safe, because a node rejects requests for containers that it
/// does not have.
const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of tasks listed in an error.
const MAX_LISTED_TASKS: usize = 10;
/// Minimum container ID prefix length for cluster-wide lookups, equal to the short ID length.
/// Shorter prefixes could match another container or a name.
const MIN_ID_PREFIX_LEN: usize = 12;

/// Memory charged to the caller for each connection to a node, in bytes: TLS, HTTP/2 and relay
/// buffers.
const CONNECTION_BYTES: usize = 120 << 10;

/// Serves [`EngineProxy`](engine_proxy_server::EngineProxy) on every manager.
pub struct EngineProxyService {
    pub store: Store,
    pub managers: Managers,
    pub credentials: Credentials,
}

impl engine_proxy_server::EngineProxy for EngineProxyService {
    type ConnectEngineStream = Pin<Box<dyn Stream<Item = Result<EngineChunk, Status>> + Send>>;

    async fn connect_engine(
        &self,
        request: Request<Streaming<EngineChunk>>,
    ) -> Result<Response<Self::ConnectEngineStream>, Status> {
        let caller = request.extensions().get::<Caller>().cloned();
        let client = calling_client(&self.store.view(), &request)?;
        let source_addr =
            request.extensions().get::<TcpConnectInfo>().and_then(|info| info.remote_addr);

        // The connection's memory is charged to the caller's account, on this manager and on the
        // node.
        let account = swarm_budget::current();
        let reservation = swarm_budget::reserve(CONNECTION_BYTES)?;

        // The first chunk names the target node.
        let mut inbound = request.into_inner();
        let first_chunk = inbound.message().await?.unwrap_or_default();
        let is_current = self.try_read_barrier().await;

        // The target would take the call for this manager's own, although the caller may have been
        // removed since this manager was cut off.
        if !is_current && self.is_other_node(caller.as_ref()) {
            let message = "without a leader, a manager does not connect other nodes to containers";
            return Err(Status::permission_denied(message));
        }

        let node = self
            .store
            .view()
            .resolve::<Node>(&first_chunk.node)
            .cloned()
            .map_err(ApiError::from)?;
        let hostname = node.hostname().to_owned();
        if !node.is_ready() {
            return Err(ApiError::Conflict(format!("node {hostname} is down")).into());
        }

        tracing::debug!(node = node.id, ?caller, "proxying connection to node engine");
        let addr = node.description.as_ref().map_or("", |description| &description.listen_addr);
        let channel = self
            .credentials
            .peer_channel(addr, &node.id)
            .map_err(|error| ApiError::Internal(error.to_string()))?;

        // Forward the client's data, without the name of the node.
        let first_chunk = EngineChunk { data: first_chunk.data, ..EngineChunk::default() };
        let remaining = inbound.filter_map(|message| match message {
            Ok(message) => Either::Left(future::ready(Some(message))),
            // The client's stream has failed. Ending the forwarded stream would look like a regular
            // end of input to the node, so it stalls instead, until the whole call is canceled.
            Err(_) => Either::Right(future::pending()),
        });

        // The call to the node is reset only once both of its streams are gone. If this one stayed
        // open, an idle shell would never learn that its client has disconnected.
        let canceled = CancellationToken::new();
        let remaining = remaining.take_until(canceled.clone().cancelled_owned());
        let cancel_guard = canceled.drop_guard();
        let mut outbound = Request::new(stream::iter([first_chunk]).chain(remaining));

        // The node authorizes and charges the original caller instead of this manager.
        if let Some(client) = &client {
            Impersonation { client_id: client.id.clone(), source_addr }.apply(&mut outbound)?;
        }
        if let Some(account) = account {
            let mut headers = std::mem::take(outbound.metadata_mut()).into_headers();
            budget_owner(account.caller(), client.as_ref()).write_header(&mut headers);
            *outbound.metadata_mut() = MetadataMap::from_headers(headers);
        }

        let response =
            NodeEngineClient::new(channel).connect_engine(outbound).await.map_err(|status| {
                map_node_error(status, format_args!("node {hostname} is not responding"))
            })?;

        let chunks = response.into_inner().map(move |chunk| {
            // The stream owns both, so the call and its memory last until it is dropped.
            let _until_dropped = (&reservation, &cancel_guard);
            chunk.map_err(|status| {
                map_node_error(status, format_args!("lost connection to node {hostname}"))
            })
        });
        Ok(Response::new(Box::pin(chunks)))
    }

    async fn find_task_container(
        &self,
        request: Request<FindTaskContainerRequest>,
    ) -> Result<Response<TaskContainer>, Status> {
        let FindTaskContainerRequest { reference, container_only } = request.into_inner();
        if !container_only {
            self.try_read_barrier().await;
        }

        let view = self.store.view();
        let task = if container_only {
            resolve_container(&view, &reference)?
        } else {
            resolve_task(&view, &reference)?
        };
        Ok(Response::new(locate_container(&view, task)?))
    }
}

impl EngineProxyService {
    /// Waits until the store is up to date. Returns `false` if that fails or takes longer than
    /// [`READ_BARRIER_TIMEOUT`].
    async fn try_read_barrier(&self) -> bool {
        matches!(timeout(READ_BARRIER_TIMEOUT, self.managers.catch_up()).await, Ok(Ok(())))
    }

    fn is_other_node(&self, caller: Option<&Caller>) -> bool {
        let local = self.credentials.identity();
        matches!(caller, Some(Caller::Node { node_id, .. }) if *node_id != local.node_id)
    }
}

/// Passes errors from the node through unchanged. Maps transport errors to a code that clients do
/// not retry.
fn map_node_error(status: Status, context: std::fmt::Arguments<'_>) -> Status {
    // Only a status that the local transport created has a source.
    match std::error::Error::source(&status) {
        Some(_) => ApiError::Conflict(format!("{context}: {}", status_cause(&status))).into(),
        None => status,
    }
}

/// Finds a task by its container name or ID.
fn resolve_container<'v>(view: &'v View, reference: &str) -> Result<&'v Task, ApiError> {
    if let Some(task) = find::by_container_name(view, reference)
        && task.full_name() == reference
    {
        return Ok(task);
    }

    by_container_id(view, reference)?
        .ok_or_else(|| ApiError::NotFound(format!("no such container: {reference}")))
}

/// Resolves a task name or ID, a container name or ID, or a service with a single task.
pub(crate) fn resolve_task<'v>(view: &'v View, reference: &str) -> Result<&'v Task, ApiError> {
    if let Some(task) = find::by_container_name(view, reference) {
        return Ok(task);
    }
    match find::service_or_task(view, reference) {
        Ok((_, Some(task))) => Ok(task),
        Ok((service, None)) => single_task(view, service),
        Err(ApiError::NotFound(message)) => {
            by_container_id(view, reference)?.ok_or(ApiError::NotFound(message))
        }
        Err(error) => Err(error),
    }
}

/// Returns the node and ID of the task's container.
fn locate_container(view: &View, task: &Task) -> Result<TaskContainer, ApiError> {
    let status = task.status.as_ref().and_then(|status| status.container.as_ref());
    match status.filter(|container| !container.container_id.is_empty()) {
        Some(container) => Ok(TaskContainer {
            task_id: task.id.clone(),
            node_id: task.node_id.clone(),
            container_id: container.container_id.clone(),
        }),
        None => Err(ApiError::Conflict(no_container_message(view, task))),
    }
}

/// Finds a task by container ID prefix. Fails if the prefix is ambiguous.
fn by_container_id<'v>(view: &'v View, id: &str) -> Result<Option<&'v Task>, ApiError> {
    if id.len() < MIN_ID_PREFIX_LEN {
        return Ok(None);
    }

    let mut tasks = view.all::<Task>().filter(|task| {
        let container = task.status.as_ref().and_then(|status| status.container.as_ref());
        container.is_some_and(|container| container.container_id.starts_with(id))
    });

    let Some(first) = tasks.next() else { return Ok(None) };
    if let Some(second) = tasks.next() {
        return Err(ApiError::Invalid(format!(
            "container ID {id} is ambiguous: use a container name, such as {} or {}",
            first.full_name(),
            second.full_name()
        )));
    }
    Ok(Some(first))
}

/// Returns the service's only running task, or its latest task if none is running. Fails if several
/// are running or the service has no tasks.
fn single_task<'v>(view: &'v View, service: &Service) -> Result<&'v Task, ApiError> {
    let mut running: Vec<&Task> = view
        .tasks_by_service(service.id())
        .filter(|task| task.should_run() && task.state() == TaskState::Running)
        .collect();
    running.sort_by_key(|task| (task.slot, task.node_id.clone()));

    match running.as_slice() {
        &[task] => Ok(task),
        [] => {
            // A task that is about to start is preferred to those that have stopped.
            let newest = view
                .tasks_by_service(service.id())
                .max_by_key(|task| (task.should_run(), task.created_index()));
            newest.ok_or_else(|| {
                ApiError::Conflict(format!("service {} has no tasks", service.name()))
            })
        }
        several => {
            let entries: Vec<String> = several
                .iter()
                .take(MAX_LISTED_TASKS)
                .map(|task| format!("{} on {}", task.slot_name(), find::task_hostname(view, task)))
                .collect();
            let more = if several.len() > MAX_LISTED_TASKS { ", …" } else { "" };
            Err(ApiError::Invalid(format!(
                "service {} has {} tasks, specify one of: {}{more}",
                service.name(),
                several.len(),
                entries.join(", ")
            )))
        }
    }
}

/// Explains why the task has no container.
fn no_container_message(view: &View, task: &Task) -> String {
    let state = task.state().as_str_name().to_lowercase();
    let status = task.status.clone().unwrap_or_default();
    let detail = if status.err.is_empty() { status.message } else { status.err };
    let reason =
        if detail.is_empty() || detail == state { String::new() } else { format!(" ({detail})") };

    let location = match task.node_id() {
        None => String::new(),
        Some(node_id) => format!(" on {}", find::hostname(view, node_id)),
    };
    format!("task {} is not running: {state}{location}{reason}", task.slot_name())
}

/// Returns the caller that a node charges. Nodes know a session only by its ID, because its name is
/// often an email address.
fn budget_owner(caller: &swarm_budget::Caller, client: Option<&ApiClient>) -> swarm_budget::Caller {
    match client.filter(|client| client.kind() == ClientKind::Session) {
        Some(session) => swarm_budget::Caller::new(caller.tier, format!("client {}", session.id)),
        None => caller.clone(),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::time::UnixTime;
    use swarm_raft_store::StoreError;

    use super::*;

    fn task(id: &str, slot: u64, state: TaskState) -> Task {
        Task {
            id: id.into(),
            service_id: "s1".into(),
            slot,
            node_id: "n1".into(),
            desired_state: TaskState::Running.into(),
            service_annotations: Some(Annotations { name: "web".into(), ..Default::default() }),
            status: Some(TaskStatus {
                state: state.into(),
                container: Some(ContainerStatus {
                    container_id: format!("c0ffee00000{slot}"),
                    ..Default::default()
                }),
                message: state.as_str_name().to_lowercase(),
                ..Default::default()
            }),
            ..Task::default()
        }
    }

    async fn view(tasks: Vec<Task>) -> View {
        let store = Store::standalone();
        let annotations = Some(Annotations { name: "web".into(), ..Default::default() });
        let spec = Some(ServiceSpec { annotations, ..Default::default() });
        let service = Service { id: "s1".into(), spec, ..Default::default() };
        let result = store.transact(UnixTime::EPOCH, |tx| {
            tx.create(Node { id: "n1".into(), ..Node::default() })?;
            tx.create(service.clone())?;
            tasks.iter().try_for_each(|task| tx.create(task.clone()))
        });
        result.await.map_err(|e: StoreError| e).unwrap();
        store.view()
    }

    #[tokio::test]
    async fn resolves_task_by_any_reference() {
        let tasks = vec![task("t1", 1, TaskState::Running), task("t2", 2, TaskState::Starting)];
        let view = view(tasks).await;
        for (reference, id) in [
            ("web.1", "t1"),
            ("web.2", "t2"),
            ("web.2.t2", "t2"),
            ("t1", "t1"),
            ("c0ffee000002", "t2"),
            // The service's only running task.
            ("web", "t1"),
        ] {
            assert_eq!(resolve_task(&view, reference).unwrap().id, id, "{reference}");
        }
        let container = locate_container(&view, resolve_task(&view, "web.2").unwrap()).unwrap();
        assert_eq!((&*container.node_id, &*container.container_id), ("n1", "c0ffee000002"));
    }

    #[tokio::test]
    async fn slot_resolves_to_running_task_instead_of_pending_replacement() {
        let tasks = vec![task("t1", 1, TaskState::Running), task("t2", 1, TaskState::Pending)];
        assert_eq!(resolve_task(&view(tasks).await, "web.1").unwrap().id, "t1");
    }

    #[tokio::test]
    async fn rejects_ambiguous_container_id() {
        let tasks = ["t1", "t2"].map(|id| task(id, 1, TaskState::Running));
        let view = view(tasks.into()).await;
        let error = resolve_container(&view, "c0ffee000001").unwrap_err().to_string();
        assert!(error.contains("is ambiguous"), "{error}");
    }

    #[tokio::test]
    async fn container_only_lookup_ignores_tasks_and_services() {
        let view = view(vec![task("t1", 1, TaskState::Running)]).await;
        for reference in ["web.1.t1", "c0ffee000001"] {
            assert_eq!(resolve_container(&view, reference).unwrap().id, "t1", "{reference}");
        }
        for reference in ["web", "web.1", "t1", "x.t1", "c0ffee"] {
            assert!(resolve_container(&view, reference).is_err(), "{reference}");
        }
    }

    #[test]
    fn node_does_not_receive_the_name_of_a_session() {
        let tier = swarm_budget::Tier::Admin;
        let caller = swarm_budget::Caller::new(tier, "client corp:ann@example.com");
        let kind = ClientKind::Session.into();
        let session = ApiClient { id: "s1".into(), kind, ..ApiClient::default() };

        assert_eq!(budget_owner(&caller, Some(&session)).name, "client s1");
        assert_eq!(budget_owner(&caller, None), caller);
    }

    #[tokio::test]
    async fn reports_why_task_has_no_container() {
        let mut failed = task("t3", 3, TaskState::Rejected);
        let status = failed.status.as_mut().unwrap();
        status.err = "no such image".into();
        status.container = None;
        let running = [1, 2].map(|slot| task(&format!("t{slot}"), slot, TaskState::Running));
        let view = view(running.into_iter().chain([failed]).collect()).await;
        let error_for = |reference| {
            resolve_task(&view, reference)
                .and_then(|task| locate_container(&view, task))
                .unwrap_err()
                .to_string()
        };
        let several = "service web has 2 tasks, specify one of: web.1 on n1, web.2 on n1";
        assert_eq!(error_for("web"), several);
        let failed = "task web.3 is not running: rejected on n1 (no such image)";
        assert_eq!(error_for("web.3"), failed);
        assert_eq!(error_for("db.1"), "no such task or service: db.1");
    }
}
