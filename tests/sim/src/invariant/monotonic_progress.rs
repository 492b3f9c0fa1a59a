//! The commit index, applied index and store version of a running replica never decrease.

use super::{Invariant, Observation};

#[derive(Default)]
pub struct MonotonicProgress;

impl Invariant for MonotonicProgress {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        let (before, current) = (&obs.before.status, obs.status);
        let name = obs.host + 1;
        if current.committed < before.committed {
            return Err(format!(
                "monotonic commit: n{name} regressed from {:?} to {:?}",
                before.committed, current.committed
            ));
        }
        if current.applied < before.applied {
            return Err(format!(
                "monotonic apply: n{name} regressed from {:?} to {:?}",
                before.applied, current.applied
            ));
        }
        if obs.view.version() < obs.before.version {
            return Err(format!(
                "monotonic apply: store of n{name} regressed from version {} to {}",
                obs.before.version,
                obs.view.version()
            ));
        }
        Ok(())
    }
}
