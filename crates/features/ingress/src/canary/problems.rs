//! Reports the canary releases that wait for a user.

use swarm_api::Service;
use swarm_api::time::UnixTime;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

const CANARY_STALLED: Kind = Kind::new(
    "canary-stalled",
    Severity::Warning,
    "A canary release has reached no verdict and is paused.",
);

pub(crate) struct StalledCanaries;

impl Check<View> for StalledCanaries {
    fn kinds(&self) -> &'static [Kind] {
        &[CANARY_STALLED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for service in view.all::<Service>() {
            if service.canary.is_none() || !service.is_update_paused() {
                continue;
            }

            let name = service.spec_name();
            let reason = service.update_status.as_ref().map_or("", |status| &status.reason);
            let cause = format!("the canary release is stalled: {reason}");
            let remedy = format!(
                "run 'swarmctl service promote {name}' or 'swarmctl service rollback {name}'; for \
                 a service with little traffic, use larger steps, tolerances or timeouts"
            );
            report.add(&CANARY_STALLED, Object::of(service), cause, remedy);
        }
    }
}
