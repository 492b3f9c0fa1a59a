//! Admission of canary releases: whether an update starts one, and how it affects one that is in
//! progress.
//!
//! A release compares two versions of a service: the *stable* one, which is its previous spec, and
//! the *canary*, which is its current spec. It is in progress while `Service::canary` is set, and
//! passes through *steps* that each send a configured share of the requests to the canary.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::ingress::route::effective_routes;
use swarm_api::{BackendProtocol, CanaryState, Service, ServiceSpec, TaskSpec, UpdateState};
use swarm_raft_store::{Transaction, View};
use swarm_spec::canary;

use crate::operator::ownership::members;

/// Starts, continues or ends the release of `service`, whose spec has just been replaced. `before`
/// is its earlier state.
///
/// During a release, the previous spec remains the stable one, so that every kind of rollback
/// restores it.
pub(super) fn update_state(before: &Service, service: &mut Service) {
    let at_first_step =
        CanaryState { spec_version: service.spec_version, ..CanaryState::default() };

    let Some(mut state) = service.canary.take() else {
        // No release is in progress.
        let starts_release = service.canary_config().is_some()
            && is_new_version(before.spec.as_ref(), service.spec.as_ref())
            && release_obstacle(before).is_none()
            && service.replicas() != Some(0);
        if starts_release {
            service.canary = Some(at_first_step);
        }
        return;
    };

    // An update that restores the stable version ends the release, and is rolled out as usual.
    if !is_new_version(before.previous_spec.as_ref(), service.spec.as_ref()) {
        return;
    }

    // Replacing the spec has made the old canary the previous spec. Put the stable one back, with
    // the new number of replicas.
    let mut stable = before.previous_spec.clone().unwrap_or_default();
    if service.replicas() != before.replicas() {
        stable.mode = Some(service.mode());
    }
    service.previous_spec = Some(stable);
    service.previous_spec_version = before.previous_spec_version;

    let steps = service.canary_config().map(|config| &config.steps);
    let steps_before = before.canary_config().map(|config| &config.steps);
    if service.spec_version != before.spec_version || steps != steps_before {
        // New tasks or new steps restart the release.
        state = at_first_step;
    } else if before.is_update_paused() {
        // An update resumes a paused release at its current step.
        state = CanaryState { step: state.step, percent: state.percent, ..at_first_step };
    } else {
        // The release continues, so undo the reset of the update status by the caller.
        service.update_status.clone_from(&before.update_status);
    }

    // The state was taken out of the service above. It is put back unless the update has removed
    // the canary settings, which ends the release.
    if service.canary_config().is_some() {
        service.canary = Some(state);
    }
}

/// Returns whether the tasks differ in more than their placement or a forced restart.
fn is_new_version(old: Option<&ServiceSpec>, new: Option<&ServiceSpec>) -> bool {
    compared_template(old) != compared_template(new)
}

fn compared_template(spec: Option<&ServiceSpec>) -> Option<TaskSpec> {
    let task = super::canonical::without_empty_sections(spec?.clone()).task?;
    Some(TaskSpec { force_update: 0, placement: None, ..task })
}

/// Returns why no release can start with `stable` as its stable version, or `None` if one can.
fn release_obstacle(stable: &Service) -> Option<String> {
    if http_ports(stable).is_empty() {
        return Some("the previous version had no route".into());
    }
    if stable.is_sleeping() {
        return Some("the service is sleeping".into());
    }
    if stable.replicas() == Some(0) {
        return Some("the service had no replicas".into());
    }
    let setting = canary::exclusive_setting(stable.spec.as_ref()?)?;
    Some(format!("two versions cannot run at once with {setting}"))
}

/// Warns if an update replaces the tasks without the configured release. `before` is the state that
/// preceded it.
pub fn warning(before: &View, service: &Service) -> Option<String> {
    let old = before.get::<Service>(service.id())?;
    let is_skipped = service.canary_config().is_some()
        && service.canary.is_none()
        && service.update_state() != UpdateState::RollbackStarted
        && is_new_version(old.spec.as_ref(), service.spec.as_ref());
    if !is_skipped {
        return None;
    }

    let reason = release_obstacle(old)?;
    Some(format!("this update is not a canary release, because {reason}"))
}

/// Ends the releases that a stack rollback has started since `before`. The restored versions have
/// run before, and a rollback must not wait for traffic.
pub fn skip_for_rollback(tx: &mut Transaction, before: &View, stack: &str) -> Result<(), ApiError> {
    for old in members::<Service>(before, stack) {
        let Some(service) = tx.view().get::<Service>(old.id()) else { continue };
        if service.canary.is_some() && service.spec_version != old.spec_version {
            let service = Service { canary: None, ..service.clone() };
            tx.update(service)?;
        }
    }
    Ok(())
}

/// Returns the container ports whose requests the proxies can measure.
pub fn http_ports(service: &Service) -> BTreeSet<u32> {
    let routes = effective_routes(service).iter();
    routes.filter(|r| r.protocol() != BackendProtocol::TlsPassthrough).map(|r| r.port).collect()
}
