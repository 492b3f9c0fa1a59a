//! All replicas have identical store contents at the same version.

use std::collections::BTreeMap;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct StateMachineSafety {
    /// By store version: the digest and the host on which it was first observed.
    digests: BTreeMap<u64, (u64, usize)>,
}

impl Invariant for StateMachineSafety {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        let Some(digest) = obs.store_digest else { return Ok(()) };
        let version = obs.view.version();
        let (first_digest, first_host) = *self.digests.entry(version).or_insert((digest, obs.host));
        if first_digest == digest {
            Ok(())
        } else {
            Err(format!(
                "state machine safety: n{} and n{} differ at version {version}",
                first_host + 1,
                obs.host + 1
            ))
        }
    }
}
