//! Index of the services that refer to named volumes.

use std::collections::BTreeMap;

use swarm_api::Service;
use swarm_api::volume::claim;
use swarm_raft_store::View;

use crate::control::operator::ownership::{literal_prefix, named_volumes};

/// The services that mount named volumes, at any replica count. Avoids a scan of all services for each name.
pub struct VolumeUsers<'v> {
    by_name: BTreeMap<&'v str, Vec<&'v Service>>,
    /// Services with a template as a volume name, each with the text before the first action.
    templates: Vec<(&'v str, &'v Service)>,
}

impl<'v> VolumeUsers<'v> {
    pub fn new(view: &'v View) -> Self {
        let mut users = Self { by_name: BTreeMap::new(), templates: Vec::new() };
        for service in view.all::<Service>() {
            for mount in named_volumes(service) {
                match literal_prefix(&mount.source) {
                    (name, false) => users.by_name.entry(name).or_default().push(service),
                    (prefix, true) => users.templates.push((prefix, service)),
                }
            }
        }
        users
    }

    /// Returns the services that can use the volume `name`, sorted by name.
    pub fn of(&self, name: &str) -> Vec<&'v Service> {
        let mut services = self.by_name.get(name).cloned().unwrap_or_default();
        let candidates = self.templates.iter().filter(|(prefix, _)| name.starts_with(prefix));
        let candidates = candidates.map(|(_, service)| *service);
        services.extend(candidates.filter(|service| claim::find_mount(service, name).is_some()));
        services.sort_by_key(|service| service.spec_name());
        services.dedup_by(|a, b| a.id == b.id);
        services
    }
}
