//! The time limit of a scheduled job's runs.

use std::time::Duration;

use crate::cluster::feature_gate::{Gate, service_specs_of};
use crate::cluster::version::MinorVersion;
use crate::generated::{Object, Schedule};
use crate::time::to_std;

/// An older manager would drop the limit, and let a run hang.
pub const GATE: Gate = Gate {
    name: "a time limit for a scheduled job",
    since: MinorVersion::FIRST.next(),
    fields: &["Schedule.timeout"],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    let schedules = service_specs_of(stored).into_iter().flat_map(|spec| &spec.schedule);
    schedules.filter(|schedule| schedule.timeout.is_some()).count()
}

impl Schedule {
    /// Returns the time after which a run is stopped, if there is a limit.
    pub fn time_limit(&self) -> Option<Duration> {
        self.timeout.as_ref().map(to_std).filter(|limit| !limit.is_zero())
    }
}
