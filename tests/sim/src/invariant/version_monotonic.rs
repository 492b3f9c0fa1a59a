//! An object's version never decreases and never exceeds the store version.

use std::collections::BTreeMap;

use swarm_api::object::Stored;
use swarm_api::{Config, Secret, Service, Task};

use super::{Invariant, Observation};

#[derive(Default)]
pub struct VersionMonotonic {
    /// By host: the instance generation and the last observed version of each object.
    versions: BTreeMap<usize, (u32, BTreeMap<String, u64>)>,
}

impl Invariant for VersionMonotonic {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        if obs.store_digest.is_none() {
            return Ok(());
        }

        let (generation, versions) = self.versions.entry(obs.host).or_default();
        if *generation != obs.previous.generation {
            *generation = obs.previous.generation;
            versions.clear();
        }

        check::<Secret>(obs, versions)?;
        check::<Config>(obs, versions)?;
        check::<Service>(obs, versions)?;
        check::<Task>(obs, versions)
    }
}

fn check<T: Stored>(
    obs: &Observation<'_>,
    versions: &mut BTreeMap<String, u64>,
) -> Result<(), String> {
    for object in obs.view.all::<T>() {
        let id = object.id().as_str();
        let version = object.version();
        let before = versions.insert(id.to_owned(), version).unwrap_or(0);
        let host_number = obs.host + 1;

        if version < before {
            return Err(format!(
                "version monotonic: {id} regressed from version {before} to {version} on \
                 n{host_number}"
            ));
        }

        if version > obs.view.version() {
            return Err(format!(
                "version monotonic: {id} has version {version}, ahead of store version {} on \
                 n{host_number}",
                obs.view.version()
            ));
        }
    }
    Ok(())
}
