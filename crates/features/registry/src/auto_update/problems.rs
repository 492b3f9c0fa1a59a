//! Reports the services whose last check for a new image failed.

use swarm_api::{EventType, Service};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use crate::control::service::auto_update::failure;

const AUTO_UPDATE_FAILED: Kind = Kind::new(
    "auto-update-failed",
    Severity::Warning,
    "A new image of a service cannot be looked up or deployed.",
)
.notifies(EventType::AutoUpdateFailed);

pub(crate) struct ImageUpdates;

impl Check<View> for ImageUpdates {
    fn kinds(&self) -> &'static [Kind] {
        &[AUTO_UPDATE_FAILED]
    }

    fn check(&self, view: &View, _now: i64, report: &mut Report) {
        for service in view.all::<Service>() {
            if let Some((cause, remedy)) = failure(service) {
                report.add(&AUTO_UPDATE_FAILED, Object::of(service), cause, remedy);
            }
        }
    }
}
