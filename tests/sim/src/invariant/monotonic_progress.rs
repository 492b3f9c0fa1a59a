//! The commit index, applied index and store version of a running replica never decrease.

use super::{Invariant, Observation};

#[derive(Default)]
pub struct MonotonicProgress;

impl Invariant for MonotonicProgress {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        let before = &obs.previous.status;
        let current = obs.status;
        let host_number = obs.host + 1;

        if current.committed < before.committed {
            return Err(format!(
                "monotonic commit: n{host_number} regressed from {:?} to {:?}",
                before.committed, current.committed
            ));
        }

        if current.applied < before.applied {
            return Err(format!(
                "monotonic apply: n{host_number} regressed from {:?} to {:?}",
                before.applied, current.applied
            ));
        }

        if obs.view.version() < obs.previous.version {
            return Err(format!(
                "monotonic apply: store of n{host_number} regressed from version {} to {}",
                obs.previous.version,
                obs.view.version()
            ));
        }
        Ok(())
    }
}
