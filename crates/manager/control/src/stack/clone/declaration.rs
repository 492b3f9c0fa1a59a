//! Derives the declaration that a clone deploys from that of the request or of the source.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::container::mount::Type;
use swarm_api::name::is_predefined_network;
use swarm_api::object::Stored;
use swarm_api::stack::stack_clone::Allowance;
use swarm_api::{
    Annotations, Driver, Mount, NetworkDeclaration, NetworkSpec, Service, ServiceDeclaration,
    ServiceSpec, StackClone, StackSpec,
};
use swarm_raft_store::View;
use swarm_spec::volume::policy::NODE_LOSS_LABEL;

use super::isolation::{Isolation, Removed};
use super::rename::{Renaming, is_scoped};
use super::{mounts, routes, running};
use crate::stack::manifest::declared_services;

/// Makes `stack` the declaration of the clone `name`, and returns the settings that it has lost.
/// `view` has the source as the clone must see it.
pub fn derive(
    view: &View,
    name: &str,
    state: &StackClone,
    stack: &mut StackSpec,
) -> Result<Vec<Removed>, ApiError> {
    let isolation = Isolation::new(name, state)?;
    let renaming = Renaming { from: state.source(), to: name };

    let mut removed = remove_scheduled_jobs(&isolation, stack);
    removed.extend(replace_shared_networks(&isolation, stack));
    for spec in stack.services.iter_mut().filter_map(|service| service.spec.as_mut()) {
        prepare_mounts(&isolation, renaming, spec);
    }
    renaming.spec(stack);
    running::fill_files(view, renaming, stack);
    stack.update_snapshots = 0;

    for network in stack.networks.iter_mut().filter(|network| !network.external) {
        make_private(network.spec.get_or_insert_default());
    }
    for service in &mut stack.services {
        inherit(view, renaming, service);
    }

    let hosts = state.spec.as_ref().map(|spec| spec.hosts.as_slice()).unwrap_or_default();
    let mut specs: Vec<&mut ServiceSpec> =
        stack.services.iter_mut().filter_map(|service| service.spec.as_mut()).collect();
    routes::map_hosts(&mut specs, hosts)?;

    for spec in specs {
        let before = spec.clone();
        release_addresses(view, renaming, spec);
        removed.extend(isolation.apply(spec)?);
        routes::compensate(spec, &before);
    }
    Ok(removed)
}

/// Removes the jobs entirely, because a job without its schedule would run at once.
fn remove_scheduled_jobs(isolation: &Isolation<'_>, stack: &mut StackSpec) -> Vec<Removed> {
    if isolation.allows(&Allowance::Schedules) {
        return Vec::new();
    }

    let is_scheduled = |service: &mut ServiceDeclaration| {
        service.spec.as_ref().is_some_and(|spec| spec.schedule.is_some())
    };
    let jobs = stack.services.extract_if(.., is_scheduled).filter_map(|service| service.spec);
    let names: BTreeSet<String> = jobs.map(|spec| spec.name().to_owned()).collect();

    for spec in stack.services.iter_mut().filter_map(|service| service.spec.as_mut()) {
        spec.depends_on.retain(|dependency| !names.contains(&dependency.service));
    }
    Vec::from_iter(
        (!names.is_empty()).then(|| Removed::unless("scheduled jobs", &Allowance::Schedules)),
    )
}

