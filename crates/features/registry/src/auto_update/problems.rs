//! Reports the services whose last check for a new image failed.

use swarm_api::Service;
use swarm_api::time::UnixTime;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

const AUTO_UPDATE_FAILED: Kind = Kind::new(
    "auto-update-failed",
    Severity::Warning,
    "A new image of a service cannot be looked up or deployed.",
);

pub(crate) struct ImageUpdates;

impl Check<View> for ImageUpdates {
    fn kinds(&self) -> &'static [Kind] {
        &[AUTO_UPDATE_FAILED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for service in view.all::<Service>() {
            if let Some((cause, remedy)) = failure(service) {
                report.add(&AUTO_UPDATE_FAILED, Object::of(service), cause, remedy);
            }
        }
    }
}

/// Describes why the last check of the service failed, and returns the remedy.
fn failure(service: &Service) -> Option<(String, &'static str)> {
    let error = service.auto_update_error()?;
    let status = service.auto_update_status.as_ref()?;

    if status.rejected_image.is_empty() {
        Some((
            format!("cannot check for a new image: {error}"),
            "check the range and that the managers can reach the registry; deploy with \
             --with-registry-auth if it requires credentials",
        ))
    } else {
        Some((
            format!("cannot deploy the new image: {error}"),
            "the next check deploys the image once it satisfies the trust policy",
        ))
    }
}
