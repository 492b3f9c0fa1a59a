//! All replicas have identical store contents at the same version.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct StateMachineSafety {
    states: BTreeMap<u64, (u64, usize)>,
}

impl Invariant for StateMachineSafety {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        let Some(digest) = obs.digest else { return Ok(()) };
        let version = obs.view.version();
        let (first, host) = *self.states.entry(version).or_insert((digest, obs.host));
        if first == digest {
            Ok(())
        } else {
            Err(format!(
                "state machine safety: n{} and n{} differ at version {version}",
                host + 1,
                obs.host + 1
            ))
        }
    }
}
