//! Captures the state of a stack's objects as a manifest. Revisions, rollbacks and diffs all use
//! this one representation.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::service::auto_update;
use swarm_api::service_spec::Mode;
use swarm_api::*;
use swarm_raft_store::View;

use super::file::StackFile;
use crate::in_use;
use crate::operator::ownership::{members, stack_name};
use crate::service::canonical::without_empty_sections;

/// Returns the services of a stack without its one-off commands. A deployment must not prune those,
/// and a rollback must not run them again.
pub fn declared_services<'a>(view: &'a View, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    members::<Service>(view, stack).filter(|service| !service.is_one_off())
}

/// Returns the stack's services, the networks, secrets and configs of the stack that they use, and
/// the secrets and configs with the IDs `declared_files`.
pub fn capture<'a>(
    view: &'a View,
    stack: &'a str,
    declared_files: impl Iterator<Item = &'a str>,
) -> StackManifest {
    let mut services: Vec<&Service> = declared_services(view, stack).collect();
    services.sort_by_key(|service| service.name());

    let mut file_ids: BTreeSet<&str> = declared_files.collect();
    let mut network_ids: BTreeSet<&str> = BTreeSet::new();
    for &service in &services {
        let Some(spec) = &service.spec else { continue };
        if let Some(container) = spec.container() {
            file_ids.extend(container.file_ids());
        }
        file_ids.extend(in_use::route_secrets(view, &spec.routes));
        network_ids.extend(service.networks().iter().map(|attachment| attachment.target.as_str()));
    }

    StackManifest {
        services: services.iter().map(|service| declared_state(view, service)).collect(),
        networks: select::<Network>(view, stack, &network_ids)
            .filter_map(|n| n.spec.clone())
            .collect(),
        secrets: select(view, stack, &file_ids).map(Secret::without_data).collect(),
        configs: select(view, stack, &file_ids).map(Config::without_data).collect(),
        ..StackManifest::default()
    }
}

/// Returns the members of `stack` that have one of `ids`, sorted by name.
fn select<'a, T: Stored>(
    view: &'a View,
    stack: &str,
    ids: &BTreeSet<&str>,
) -> std::vec::IntoIter<&'a T> {
    let objects = ids.iter().filter_map(|id| view.get::<T>(Id::new(id)));
    let mut objects: Vec<&T> = objects.filter(|object| stack_name(*object) == stack).collect();
    objects.sort_by_key(|object| object.name());
    objects.into_iter()
}

/// Returns the part of a service that a revision restores. Restarts, autoscaling and automatic
/// image updates do not affect it.
pub fn declared_state(view: &View, service: &Service) -> Service {
    let mut spec = service.spec.clone().unwrap_or_default();

    // Undo automatic updates of the image. `image_access` is keyed by the image that runs now, so
    // its entry is read before the declared image is put back. The result has that entry under the
    // declared image.
    let main_image_access = service.image_access.get(auto_update::image(&spec)).copied();
    if let Some(last) = service.last_auto_update() {
        auto_update::set_image(&mut spec, &last.declared_image, last.declared_platforms.clone());
    }

    let mut spec = without_empty_sections(spec);
    // Undo autoscaling.
    if let (Some(rule), Some(Mode::Replicated(mode))) = (&spec.autoscale, &mut spec.mode) {
        mode.replicas = rule.min;
    }

    if let Some(task) = &mut spec.task {
        // Undo forced restarts.
        task.force_update = 0;

        // Refer to networks by name, so that a rollback finds one that has been recreated.
        for attachment in &mut task.networks {
            if let Some(network) = view.get_including_deleted::<Network>(attachment.network_id()) {
                network.spec_name().clone_into(&mut attachment.target);
            }
        }
    }

    let mut image_access = BTreeMap::new();
    for image in spec.container().into_iter().flat_map(ContainerSpec::mounted_images) {
        if let Some(access) = service.image_access.get(image) {
            image_access.insert(image.to_owned(), *access);
        }
    }
    if let Some(access) = main_image_access {
        image_access.insert(auto_update::image(&spec).to_owned(), access);
    }

    Service { image_access, spec: Some(spec), ..Service::default() }
}

/// Returns whether both manifests describe the same specs.
pub fn has_same_specs(left: &StackManifest, right: &StackManifest) -> bool {
    let left_services = left.services.iter().map(|service| &service.spec);
    let right_services = right.services.iter().map(|service| &service.spec);

    left_services.eq(right_services)
        && left.networks == right.networks
        && left.secrets == right.secrets
        && left.configs == right.configs
}
