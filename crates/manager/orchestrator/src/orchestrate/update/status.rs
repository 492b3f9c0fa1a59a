//! User-visible update status of a service.

use swarm_api::{Service, UpdateOrder, UpdateState, UpdateStatus};

use crate::pass::Pass;
use crate::slot::exclusivity_reason;

/// Marks the update as started.
pub fn mark_started(pass: &mut Pass<'_>, service: &Service) {
    let mut service = service.clone();
    service.update_status = Some(next_status(pass, &service, UpdateState::Updating));
    let wait_reason = None;
    set_progress_message(pass, &service, wait_reason);
}

/// Pauses the update or rollback until no task is late. `state` is the paused state.
pub fn pause_until_ready(
    pass: &mut Pass<'_>,
    service: &Service,
    state: UpdateState,
    message: &str,
) {
    let mut service = service.clone();
    service.update_status = Some(UpdateStatus {
        message: message.to_owned(),
        reason: message.to_owned(),
        resumes_when_ready: true,
        ..next_status(pass, &service, state)
    });
    pass.put_service(service);
}

/// Continues a paused update or rollback. It keeps its start, so that its earlier tasks still count.
pub fn resume(pass: &mut Pass<'_>, service: &Service) {
    let mut service = service.clone();
    let Some(status) = service.update_status.as_mut() else { return };

    let (state, message) = match status.state() {
        UpdateState::RollbackPaused => (UpdateState::RollbackStarted, "rollback in progress"),
        _ => (UpdateState::Updating, "update in progress"),
    };
    status.set_state(state);
    message.clone_into(&mut status.message);
    status.reason.clear();
    status.resumes_when_ready = false;
    pass.put_service(service);
}

/// Updates the status message with the reason the update is waiting, if any.
pub fn set_progress_message(pass: &mut Pass<'_>, service: &Service, wait_reason: Option<&str>) {
    let suffix = match wait_reason {
        Some(reason) => format!(": {reason}"),
        None => stop_first_suffix(pass, service),
    };

    let mut service = service.clone();
    let Some(status) = service.update_status.as_mut() else { return };
    if status.state() == UpdateState::Updating {
        status.message = format!("update in progress{suffix}");
        // `reason` explains only an unusual state, so it is empty while the update proceeds
        // normally.
        status.reason = if suffix.is_empty() { String::new() } else { status.message.clone() };
        pass.put_service(service);
    }
}

/// Returns a message suffix that explains why a start-first update fell back to stop-first, or an
/// empty string. A reason that applies to the whole service takes precedence over that of the
/// oldest affected task.
pub fn stop_first_suffix(pass: &Pass<'_>, service: &Service) -> String {
    if service.update_config().is_none_or(|c| c.order() != UpdateOrder::StartFirst) {
        return String::new();
    }

    let tasks = pass.tasks_of_service(service.id());
    let stop_first_task = tasks
        .filter(|t| t.spec_version == service.spec_version && !t.stop_first_reason.is_empty())
        .min_by_key(|t| (pass.creation_order(t), t.id()));
    let reason =
        exclusivity_reason(service).or(stop_first_task.map(|t| t.stop_first_reason.as_str()));
    match reason {
        Some(reason) => format!(" (stop-first: {reason})"),
        None => String::new(),
    }
}

/// Sets the service's update state and message.
pub fn set_status(pass: &mut Pass<'_>, mut service: Service, state: UpdateState, message: &str) {
    let status = next_status(pass, &service, state);
    // `message` describes the current state, whereas `reason` explains an unusual outcome. A
    // completed rollback therefore keeps the reason for which it started.
    let reason = match state {
        UpdateState::UpdateCompleted => String::new(),
        UpdateState::RollbackCompleted => status.reason,
        _ => message.to_owned(),
    };
    service.update_status = Some(UpdateStatus { message: message.to_owned(), reason, ..status });
    pass.put_service(service);
}

/// Returns the update status after a transition to `state`. The start time is reset only when an
/// update or rollback starts.
fn next_status(pass: &Pass<'_>, service: &Service, state: UpdateState) -> UpdateStatus {
    let now = Some(pass.now.into());
    let is_start = matches!(state, UpdateState::Updating | UpdateState::RollbackStarted);
    let done = matches!(state, UpdateState::UpdateCompleted | UpdateState::RollbackCompleted);
    let previous = service.update_status.clone().unwrap_or_default();
    UpdateStatus {
        state: state.into(),
        started_at: if is_start { now } else { previous.started_at },
        completed_at: if done { now } else { None },
        started_index: if is_start { pass.view.version() } else { previous.started_index },
        requests: if is_start { None } else { previous.requests },
        resumes_when_ready: false,
        ..previous
    }
}
