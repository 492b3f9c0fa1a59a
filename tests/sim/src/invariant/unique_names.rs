//! Names are unique per object kind, and each name resolves to its object.

use std::collections::BTreeMap;

use swarm_api::object::Stored;
use swarm_api::{Config, Network, Secret, Service};
use swarm_raft_store::View;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct UniqueNames;

impl Invariant for UniqueNames {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        if obs.store_digest.is_none() {
            return Ok(());
        }

        let result = check::<Secret>(obs.view)
            .and_then(|()| check::<Config>(obs.view))
            .and_then(|()| check::<Network>(obs.view))
            .and_then(|()| check::<Service>(obs.view));
        result.map_err(|reason| format!("unique names: on n{}: {reason}", obs.host + 1))
    }
}

fn check<T: Stored>(view: &View) -> Result<(), String> {
    let mut owners: BTreeMap<&str, &str> = BTreeMap::new();
    for object in view.all::<T>() {
        let name = object.name();
        let id = object.id().as_str();
        if let Some(other) = owners.insert(name, id) {
            return Err(format!("{other} and {id} are both named {name}"));
        }

        match view.by_name::<T>(name) {
            Some(resolved) if resolved.id().as_str() == id => {}
            resolved => {
                let resolved = resolved.map(|f| f.id().as_str().to_owned());
                return Err(format!("name {name} of {id} resolves to {resolved:?}"));
            }
        }
    }
    Ok(())
}
