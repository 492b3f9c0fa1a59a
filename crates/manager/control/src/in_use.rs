//! Finds the services, tasks and containers that use a network, secret, config or volume and
//! therefore block its removal.

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{
    ContainerAttachment, HttpRoute, Network, NetworkAttachment, Node, Secret, Service, ServiceSpec,
    Stack, Task, Volume,
};
use swarm_raft_store::View;

/// Returns the names of the services that need an object: `current`, whose specs use it now, and
/// the services that would use it again if their running update were rolled back. `uses_object`
/// tests a spec.
pub fn service_names<'a>(
    current: impl Iterator<Item = &'a Service>,
    view: &'a View,
    uses_object: impl Fn(&ServiceSpec) -> bool,
) -> Vec<String> {
    let mut names: Vec<String> = current.map(|service| service.name().to_owned()).collect();

    for service in view.all::<Service>().filter(|service| service.is_updating()) {
        let name = service.name();
        let rollback_uses_object = service.previous_spec.as_ref().is_some_and(&uses_object);
        if rollback_uses_object && !names.iter().any(|listed| listed == name) {
            names.push(name.to_owned());
        }
    }
    names
}

/// Returns the IDs of the secrets that `routes` refer to.
pub fn route_secrets<'a>(view: &'a View, routes: &'a [HttpRoute]) -> impl Iterator<Item = &'a str> {
    let names = routes.iter().flat_map(HttpRoute::secret_names);
    names.filter_map(|name| view.by_name::<Secret>(name)).map(|secret| secret.id.as_str())
}

/// Returns `(secret name, stack name)` for each secret with which a stack accesses the Git
/// repository that it follows, or authenticates its webhook.
pub fn follow_secrets(view: &View) -> impl Iterator<Item = (&str, &str)> {
    view.all::<Stack>().flat_map(|stack| {
        let specs = stack.follow.iter().filter_map(|follow| follow.spec.as_ref());
        specs.flat_map(|spec| spec.secret_names()).map(move |secret| (secret, stack.name()))
    })
}

/// Returns active tasks that were manually connected to the network.
pub fn connected_tasks<'v>(
    view: &'v View,
    network_id: &'v Id<Network>,
) -> impl Iterator<Item = &'v Task> {
    view.all::<Task>().filter(move |task| {
        // Tasks of a removed service are about to stop.
        let is_active = !task.is_terminal()
            && task.should_run()
            && view.get::<Service>(task.service_id()).is_some();
        is_active && task.networks.iter().any(|attachment| is_connected(attachment, network_id))
    })
}

/// Returns whether `network connect` has added the attachment, and it is not being disconnected.
fn is_connected(attachment: &NetworkAttachment, network_id: &Id<Network>) -> bool {
    attachment.dynamic && !attachment.detaching && attachment.network_id() == network_id
}

/// Returns the standalone containers attached to the network, each with its node.
pub fn attached_containers<'v>(
    view: &'v View,
    network_id: &'v Id<Network>,
) -> impl Iterator<Item = (&'v Node, &'v ContainerAttachment)> {
    let all = view.all::<Node>().flat_map(|node| {
        node.container_attachments.iter().map(move |attachment| (node, attachment))
    });
    all.filter(move |(_, attachment)| attachment.network_id() == network_id)
}

/// Returns the tasks that are bound to the volume on its node and have not stopped.
pub fn bound_tasks<'v>(view: &'v View, volume: &'v Volume) -> impl Iterator<Item = &'v Task> {
    let on_node = volume.node_id().into_iter().flat_map(|node_id| view.tasks_by_node(node_id));
    on_node.filter(|task| {
        !task.is_terminal() && task.volumes.iter().any(|bound| bound.volume_id == volume.id)
    })
}
