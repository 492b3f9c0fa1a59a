//! Canary releases: runs tasks of the new version in addition to the stable ones, and applies the
//! verdict of each step.
//!
//! A release exists while `Service.canary` is set. It has a list of *steps*, each of which sends a
//! percentage of the requests to the new version. The canary analysis stores a *verdict* for the
//! current step, and the next pass applies it:
//!
//! - `Pass` starts the next step. After the last step, the version is *promoted*.
//! - `Fail` rolls the service back. Too many crashed canary tasks count as this verdict.
//! - `InsufficientTraffic` pauses the update or rolls it back, as configured.
//!
//! The user can also promote the version early. A promotion clears `Service.canary` and moves the
//! canary tasks to the regular slots, where they are the first replacements of an ordinary rolling
//! update. Until then they have separate slots, so restarts and drains treat both versions
//! independently.

mod tasks;

use swarm_api::{
    CanaryConfig, CanaryState, CanaryTimeoutAction, CanaryVerdict, Service, ServiceSpec,
    UpdateState,
};

use super::outcome::start_rollback;
use super::status::{mark_started, set_progress_message, set_status};
use crate::orchestrate::depends_on;
use crate::pass::Pass;
use crate::slot::replicas;

/// Applies a pending verdict or promotion, and starts and stops canary tasks. Returns the service
/// as updated.
pub(crate) fn advance(pass: &mut Pass<'_>, service: Service) -> Service {
    let mut service = latest(pass, service);
    if service.canary.is_some() {
        advance_state(pass, service.clone());
        service = latest(pass, service);
    }

    // A plan that exceeds one commit may write the promoted service but not all of its tasks. The
    // next pass must finish the work, so this runs even if there is no release.
    tasks::release_obsolete(pass, &service);
    if let (Some(state), Some(config)) = (&service.canary, service.canary_config()) {
        super::adopt_matching_tasks(pass, &service);
        run_step(pass, &service, state, config);
    }

    latest(pass, service)
}

/// Returns the service with the changes that the pass has made since `service` was read.
fn latest(pass: &Pass<'_>, service: Service) -> Service {
    pass.service(service.id()).cloned().unwrap_or(service)
}

/// Returns the service from which regular tasks are created during a canary release, or `None` if
/// there is no release.
pub(crate) fn stable_service(service: &Service) -> Option<Service> {
    let (Some(_), Some(previous)) = (&service.canary, &service.previous_spec) else { return None };

    let task = previous.task.clone();
    let spec = Some(ServiceSpec { task, ..service.spec.clone()? });
    Some(Service { spec, spec_version: service.previous_spec_version, ..service.clone() })
}

/// Moves the release to its next step, or ends it with a promotion, a pause or a rollback.
fn advance_state(pass: &mut Pass<'_>, mut service: Service) {
    // The state is taken out of the service. Every path that continues the release puts it back.
    let Some(mut state) = service.canary.take() else { return };

    // If the service was updated again during the release, the newest version starts over.
    if state.spec_version != service.spec_version {
        state = CanaryState { spec_version: service.spec_version, ..CanaryState::default() };
    }

    let is_new = state.step == 0 && state.step_started_at.is_none();
    let is_impossible =
        || !tasks::has_stable_version(pass, &service) || tasks::has_only_copy(pass, &service);
    if state.promote || (is_new && is_impossible()) {
        return promote(pass, service);
    }
    let Some(config) = service.canary_config().cloned() else {
        return promote(pass, service);
    };

    // Crashing tasks fail the step without waiting for the analysis.
    let (verdict, cause) = match tasks::excessive_failure(pass, &service) {
        Some(crash) => (Some(CanaryVerdict::Fail), crash),
        None => (stored_verdict(&state), state.reason.clone()),
    };
    let step_number = state.step as usize + 1;
    let step_count = config.steps.len();
    let reason = format!("in canary step {step_number}/{step_count}: {cause}");

    match verdict {
        Some(CanaryVerdict::Pass) if step_number >= step_count => return promote(pass, service),
        Some(CanaryVerdict::Pass) => {
            state = CanaryState {
                spec_version: state.spec_version,
                step: state.step + 1,
                ..CanaryState::default()
            };
        }
        Some(CanaryVerdict::InsufficientTraffic)
            if config.timeout_action() == CanaryTimeoutAction::Pause =>
        {
            service.canary = Some(CanaryState { verdict: None, reason: String::new(), ..state });
            let message = format!("update paused {reason}");
            return set_status(pass, service, UpdateState::UpdatePaused, &message);
        }
        Some(CanaryVerdict::Fail | CanaryVerdict::InsufficientTraffic) => {
            // If the rollback is not possible, the stored failure keeps the version from receiving
            // requests.
            state.set_verdict(CanaryVerdict::Fail);
            service.canary = Some(state);
            return start_rollback(pass, service, &reason);
        }
        None => {}
    }

    // The wait for dependencies does not count toward the timeout of the step.
    if !depends_on::is_blocked(&service) {
        state.step_started_at.get_or_insert(pass.now.into());
    }
    service.canary = Some(state);
    if service.is_updating() { pass.put_service(service) } else { mark_started(pass, &service) }
}

/// Returns the verdict of the current step, or `None` if there is none yet. The generated getter
/// alone would return a default verdict in that case.
fn stored_verdict(state: &CanaryState) -> Option<CanaryVerdict> {
    if state.verdict.is_some() { Some(state.verdict()) } else { None }
}

/// Hands the service over to the rolling update, and resumes the update if it was paused. The
/// caller has removed the canary state.
fn promote(pass: &mut Pass<'_>, service: Service) {
    if service.is_update_paused() {
        mark_started(pass, &service)
    } else {
        pass.put_service(service)
    }
}

/// Scales the canary tasks for the step, and gives them the share that the running ones can serve.
fn run_step(pass: &mut Pass<'_>, service: &Service, state: &CanaryState, config: &CanaryConfig) {
    let replicas = replicas(service);
    let target = config.step_tasks(state.step, replicas);
    tasks::scale(pass, service, target);

    // While canary tasks are missing, the serving ones must not be overloaded. They get at most the
    // share that they would have if all tasks got equal traffic: 1 canary task next to 9 regular
    // ones gets 10%.
    let servable_percent = match tasks::serving_count(pass, service) {
        0 => 0,
        serving if serving >= target => 100,
        serving => serving * 100 / serving.saturating_add(replicas),
    };
    let servable_percent = u32::try_from(servable_percent).unwrap_or(u32::MAX);
    let step_percent = config.step_percent(state.step);
    let percent = match stored_verdict(state) {
        Some(CanaryVerdict::Fail) => 0,
        _ => step_percent.min(servable_percent),
    };

    let canary = Some(CanaryState { percent, ..state.clone() });
    let service = Service { canary, ..service.clone() };
    pass.put_service(service.clone());

    let number = state.step + 1;
    let count = config.steps.len();
    let reason = depends_on::wait_reason(pass, &service)
        .unwrap_or_else(|| format!("canary step {number}/{count}, {step_percent}% of requests"));
    set_progress_message(pass, &service, Some(&reason));
}
