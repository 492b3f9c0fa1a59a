//! Builds trace spans from state changes. Trace and span IDs are derived from service and task IDs,
//! so no trace context needs to be propagated or stored.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use opentelemetry::trace::{
    SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use prost_types::Timestamp;
use swarm_agent::StatusChange;
use swarm_api::id::stable_hash;
use swarm_api::time::to_nanos;
use swarm_api::{Service, Task, TaskState};
use swarm_docker_types::task::state;
use swarm_manager::Change;

/// Returns the trace ID for a service version.
fn trace_id(service_id: &str, version: u64) -> TraceId {
    let high = stable_hash(service_id);
    let low = stable_hash(&format!("{service_id}/{version}"));
    TraceId::from((u128::from(high) << 64) | u128::from(low))
}

/// Returns the ID of the root span for a service change.
fn change_span_id(service_id: &str, version: u64) -> SpanId {
    SpanId::from(stable_hash(&format!("{service_id}/{version}/change")))
}

fn task_span_id(task: &Task) -> SpanId {
    SpanId::from(stable_hash(&task.id))
}

/// Returns the trace and parent span of a task. A restarted task starts a new trace, because the
/// trace of a crash-looping service would otherwise grow without bound.
fn trace_parent(task: &Task) -> (TraceId, SpanId) {
    if task.restart_count == 0 {
        let trace = trace_id(&task.service_id, task.spec_version);
        (trace, change_span_id(&task.service_id, task.spec_version))
    } else {
        (trace_id(&task.id, 0), SpanId::INVALID)
    }
}

/// Identifiers and time range of a span.
struct SpanParams {
    trace: TraceId,
    span: SpanId,
    parent: SpanId,
    start: SystemTime,
    end: SystemTime,
}

