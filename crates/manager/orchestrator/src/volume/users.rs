//! The services that use each volume name, whether or not their tasks are bound to the volume.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::container::mount;
use swarm_api::container::mount::Sharing;
use swarm_api::{Mount, Service, Volume};
use swarm_raft_store::View;
use swarm_spec::volume::claim::{self, Claim};
use swarm_spec::volume::policy::{self, NodeLoss};

/// Number of the first slot of a replicated service.
pub const FIRST_SLOT: u64 = 1;

/// The services that mount named volumes, at any replica count. Avoids a scan of all services for
/// each name.
pub struct VolumeUsers<'v> {
    by_name: BTreeMap<&'v str, Vec<&'v Service>>,
    /// Services with a template as a volume name, each with the text before the first `{{`.
    templates: Vec<(&'v str, &'v Service)>,
}

impl<'v> VolumeUsers<'v> {
    pub fn new(view: &'v View) -> Self {
        let mut users = Self::among(view.all::<Service>());
        for volume in view.all::<Volume>() {
            if let Some(anonymous) = &volume.anonymous
                && let Some(service) = view.by_name::<Service>(&anonymous.service_name)
                && anonymous.belongs_to(service)
            {
                users.by_name.entry(volume.copy_name()).or_default().push(service);
            }
        }
        users
    }

    pub(super) fn among(services: impl Iterator<Item = &'v Service>) -> Self {
        let mut users = Self { by_name: BTreeMap::new(), templates: Vec::new() };
        for service in services {
            for mount in service.task_spec().into_iter().flat_map(claim::named_mounts) {
                let (literal, is_template) = claim::literal_prefix(&mount.source);
                if is_template {
                    users.templates.push((literal, service));
                } else {
                    users.by_name.entry(literal).or_default().push(service);
                }
            }
        }
        users
    }

    /// Returns the services that can use the volume `name`, sorted by name.
    pub fn of(&self, name: &str) -> Vec<&'v Service> {
        let mut services = self.by_name.get(name).cloned().unwrap_or_default();
        for &(prefix, service) in &self.templates {
            if name.starts_with(prefix) && claim::find_mount(service, name).is_some() {
                services.push(service);
            }
        }

        services.sort_by_key(|service| service.spec_name());
        services.dedup_by(|a, b| a.id == b.id);
        services
    }
}

/// Returns the claims of each slot of `service` that claims the volume `name`.
pub fn slot_claims<'s>(view: &View, service: &'s Service, name: &str) -> Vec<Vec<Claim<'s>>> {
    let Some(spec) = service.task_spec() else { return Vec::new() };

    // Without templates, all slots claim the same volumes, so the first one represents them.
    let mut slots = BTreeSet::from([FIRST_SLOT]);
    if claim::named_mounts(spec).any(claim::is_template) {
        // To find the slot of `data3` for the template `data{{.Task.Slot}}`, try the numbers in the
        // name. The volume's tasks are not enough, because a slot has none after scaling down.
        slots.extend(numbers_in(name));
        let tasks = view.tasks_by_service(service.id()).filter(|task| !task.is_terminal());
        let bound = tasks.filter(|task| task.volumes.iter().any(|binding| binding.name == name));
        slots.extend(bound.map(|task| task.slot));
    }

    slots
        .into_iter()
        .map(|slot| claim::claims(service, spec, slot))
        .filter(|claims| claims.iter().any(|claim| claim.name == name))
        .collect()
}

/// Returns every suffix of each run of digits in `name`. For example, `data12` is slot 12 of
/// `data{{.Task.Slot}}`, but slot 2 of `data1{{.Task.Slot}}`.
fn numbers_in(name: &str) -> Vec<u64> {
    let mut numbers = Vec::new();
    for digits in name.split(|c: char| !c.is_ascii_digit()) {
        for start in 0..digits.len() {
            numbers.extend(digits[start..].parse::<u64>().ok());
        }
    }
    numbers
}

/// Returns why the tasks of `service` mount the volume `name` without being bound to it, or `None`
/// if they are bound.
pub fn unbound_reason(view: &View, service: &Service, name: &str) -> Option<String> {
    let is_anonymous = view.by_name::<Volume>(name).is_some_and(|v| v.anonymous.is_some());
    if is_anonymous && service.is_global() {
        return Some(format!(
            "it belongs to the global service {} on its node",
            service.spec_name()
        ));
    }

    let mut claims = slot_claims(view, service, name).into_iter().flatten();
    let is_managed = view.by_name::<Volume>(name).is_some();
    let is_bound = claims.any(|claim| {
        claim.name == name && (is_managed || claim.is_exclusive || claim.is_stateful())
    });
    if is_bound {
        return None;
    }

    // `unmanaged_reason` would blame a read-only mount for being read-only. But such a mount is
    // bound like any other if it is per slot or the service has one task, so the flag is cleared to
    // get the actual reason.
    let mount = claim::find_mount(service, name)?;
    Some(unmanaged_reason(service, &Mount { read_only: false, ..mount.clone() }))
}

/// Returns why a mount of `service` is not a stateful claim, as a clause.
pub fn unmanaged_reason(service: &Service, mount: &Mount) -> String {
    let name = service.spec_name();
    if mount.r#type() != mount::Type::Volume || mount.source.is_empty() {
        "the mount is not a named volume".into()
    } else if !matches!(mount.volume_driver.as_str(), "" | "local") {
        format!("its data is stored by the plugin {}", mount.volume_driver)
    } else if !mount.volume_driver_opts.is_empty() {
        "it has driver options, so its data is on a device or a network filesystem".into()
    } else if policy::node_loss(&mount.volume_labels) == Ok(NodeLoss::Recreate) {
        format!("service {name} sets its node loss policy to recreate")
    } else if Sharing::of(mount) == Some(Sharing::PerNode) {
        format!("service {name} has the label swarm.sharing=per-node on it")
    } else if service.is_global() {
        format!("service {name} is global, so each node has a separate copy")
    } else if claim::volume_name(service, mount, FIRST_SLOT).is_none() {
        format!("its name in service {name} depends on the node or the task ID")
    } else if mount.read_only {
        format!("service {name} mounts it read-only")
    } else {
        format!(
            "service {name} runs several tasks that share it: use one replica, or add \
             {{{{.Task.SlotSuffix}}}} to the volume name"
        )
    }
}
