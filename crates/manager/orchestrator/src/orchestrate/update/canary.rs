//! Canary releases: runs tasks of the new version in addition to the stable ones, and applies the
//! verdict of each step.
//!
//! Canary tasks have slots of their own, so restarts and drains treat both versions independently.
//! The promotion moves them to the regular slots, where they are the first replacements of an
//! ordinary rolling update. The canary analysis supplies the verdicts.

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

    // This depends only on the stored state, because a large plan may commit the service without
    // all of its tasks.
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
    service.canary.as_ref()?;
    let task = service.previous_spec.as_ref()?.task.clone();
    let spec = Some(ServiceSpec { task, ..service.spec.clone()? });
    Some(Service { spec, spec_version: service.previous_spec_version, ..service.clone() })
}

/// Moves the release to its next step, or ends it with a promotion, a pause or a rollback.
fn advance_state(pass: &mut Pass<'_>, mut service: Service) {
    let Some(mut state) = service.canary.take() else { return };
    if state.spec_version != service.spec_version {
        state = CanaryState { spec_version: service.spec_version, ..CanaryState::default() };
    }

    let is_new = state.step == 0 && state.step_started_at.is_none();
    if state.promote || (is_new && !tasks::has_stable_version(pass, &service)) {
        return end_steps(pass, service);
    }
    let Some(config) = service.canary_config().cloned() else {
        return end_steps(pass, service);
    };

    // Crashing tasks fail the step without waiting for the analysis.
    let crash = tasks::excessive_failure(pass, &service);
    let verdict = if crash.is_some() { Some(CanaryVerdict::Fail) } else { stored_verdict(&state) };
    let number = state.step as usize + 1;
    let count = config.steps.len();
    let reason =
        format!("in canary step {number}/{count}: {}", crash.as_ref().unwrap_or(&state.reason));

    match verdict {
        Some(CanaryVerdict::Pass) if number >= count => return end_steps(pass, service),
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

fn stored_verdict(state: &CanaryState) -> Option<CanaryVerdict> {
    state.verdict.map(|_| state.verdict())
}

/// Hands the service, whose canary state was removed, over to the rolling update.
fn end_steps(pass: &mut Pass<'_>, service: Service) {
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

    let capacity = match tasks::serving_count(pass, service) {
        0 => 0,
        serving if serving >= target => 100,
        serving => serving * 100 / serving.saturating_add(replicas),
    };
    let step_percent = config.step_percent(state.step);
    let percent = match stored_verdict(state) {
        Some(CanaryVerdict::Fail) => 0,
        _ => u32::try_from(capacity).map_or(step_percent, |capacity| capacity.min(step_percent)),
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
