//! Conversion of the keys with which one service uses another: `links`, `volumes_from` and joined
//! namespaces. As in Compose, each of them also orders the start of the two services.

use std::collections::BTreeMap;

use swarm_api::container::mount::Type;
use swarm_api::{ContainerSpec, Dependency, DockerSocket, IpcMode, ServiceSpec};

use super::{Converter, service_name};
use crate::diagnostic::Diagnostic;
use crate::stack::StackService;
use crate::view::View;

/// Indices of the services by name.
type Indices = BTreeMap<String, usize>;

impl<'a> Converter<'a> {
    /// Adds the services that `service` uses to its dependencies.
    pub fn add_implied_dependencies(&self, service: &View<'a>, spec: &mut ServiceSpec) {
        // Invalid values are reported by `link_services`.
        let mut names = Vec::new();
        for item in service.parse_or_default("links", View::items).unwrap_or_default() {
            if let Ok((key, _)) = self.parse_link(&item) {
                names.push(service_name(self.stack, key));
            }
        }
        for item in service.parse_or_default("volumes_from", View::items).unwrap_or_default() {
            if let Ok((key, _)) = self.parse_volumes_from(&item) {
                names.push(service_name(self.stack, key));
            }
        }
        if let Some(access) = spec.container().and_then(|container| container.host_access.as_ref())
        {
            for name in access.joined_services() {
                names.push(name.to_owned());
            }
        }

        // An explicit `depends_on` entry keeps its condition.
        for service in names {
            if service != spec.name() && spec.depends_on.iter().all(|d| d.service != service) {
                spec.depends_on.push(Dependency {
                    service,
                    ordering_only: true,
                    ..Default::default()
                });
            }
        }
    }

    /// Applies the settings that involve two services. `services` must be in dependency order.
    pub fn link_services(&mut self, services: &mut [StackService]) {
        let indices: Indices = services.iter().map(|s| s.spec.name().to_owned()).zip(0..).collect();
        let mut names = dns_names(services);
        for index in 0..services.len() {
            let Some(view) = self.top_level_object("services", &services[index].key) else {
                continue;
            };

            share_ipc(services, index, &indices);

            for item in self.report.list_items(&view, "links") {
                self.report.ok_or_record(item.str());
                let result = self.apply_link(&item, services, index, &indices, &mut names);
                // Docker Swarm ignores links, so its files can contain invalid ones.
                if let Err(error) = result {
                    let message = format!("ignored: {}", error.message);
                    self.report.warn(&item.node.position, &item.path, message);
                }
            }

            for item in self.report.list_items(&view, "volumes_from") {
                let result = self.apply_volumes_from(&item, services, index, &indices);
                self.report.ok_or_record(result);
            }
        }
    }

    /// Parses `SERVICE[:ALIAS]`.
    fn parse_link(&self, item: &View<'a>) -> Result<(&'a str, &'a str), Diagnostic> {
        let text = item.str()?;
        let (service, alias) = text.split_once(':').unwrap_or((text, text));
        Ok((self.referenced_service(item, service)?, alias))
    }

    /// Parses `SERVICE[:MODE]` or `container:NAME[:MODE]` into the service's key and whether the
    /// mounts are read-only.
    fn parse_volumes_from(&self, item: &View<'a>) -> Result<(&'a str, bool), Diagnostic> {
        let text = item.str()?;
        let read_only = text.strip_suffix(":ro");
        let source = read_only.or_else(|| text.strip_suffix(":rw")).unwrap_or(text);
        Ok((self.referenced_service(item, source)?, read_only.is_some()))
    }

    /// Adds the alias of a link to the linked service, on the first network that both services use.
    fn apply_link(
        &self,
        item: &View<'a>,
        services: &mut [StackService],
        index: usize,
        indices: &Indices,
        names: &mut Indices,
    ) -> Result<(), Diagnostic> {
        let (key, alias) = self.parse_link(item)?;
        let Some(&linked) = indices.get(&service_name(self.stack, key)) else { return Ok(()) };

        // The alias resolves on the whole network, so it cannot name two services.
        let owner = *names.entry(alias.to_owned()).or_insert(linked);
        if owner != linked {
            let owner = &services[owner].key;
            return Err(item.error(format!("the name {alias} already refers to service {owner}")));
        }

        let own_networks = services[index].spec.networks().to_vec();
        let mut linked_networks =
            services[linked].spec.task.iter_mut().flat_map(|task| &mut task.networks);
        let shared = linked_networks.find(|network| {
            // The predefined networks have no aliases.
            !network.aliases.is_empty()
                && own_networks.iter().any(|own| own.target == network.target)
        });
        let shared = shared.ok_or_else(|| item.error("the services have no network in common"))?;

        if shared.aliases.iter().all(|name| name != alias) {
            shared.aliases.push(alias.to_owned());
        }
        Ok(())
    }

    /// Copies the named volumes and bind mounts of another service.
    fn apply_volumes_from(
        &self,
        item: &View<'a>,
        services: &mut [StackService],
        index: usize,
        indices: &Indices,
    ) -> Result<(), Diagnostic> {
        let (key, read_only) = self.parse_volumes_from(item)?;
        let source = indices.get(&service_name(self.stack, key));
        let Some(source) = source.and_then(|i| services[*i].spec.container()) else {
            return Ok(());
        };

        let docker_socket = source.docker_socket;
        let mut mounts = source.mounts.clone();
        mounts.retain(|mount| matches!(mount.r#type(), Type::Volume | Type::Bind));
        if mounts.is_empty() || mounts.iter().any(|mount| mount.source.is_empty()) {
            return Err(item.error(format!(
                "tasks cannot share anonymous volumes, including those of an image: mount named \
                 volumes in service {key}"
            )));
        }

        let container = container_mut(&mut services[index]);
        for mut mount in mounts {
            mount.read_only |= read_only;
            if container.mounts.iter().all(|own| own.target != mount.target) {
                container.mounts.push(mount);
            }
        }
        container.mounts.sort_by(|a, b| a.target.cmp(&b.target));

        // A copied socket mount must not grant more access than the original.
        if container.docker_socket() == DockerSocket::Default {
            container.docker_socket = docker_socket;
        }
        Ok(())
    }
}

/// Returns the index of the service that has each network alias.
fn dns_names(services: &[StackService]) -> Indices {
    let mut names = Indices::new();
    for (index, service) in services.iter().enumerate() {
        let aliases = service.spec.networks().iter().flat_map(|network| &network.aliases);
        names.extend(aliases.map(|alias| (alias.clone(), index)));
    }
    names
}

/// Makes the IPC namespace that the service at `index` joins shareable.
fn share_ipc(services: &mut [StackService], index: usize, indices: &Indices) {
    let access = services[index].spec.container().and_then(|c| c.host_access.as_ref());
    let Some(&owner) = access.and_then(|access| indices.get(&access.ipc_service)) else { return };

    let container = container_mut(&mut services[owner]);
    let owns_namespace = container
        .host_access
        .as_ref()
        .is_none_or(|access| !access.ipc && access.ipc_service.is_empty());
    if owns_namespace {
        container.set_ipc_mode(IpcMode::Shareable);
    }
}

fn container_mut(service: &mut StackService) -> &mut ContainerSpec {
    service.spec.task.get_or_insert_default().container.get_or_insert_default()
}