/// Declares a network of the clone for each shared one that it may not use, because its services may
/// have no other network in common.
fn replace_shared_networks(isolation: &Isolation<'_>, stack: &mut StackSpec) -> Vec<Removed> {
    let name_of = |declared: &NetworkDeclaration| {
        let annotations = declared.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
        annotations.map(|annotations| annotations.name.clone()).unwrap_or_default()
    };
    let own: BTreeSet<String> =
        stack.networks.iter().filter(|n| !n.external).map(name_of).collect();

    let specs = stack.services.iter().filter_map(|service| service.spec.as_ref());
    let mut shared: BTreeSet<String> =
        specs.flat_map(ServiceSpec::networks).map(|attachment| attachment.target.clone()).collect();
    shared.retain(|name| {
        let is_allowed = isolation.allows(&Allowance::Network(name.clone()));
        !is_allowed && !own.contains(name) && !is_predefined_network(name)
    });
    stack.networks.retain(|declared| !shared.contains(&name_of(declared)));

    let mut removed = Vec::new();
    for name in shared {
        removed.push(Removed::unless(format!("network {name}"), &Allowance::Network(name.clone())));
        let annotations = Some(Annotations { name, ..Annotations::default() });
        let spec = Some(NetworkSpec { annotations, ..NetworkSpec::default() });
        stack.networks.push(NetworkDeclaration { spec, ..NetworkDeclaration::default() });
    }
    removed
}

/// Decides which volumes of the stack the renaming moves to the clone. Allowances name a volume as the
/// source does.
fn prepare_mounts(isolation: &Isolation<'_>, renaming: Renaming<'_>, spec: &mut ServiceSpec) {
    let back = Renaming { from: renaming.to, to: renaming.from };
    let container = spec.task.as_mut().and_then(|task| task.container.as_mut());

    for mount in container.into_iter().flat_map(|container| &mut container.mounts) {
        if !renaming.owns_volume(mount) {
            continue;
        }

        let mut in_source = mount.source.clone();
        if is_scoped(&in_source, renaming.to) {
            in_source = back.name(&in_source);
        }

        if isolation.allows(&Allowance::Empty(in_source.clone())) {
            let target = std::mem::take(&mut mount.target);
            *mount = Mount { r#type: Type::Volume.into(), target, ..Mount::default() };
        } else if mounts::is_plain(mount) {
            // Only a managed volume disappears with the clone.
            mount.volume_labels.remove(NODE_LOSS_LABEL);
        } else {
            // Under any name, the options select the data of the source.
            mount.source = in_source;
            mount.volume_labels.clear();
        }
    }
}

/// The source has the subnets, and other drivers would connect the clone to a LAN or to a node.
fn make_private(network: &mut NetworkSpec) {
    network.ipam.clear();
    if Driver::from_spec(Some(network)) != Driver::Overlay {
        *network = NetworkSpec { annotations: network.annotations.take(), ..Default::default() };
    }
}

/// Gives `declared` what its original has apart from the spec.
fn inherit(view: &View, renaming: Renaming<'_>, declared: &mut ServiceDeclaration) {
    let Some(spec) = &mut declared.spec else { return };
    let Some(original) = running::original(view, renaming, spec.name()) else { return };

    if declared.registry_auth.is_none() {
        declared.registry_auth = running::registry_auth(original, spec);
    }
    // The isolation removes Traefik's labels.
    if let Some(translated) = original.label_routes.as_ref().filter(|_| spec.routes.is_empty()) {
        spec.routes.clone_from(&translated.routes);
    }

    // A setting such as `DB_HOST=shop_db` must find the clone's database.
    let alias = original.name().to_owned();
    for attachment in spec.task.iter_mut().flat_map(|task| &mut task.networks) {
        if is_scoped(&attachment.target, renaming.to) && !attachment.aliases.contains(&alias) {
            attachment.aliases.push(alias.clone());
        }
    }
}

/// Lets the managers select the addresses, and the ports that the source has.
fn release_addresses(view: &View, renaming: Renaming<'_>, spec: &mut ServiceSpec) {
    for attachment in spec.task.iter_mut().flat_map(|task| &mut task.networks) {
        attachment.ipv4_address.clear();
        attachment.ipv6_address.clear();
        if let Some(interface) = &mut attachment.interface {
            interface.mac_address.clear();
        }
    }

    let of_source = declared_services(view, renaming.from).flat_map(Service::ports);
    let taken: BTreeSet<u32> = of_source.map(|port| port.published).collect();
    for port in spec.endpoint.iter_mut().flat_map(|endpoint| &mut endpoint.ports) {
        if taken.contains(&port.published) {
            port.published = 0;
        }
    }
}
