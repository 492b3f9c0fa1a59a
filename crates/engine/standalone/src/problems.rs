//! Reports the containers that their restart policy fails to start.

use swarm_api::time::UnixTime;
use swarm_problem::{Check, Kind, Object, Report, Severity};

use crate::Containers;
use crate::host_config::ContainerSettings;

/// Number of consecutive failed starts from which `doctor` reports a container that is still being
/// retried.
const REPORTED_FAILURES: u32 = 3;

const CONTAINER_START_FAILED: Kind = Kind::new(
    "container-start-failed",
    Severity::Error,
    "The restart policy of a standalone container fails to start it.",
);
const HOST_SHUT_DOWN: Kind = Kind::new(
    "host-shut-down",
    Severity::Error,
    "No container can start, because `swarmd shutdown` was run.",
);

pub struct FailedStarts;

impl Check<Containers> for FailedStarts {
    fn kinds(&self) -> &'static [Kind] {
        &[CONTAINER_START_FAILED, HOST_SHUT_DOWN]
    }

    fn check(&self, containers: &Containers, _now: UnixTime, report: &mut Report) {
        if containers.inner.host_shutdown.is_cancelled() {
            let cause = "'swarmd shutdown' was run, so no container can start";
            let remedy = "unless the host is shutting down, restart swarmd on that node";
            report.add(&HOST_SHUT_DOWN, Object::only("host"), cause, remedy);
            return;
        }

        for container in containers.list_standalone() {
            let attempts = containers.entry(&container.id).state.lock().failed_starts;
            let is_retried = containers.has_pending_start(&container.id);
            if attempts == 0 || (is_retried && attempts < REPORTED_FAILURES) {
                continue;
            }
            let settings = ContainerSettings::from_container(&container);
            if settings.was_stopped {
                continue;
            }
            let Some(failure) = settings.failure else { continue };

            let name = &container.name;
            let cause = format!("failed to start (attempt {attempts}): {}", failure.message);
            let remedy = match is_retried {
                true => format!("fix the cause, or run 'swarmctl stop {name}' to end the retries"),
                false => format!("fix the cause and run 'swarmctl start {name}'"),
            };
            report
                .add(&CONTAINER_START_FAILED, Object::named("container", name), cause, remedy)
                .redacted(format!("failed to start (attempt {attempts})"));
        }
    }
}
