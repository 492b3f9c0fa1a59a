//! A followed stack never returns to an older commit, and its services match the commit that its
//! status reports. This relies on the commits of `external::git`.

use std::collections::BTreeMap;

use swarm_api::object::Stored;
use swarm_api::service::auto_update;
use swarm_api::{Service, Stack};
use swarm_raft_store::View;

use super::store::StoreInvariant;

#[derive(Default)]
pub struct CommitsInOrder {
    /// Last applied commit by stack ID.
    applied: BTreeMap<String, String>,
}

impl StoreInvariant for CommitsInOrder {
    fn check(&mut self, view: &View) -> Result<(), String> {
        for stack in view.all::<Stack>() {
            let status = stack.follow.as_ref().and_then(|follow| follow.status.as_ref());
            let Some(commit) = status.map(|status| &status.applied_commit) else { continue };
            let name = stack.name();

            let previous =
                self.applied.insert(stack.id.clone(), commit.clone()).unwrap_or_default();
            if *commit < previous {
                return Err(format!("commits in order: {name} went from {previous} to {commit}"));
            }

            let service = view.by_name::<Service>(&format!("{name}_app"));
            let image =
                service.and_then(|service| service.spec.as_ref()).map_or("", auto_update::image);
            if !image.ends_with(commit) {
                return Err(format!(
                    "commits in order: {name} reports {commit} but runs {image:?}"
                ));
            }
        }
        Ok(())
    }
}