impl SpanParams {
    fn into_span(
        self,
        name: String,
        attributes: impl IntoIterator<Item = (&'static str, String)>,
        status: Status,
    ) -> SpanData {
        let attributes = attributes.into_iter().map(|(key, value)| KeyValue::new(key, value));
        SpanData {
            span_context: SpanContext::new(
                self.trace,
                self.span,
                TraceFlags::SAMPLED,
                false,
                TraceState::default(),
            ),
            parent_span_id: self.parent,
            parent_span_is_remote: true,
            span_kind: SpanKind::Internal,
            name: name.into(),
            start_time: self.start,
            end_time: self.end.max(self.start),
            attributes: attributes.collect(),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status,
            instrumentation_scope: InstrumentationScope::builder("swarmd").build(),
        }
    }
}

fn to_system_time(timestamp: Option<&Timestamp>) -> SystemTime {
    let nanos = timestamp.map_or(0, |timestamp| u64::try_from(to_nanos(timestamp)).unwrap_or(0));
    UNIX_EPOCH + Duration::from_nanos(nanos)
}

fn status_time(task: &Task) -> SystemTime {
    to_system_time(task.status.as_ref().and_then(|status| status.timestamp.as_ref()))
}

/// Returns the span completed by a store change: a new service version or a task that reached the
/// running state.
pub fn from_store_change(change: &Change) -> Option<SpanData> {
    match change.object::<Service>() {
        Some(service) => service_span(service, change.old()),
        None => task_span(change.object()?, change.old()?),
    }
}

fn service_span(service: &Service, before: Option<&Service>) -> Option<SpanData> {
    if before.is_some_and(|before| before.spec_version == service.spec_version) {
        return None;
    }

    let id = &service.id;
    let version = service.spec_version;
    let params = SpanParams {
        trace: trace_id(id, version),
        span: change_span_id(id, version),
        parent: SpanId::INVALID,
        start: to_system_time(service.meta.as_ref().and_then(|meta| meta.updated_at.as_ref())),
        // The change was just committed.
        end: SystemTime::now(),
    };

    let name = if before.is_none() { "service create" } else { "service update" };
    let attributes = [
        ("swarm.service.name", service.spec_name().to_owned()),
        ("swarm.service.id", id.clone()),
        ("container.image.name", image(service.container())),
    ];
    Some(params.into_span(name.into(), attributes, Status::Unset))
}

fn image(container: Option<&swarm_api::ContainerSpec>) -> String {
    container.map(|container| container.image.clone()).unwrap_or_default()
}

/// Returns the span from the creation of a task until it is running, or until it terminates without
/// being reported as running.
fn task_span(task: &Task, before: &Task) -> Option<SpanData> {
    if before.state() >= TaskState::Running || task.state() < TaskState::Running {
        return None;
    }

    let (trace, parent) = trace_parent(task);
    let start = to_system_time(task.meta.as_ref().and_then(|meta| meta.created_at.as_ref()));
    let end = status_time(task);
    let params = SpanParams { trace, span: task_span_id(task), parent, start, end };

    let attributes = [
        ("swarm.task.name", task.slot_name()),
        ("swarm.task.id", task.id.clone()),
        ("swarm.node.id", task.node_id.clone()),
        ("container.image.name", image(task.container())),
    ];
    Some(params.into_span("task".into(), attributes, span_status(task)))
}

/// Returns the span for a pre-running state that the task has just left.
pub fn from_status_change(change: &StatusChange) -> Option<SpanData> {
    let StatusChange { previous, current } = change;
    if previous.state() >= TaskState::Running {
        return None;
    }

    let (trace, _) = trace_parent(current);
    let state_name = state(previous.state());
    let span = SpanId::from(stable_hash(&format!("{}/{state_name}", current.id)));
    let params = SpanParams {
        trace,
        span,
        parent: task_span_id(current),
        start: status_time(previous),
        end: status_time(current),
    };

    let attributes =
        [("swarm.task.name", current.slot_name()), ("swarm.task.id", current.id.clone())];
    Some(params.into_span(state_name.into(), attributes, span_status(current)))
}

fn span_status(task: &Task) -> Status {
    match (task.state(), &task.status) {
        (TaskState::Failed | TaskState::Rejected, Some(status)) => {
            Status::error(status.err.clone())
        }
        _ => Status::Unset,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_api::time::from_nanos;
    use swarm_api::{Meta, TaskStatus};

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn task(state: TaskState, second: i64, restart_count: u32) -> Task {
        let timestamp = Some(from_nanos(second * SECOND));
        let status = TaskStatus { state: state.into(), timestamp, ..TaskStatus::default() };
        let meta = Meta { created_at: Some(from_nanos(SECOND)), ..Meta::default() };
        Task {
            id: "t1".into(),
            service_id: "s1".into(),
            spec_version: 7,
            meta: Some(meta),
            status: Some(status),
            restart_count,
            ..Task::default()
        }
    }

    fn transition(before: Task, after: Task) -> Option<SpanData> {
        from_status_change(&StatusChange { previous: Arc::new(before), current: Arc::new(after) })
    }

    #[test]
    fn leader_and_node_spans_share_one_trace() {
        let service = Service { id: "s1".into(), spec_version: 7, ..Service::default() };
        let root = service_span(&service, None).unwrap();
        assert_eq!((&*root.name, root.parent_span_id), ("service create", SpanId::INVALID));
        assert!(
            service_span(&service, Some(&service)).is_none(),
            "unchanged version should not produce a span"
        );
        let preparing = task(TaskState::Preparing, 3, 0);
        let running = task(TaskState::Running, 5, 0);
        let parent = task_span(&running, &preparing).unwrap();
        assert_eq!(parent.parent_span_id, root.span_context.span_id());
        let step = transition(preparing, running).unwrap();
        assert_eq!(
            (&*step.name, step.parent_span_id),
            ("preparing", parent.span_context.span_id())
        );
        let traces = [&root, &parent, &step].map(|span| span.span_context.trace_id());
        assert!(traces.iter().all(|trace| *trace == traces[0] && *trace != TraceId::INVALID));
        let duration = |span: &SpanData| span.end_time.duration_since(span.start_time).unwrap();
        assert_eq!([&parent, &step].map(duration), [4, 2].map(Duration::from_secs));
    }

    #[test]
    fn restarted_task_starts_new_trace() {
        let starting = task(TaskState::Starting, 3, 1);
        let failed = Task { restart_count: 1, ..task(TaskState::Failed, 5, 1) };
        let parent = task_span(&failed, &starting).unwrap();
        assert_eq!(parent.parent_span_id, SpanId::INVALID);
        assert_ne!(parent.span_context.trace_id(), trace_id("s1", 7));
        assert!(matches!(parent.status, Status::Error { .. }));
        let running = task(TaskState::Running, 5, 0);
        assert!(transition(running.clone(), task(TaskState::Shutdown, 9, 0)).is_none());
        assert!(task_span(&task(TaskState::Shutdown, 9, 0), &running).is_none());
    }
}
