//! Finds the data of a stack: whatever its services can have written that outlives them.
//!
//! The services of the retained revisions count too, so the data is still found after a removal.

use std::collections::BTreeSet;

use swarm_api::container::docker_socket;
use swarm_api::container::mount::{Type, is_local_driver};
use swarm_api::object::Stored;
use swarm_api::stack::namespace;
use swarm_api::{Mount, Node, Service, StackManifest, Task, Volume};
use swarm_raft_store::View;
use swarm_spec::volume::claim::find_mount;

use crate::operator::ownership::{members, stack_name};

/// The data of one stack.
#[derive(Default)]
pub struct StackData<'a> {
    /// The managed volumes that have the stack's label.
    pub own_volumes: Vec<&'a Volume>,
    /// Names of the other volumes: external, per node, or of a plugin or a file server.
    pub other_volumes: BTreeSet<&'a str>,
    /// Sources of writable bind mounts.
    pub host_paths: BTreeSet<&'a str>,
    /// Whether a task mounts an anonymous volume. Its node reports the first write only seconds later.
    may_get_volume: bool,
}

impl<'a> StackData<'a> {
    pub fn find(view: &'a View, stack: &str) -> Self {
        let own = view.all::<Volume>().filter(|volume| stack_name(*volume) == stack);
        let mut data = Self { own_volumes: own.collect(), ..Self::default() };

        data.may_get_volume = view.all::<Task>().any(|task| {
            task.data().is_some_and(|data| !data.anonymous_volumes.is_empty())
                && task.job_iteration == 0
                && !task.is_terminal()
                && namespace(task.service_annotations.as_ref()) == stack
        });

        // A new volume exists before its node has reported it.
        for service in members::<Service>(view, stack) {
            data.add_mounts(service, |_| true);
            data.add_unlabeled_volumes(view, service);
        }
        for service in view.by_stack::<StackManifest>(stack).flat_map(|past| &past.services) {
            data.add_mounts(service, |mount| may_exist(view, service, mount));
        }
        data
    }

    pub fn is_empty(&self) -> bool {
        self.own_volumes.is_empty()
            && self.other_volumes.is_empty()
            && self.host_paths.is_empty()
            && !self.may_get_volume
    }

    /// Adds the managed volumes without the stack's label that `service` has written to. A template
    /// can stand for both kinds, as after a `service update` that has replaced a labeled mount.
    fn add_unlabeled_volumes(&mut self, view: &'a View, service: &Service) {
        for volume in view.all::<Volume>() {
            if volume.bound_services.iter().any(|name| name == service.name())
                && stack_name(volume) != stack_name(service)
                && find_mount(service, volume.name()).is_some_and(|mount| !mount.read_only)
            {
                self.other_volumes.insert(volume.name());
            }
        }
    }

    /// Adds the writable mounts of `service`. `exists` selects among those of named volumes.
    fn add_mounts(&mut self, service: &'a Service, exists: impl Fn(&Mount) -> bool) {
        let mounts = service.container().into_iter().flat_map(|container| &container.mounts);
        for mount in mounts.filter(|mount| holds_data(mount)) {
            let source = mount.source.as_str();
            match mount.r#type() {
                Type::Bind => {
                    self.host_paths.insert(source);
                }
                Type::Volume if !self.other_volumes.contains(source) => {
                    let mut own = self.own_volumes.iter();
                    if !own.any(|volume| refers_to(service, mount, volume.name())) && exists(mount)
                    {
                        self.other_volumes.insert(source);
                    }
                }
                _ => {}
            }
        }
    }
}

/// Returns whether a task can write files through `mount` that outlive its service.
pub fn holds_data(mount: &Mount) -> bool {
    !mount.read_only && !mount.source.is_empty() && !docker_socket::is_socket_mount(mount)
}

/// Returns whether a volume of `mount` exists, or is stored where the managers cannot look.
fn may_exist(view: &View, service: &Service, mount: &Mount) -> bool {
    if !is_local_driver(&mount.volume_driver) || !mount.volume_driver_opts.is_empty() {
        return true;
    }

    // The node of a removed managed volume lists its copy for a little longer.
    let reported = view.all::<Node>().flat_map(|node| &node.volumes);
    let unmanaged = reported.filter(|local| local.volume_id.is_empty()).map(|local| &*local.name);
    let mut names = view.all::<Volume>().map(Volume::name).chain(unmanaged);
    names.any(|name| refers_to(service, mount, name))
}

/// Returns whether `mount`, whose source may be a template, can stand for the volume `name`.
fn refers_to(service: &Service, mount: &Mount, name: &str) -> bool {
    find_mount(service, name).is_some_and(|found| found.source == mount.source)
}
