//! Accounting of a node's total and reserved resources.

use std::collections::BTreeMap;

use swarm_api::{GenericResource, Resources, Task};

use crate::reservation::{Reservation, generic_counts};

/// Resource amounts by kind.
#[derive(Clone, Debug, Default, PartialEq)]
struct Amounts {
    nano_cpus: i64,
    memory_bytes: i64,
    generic: BTreeMap<String, i64>,
}

impl Amounts {
    fn of(&self, kind: ResourceKind<'_>) -> i64 {
        match kind {
            ResourceKind::Cpus => self.nano_cpus,
            ResourceKind::Memory => self.memory_bytes,
            ResourceKind::Generic(kind) => self.generic.get(kind).copied().unwrap_or(0),
        }
    }
}

/// Total and reserved resources of a node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeResources {
    total: Amounts,
    reserved: Amounts,
    /// Instance names of each named resource kind.
    named_instances: BTreeMap<String, Vec<String>>,
    /// Number of tasks using each named resource, by kind and name. The count is 2 while a
    /// replacement waits for its predecessor to stop.
    instance_users: BTreeMap<(String, String), usize>,
}

/// A resource of which a node has too little available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortage<'a> {
    pub(crate) kind: ResourceKind<'a>,
    pub(crate) requested: i64,
    pub(crate) free: i64,
    pub(crate) total: i64,
}

/// A kind of reservable resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourceKind<'a> {
    /// CPU, in nano-CPUs.
    Cpus,
    /// Memory, in bytes.
    Memory,
    /// A generic resource of the specified kind.
    Generic(&'a str),
}

impl NodeResources {
    /// Creates the accounting for a node with no reservations.
    pub fn new(resources: &Resources) -> NodeResources {
        let mut accounting = NodeResources::default();
        accounting.set_total(Some(resources));
        accounting
    }

    /// Reserves the task's resources, including its assigned named resources. Returns `false` if
    /// the task does not fit or a named resource no longer exists.
    pub fn try_reserve(&mut self, task: &Task) -> bool {
        let reservation = Reservation::from_task(task);
        let fits = task.assigned_generic_resources.iter().all(|claim| self.has_instances(claim))
            && self.shortages(&reservation).next().is_none();
        if fits {
            self.update_reserved(&reservation, &task.assigned_generic_resources, 1);
        }
        fits
    }

    /// Returns whether the node still has all instances that `claim` names.
    fn has_instances(&self, claim: &GenericResource) -> bool {
        let names = self.named_instances.get(&claim.kind).map_or(&[][..], Vec::as_slice);
        claim.names.iter().all(|name| names.contains(name))
    }

    /// Sets the node's total resources.
    pub(crate) fn set_total(&mut self, resources: Option<&Resources>) {
        let mut generic = BTreeMap::new();
        for (kind, count) in resources.map(generic_counts).unwrap_or_default() {
            *generic.entry(kind).or_default() += count;
        }
        let (nano_cpus, memory_bytes) = resources.map_or((0, 0), |r| (r.nano_cpus, r.memory_bytes));
        self.total = Amounts { nano_cpus, memory_bytes, generic };

        let named = resources.iter().flat_map(|r| &r.generic).filter(|g| !g.names.is_empty());
        self.named_instances = named.map(|g| (g.kind.clone(), g.names.clone())).collect();
    }

    /// Selects the generic resources for a task, choosing specific instances of named resources.
    pub(crate) fn select_generic_resources(
        &self,
        reservation: &Reservation,
    ) -> Vec<GenericResource> {
        let requested = reservation.generic.iter().filter(|(_, count)| *count > 0);
        requested.map(|(kind, count)| self.select_instances(kind.clone(), *count)).collect()
    }

    /// Returns a claim for `count` free instances of a named resource, or for a count of any other.
    fn select_instances(&self, kind: String, count: i64) -> GenericResource {
        let Some(names) = self.named_instances.get(&kind) else {
            return GenericResource { kind, count, names: Vec::new() };
        };

        let free = names
            .iter()
            .filter(|name| !self.instance_users.contains_key(&(kind.clone(), (*name).clone())));
        let names = free.take(usize::try_from(count).unwrap_or(0)).cloned().collect();
        GenericResource { kind, count: 0, names }
    }

    /// Returns the reserved fraction of CPU or memory, whichever is higher, in thousandths.
    pub(crate) fn utilization_permille(&self) -> i64 {
        let cpus = permille(self.reserved.nano_cpus, self.total.nano_cpus);
        let memory = permille(self.reserved.memory_bytes, self.total.memory_bytes);
        i64::try_from(cpus.max(memory)).unwrap_or(i64::MAX)
    }

    /// Adds (`sign` = 1) or removes (`sign` = -1) a task's reservations and named resources.
    pub(crate) fn update_reserved(
        &mut self,
        reservation: &Reservation,
        generic_resources: &[GenericResource],
        sign: i64,
    ) {
        self.reserved.nano_cpus += sign * reservation.nano_cpus;
        self.reserved.memory_bytes += sign * reservation.memory_bytes;

        for (kind, count) in &reservation.generic {
            let reserved = self.reserved.generic.entry(kind.clone()).or_default();
            *reserved += sign * count;
            if *reserved == 0 {
                self.reserved.generic.remove(kind);
            }
        }

        for claim in generic_resources {
            for name in &claim.names {
                let key = (claim.kind.clone(), name.clone());
                let holders = self.instance_users.entry(key.clone()).or_default();
                *holders = holders.saturating_add_signed(if sign > 0 { 1 } else { -1 });
                if *holders == 0 {
                    self.instance_users.remove(&key);
                }
            }
        }
    }

    /// Returns the requested resources that are insufficient. Empty if the task fits.
    pub(crate) fn shortages<'a>(
        &'a self,
        reservation: &'a Reservation,
    ) -> impl Iterator<Item = Shortage<'a>> {
        let builtin = [
            (ResourceKind::Cpus, reservation.nano_cpus),
            (ResourceKind::Memory, reservation.memory_bytes),
        ];
        let generic = reservation
            .generic
            .iter()
            .map(|(kind, requested)| (ResourceKind::Generic(kind), *requested));

        builtin.into_iter().chain(generic).filter_map(|(kind, requested)| {
            let total = self.total.of(kind);
            let free = total.saturating_sub(self.reserved.of(kind));
            (requested > 0 && requested > free).then_some(Shortage { kind, requested, free, total })
        })
    }
}

fn permille(reserved: i64, total: i64) -> i128 {
    i128::from(reserved.max(0)) * 1000 / i128::from(total.max(1))
}
