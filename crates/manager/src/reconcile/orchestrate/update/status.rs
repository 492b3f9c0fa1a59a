//! User-visible update status of a service.

use swarm_api::time::from_nanos;
use swarm_api::{Service, UpdateOrder, UpdateState, UpdateStatus};

use crate::reconcile::pass::Pass;
use crate::reconcile::slot::exclusivity_reason;

/// Marks the update as started.
pub fn mark_started(pass: &mut Pass<'_>, service: &Service) {
    let message = progress_message(pass, service, None);
    set_status(pass, service.clone(), UpdateState::Updating, &message);
}

/// Updates the status message with the reason the update is waiting, if any.
pub fn set_progress_message(pass: &mut Pass<'_>, service: &Service, wait_reason: Option<&str>) {
    let message = progress_message(pass, service, wait_reason);
    let mut service = service.clone();
    let Some(status) = service.update_status.as_mut() else { return };
    if status.state() == UpdateState::Updating {
        status.message = message;
        pass.put_service(service);
    }
}

fn progress_message(pass: &Pass<'_>, service: &Service, wait_reason: Option<&str>) -> String {
    match wait_reason {
        Some(reason) => format!("update in progress: {reason}"),
        None => format!("update in progress{}", stop_first_suffix(pass, service)),
    }
}

/// Returns a message suffix that explains why a start-first update fell back to stop-first, or an empty string. The
/// earliest reason is used.
pub fn stop_first_suffix(pass: &Pass<'_>, service: &Service) -> String {
    if service.update_config().is_none_or(|c| c.order() != UpdateOrder::StartFirst) {
        return String::new();
    }
    let tasks = pass.tasks_of_service(&service.id);
    let stop_first_task = tasks
        .filter(|t| t.spec_version == service.spec_version && !t.stop_first_reason.is_empty())
        .min_by_key(|t| (pass.creation_order(t), &t.id));
    let reason =
        exclusivity_reason(service).or(stop_first_task.map(|t| t.stop_first_reason.as_str()));
    reason.map_or_else(String::new, |reason| format!(" (stop-first: {reason})"))
}

/// Sets the service's update status. The start time is reset only when an update or rollback starts.
pub fn set_status(pass: &mut Pass<'_>, mut service: Service, state: UpdateState, message: &str) {
    let now = Some(from_nanos(pass.now));
    let is_start = matches!(state, UpdateState::Updating | UpdateState::RollbackStarted);
    let done = matches!(state, UpdateState::UpdateCompleted | UpdateState::RollbackCompleted);
    let previous = service.update_status.take().unwrap_or_default();
    service.update_status = Some(UpdateStatus {
        state: state.into(),
        started_at: if is_start { now } else { previous.started_at },
        completed_at: if done { now } else { None },
        message: message.to_owned(),
        started_index: if is_start { pass.view.version() } else { previous.started_index },
    });
    pass.put_service(service);
}
