//! Finds the volumes that become managed although it is not clear which data they should have.
//!
//! Each node can have an unmanaged volume of the same name. The orchestrator adopts one of them,
//! and the managers cannot know which has the writes that matter.

use std::collections::BTreeSet;

use swarm_api::id::Id;
use swarm_api::{Node, Service, TaskSpec, Volume};
use swarm_scheduler::matches_placement;
use swarm_spec::volume::claim;

use super::data::expected_slots;
use super::{Change, Data, Effect, EffectKind, Users, may_run};
use crate::volume::binding::managed_claims;
use crate::volume::locate::{data_node, nodes_in_use, unmanaged_copies};

pub(super) fn find<'a>(
    change: &Change<'a>,
    users: &Users<'a, '_>,
    old: Option<&Service>,
    service: &Service,
) -> Vec<Effect> {
    let Some(spec) = service.task_spec() else { return Vec::new() };
    if claim::named_mounts(spec).next().is_none() {
        return Vec::new();
    }

    let mut names = BTreeSet::new();
    let mut effects = Vec::new();
    for slot in expected_slots(change.before, service) {
        for claim in managed_claims(change.after, service, spec, slot) {
            if claim.mount.read_only || !names.insert(claim.name.clone()) {
                continue;
            }

            let search = Search { change, service, spec, slot, name: &claim.name };
            let kind = match change.after.by_name::<Volume>(&claim.name) {
                Some(volume) => old.and_then(|old| search.bypassed_data(old, volume)),
                None if may_run(service) => search.first_copy(users),
                None => None,
            };
            effects.extend(kind.map(|kind| Effect::new(service, Data::Volume(claim.name), kind)));
        }
    }
    effects
}

/// The search for the data of the volume `name`, to which a slot of the service will be bound.
struct Search<'c, 'a> {
    change: &'c Change<'a>,
    service: &'c Service,
    spec: &'c TaskSpec,
    slot: u64,
    name: &'c str,
}

impl<'a> Search<'_, 'a> {
    /// Checks a volume whose object exists. If the service has written to the name without being
    /// bound, as with `x-on-node-loss: recreate`, it may have newer data on another node.
    fn bypassed_data(&self, old: &Service, volume: &Volume) -> Option<EffectKind> {
        let before = self.change.before;
        let bound = managed_claims(before, old, old.task_spec()?, self.slot);
        let was_writer = claim::find_mount(old, self.name).is_some_and(|mount| !mount.read_only);
        if !was_writer || bound.iter().any(|claim| claim.name == self.name) {
            return None;
        }

        let mut nodes = nodes_in_use(before, old, self.name);
        nodes.extend(self.reported_nodes().map(Node::id));
        nodes.insert(volume.node_id()?);
        self.ambiguity(&nodes)
    }

    /// Checks a volume whose object the orchestrator will create.
    fn first_copy(&self, users: &Users<'a, '_>) -> Option<EffectKind> {
        let view = self.change.after;

        // A running task shows which data is current. Copies on other nodes are then outdated.
        let mut nodes = nodes_in_use(view, self.service, self.name);
        if nodes.is_empty() {
            let allowed = self.reported_nodes().filter(|node| matches_placement(node, self.spec));
            nodes = allowed.map(Node::id).collect();
        }
        if data_node(view, self.service, self.spec, self.slot, self.name).is_some()
            || !nodes.is_empty()
        {
            return self.ambiguity(&nodes);
        }

        // The orchestrator does not fetch the data, because any worker can report a volume of any
        // name, and constraints are the way to distrust a node.
        let others = users.of(self.name);
        let is_used_by_other = |node: &Node| {
            others.iter().any(|other| nodes_in_use(view, other, self.name).contains(node.id()))
        };
        let excluded = self.reported_nodes().find(|node| !is_used_by_other(node))?;
        Some(EffectKind::StartsEmpty { node: excluded.hostname().to_owned() })
    }

    fn reported_nodes(&self) -> impl Iterator<Item = &'a Node> + use<'a> {
        let copies = unmanaged_copies(self.change.after, self.name).into_iter();
        copies.filter(|copy| !copy.is_incidental).map(|copy| copy.node)
    }

    fn ambiguity(&self, nodes: &BTreeSet<&Id<Node>>) -> Option<EffectKind> {
        let hostnames = nodes.iter().map(|id| self.change.hostname(id));
        (nodes.len() > 1).then(|| EffectKind::AmbiguousCopy { nodes: hostnames.collect() })
    }
}
