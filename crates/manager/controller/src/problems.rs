//! Reports failing jobs in the list of problems.

use swarm_api::time::UnixTime;
use swarm_problem::{Check, Kind, Object, Report, Severity};

use crate::status::{FailureKind, Statuses};

const CONTROLLER_FAILING: Kind = Kind::new(
    "controller-failing",
    Severity::Error,
    "A background job of a manager has panicked, timed out or failed three times in a row.",
);

/// Each manager reports its own jobs, as problems of its node.
pub struct FailingJobs;

impl Check<Statuses> for FailingJobs {
    fn kinds(&self) -> &'static [Kind] {
        &[CONTROLLER_FAILING]
    }

    fn check(&self, statuses: &Statuses, _now: UnixTime, report: &mut Report) {
        statuses.report(report);
    }
}

impl Statuses {
    /// Adds a problem for each job that needs attention.
    pub fn report(&self, report: &mut Report) {
        for status in self.list() {
            for failure in status.failing.iter().filter(|failure| failure.needs_attention()) {
                let name = match failure.key.as_str() {
                    "" => status.name.to_owned(),
                    key => format!("{}/{key}", status.name),
                };
                let remedy = match failure.kind {
                    FailureKind::Error => "resolve the cause; the job is retried automatically",
                    FailureKind::Panic | FailureKind::Timeout => {
                        "report this as a bug, with the swarmd log of the manager"
                    }
                };

                // A cause can quote the objects of any stack.
                report
                    .add(
                        &CONTROLLER_FAILING,
                        Object::named("controller", name),
                        &failure.cause,
                        remedy,
                    )
                    .since(Some(failure.since.into()))
                    .admin_only();
            }
        }
    }
}
