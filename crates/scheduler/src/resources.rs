//! What a node has for tasks to reserve, and how much of it is taken.

use std::collections::BTreeMap;

use swarm_api::{GenericResource, Resources, Task};

use crate::demand::{Demand, generic_counts};

/// Amounts by kind.
#[derive(Clone, Debug, Default, PartialEq)]
struct Amounts {
    nano_cpus: i64,
    memory_bytes: i64,
    generic: BTreeMap<String, i64>,
}

/// The resources of a node, and how much of them is reserved.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeResources {
    total: Amounts,
    reserved: Amounts,
    /// Names of the pieces, for kinds that have names.
    names: BTreeMap<String, Vec<String>>,
    /// Kind and name of the pieces that tasks have, and how many have each: two, while one waits for the other to stop.
    claimed: BTreeMap<(String, String), usize>,
}

/// The resource that a node has too little of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortage<'a> {
    pub(crate) kind: ResourceKind<'a>,
    pub(crate) requested: i64,
    pub(crate) free: i64,
    pub(crate) total: i64,
}

/// How much is reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourceKind<'a> {
    /// In billionths of a CPU.
    Cpus,
    /// Counted in bytes.
    Memory,
    /// A countable resource of this name.
    Generic(&'a str),
}

impl NodeResources {
    /// The resources of a node without tasks.
    pub fn new(resources: &Resources) -> NodeResources {
        let mut free = NodeResources::default();
        free.set_total(Some(resources));
        free
    }

    /// Takes what a task asks for and has by name. False if it does not fit, or the node has those names no more.
    pub fn try_reserve(&mut self, task: &Task) -> bool {
        let demand = Demand::from_task(task);
        let exists = |claim: &GenericResource| {
            let names = self.names.get(&claim.kind);
            claim.names.iter().all(|name| names.is_some_and(|names| names.contains(name)))
        };
        let fits = task.assigned_generic_resources.iter().all(exists)
            && self.shortages(&demand).next().is_none();
        if fits {
            self.update_reserved(&demand, &task.assigned_generic_resources, 1);
        }
        fits
    }

    /// The node has these.
    pub(crate) fn set_total(&mut self, resources: Option<&Resources>) {
        let mut generic = BTreeMap::new();
        for (kind, count) in resources.map(generic_counts).unwrap_or_default() {
            *generic.entry(kind).or_default() += count;
        }
        let (nano_cpus, memory_bytes) = resources.map_or((0, 0), |r| (r.nano_cpus, r.memory_bytes));
        self.total = Amounts { nano_cpus, memory_bytes, generic };
        let named = resources.iter().flat_map(|r| &r.generic).filter(|g| !g.names.is_empty());
        self.names = named.map(|g| (g.kind.clone(), g.names.clone())).collect();
    }

    /// What exactly a task gets of the countable kinds that it asks for: names where they have names.
    pub(crate) fn claim(&self, demand: &Demand) -> Vec<GenericResource> {
        let requested = demand.generic.iter().filter(|(_, count)| *count > 0);
        let claim = |(kind, count): &(String, i64)| {
            let (kind, count) = (kind.clone(), *count);
            let Some(names) = self.names.get(&kind) else {
                return GenericResource { kind, count, names: Vec::new() };
            };
            let free =
                names.iter().filter(|n| !self.claimed.contains_key(&(kind.clone(), (*n).clone())));
            let names = free.take(usize::try_from(count).unwrap_or(0)).cloned().collect();
            GenericResource { kind, count: 0, names }
        };
        requested.map(claim).collect()
    }

    /// The share of CPUs or memory that is taken, whichever is more, in thousandths.
    pub(crate) fn utilization(&self) -> i64 {
        let share = |reserved: i64, total: i64| {
            i128::from(reserved.max(0)) * 1000 / i128::from(total.max(1))
        };
        let cpus = share(self.reserved.nano_cpus, self.total.nano_cpus);
        let memory = share(self.reserved.memory_bytes, self.total.memory_bytes);
        i64::try_from(cpus.max(memory)).unwrap_or(i64::MAX)
    }

    /// Takes what a task asks for, and has by name (`sign` 1), or gives it back (-1).
    pub(crate) fn update_reserved(
        &mut self,
        demand: &Demand,
        claims: &[GenericResource],
        sign: i64,
    ) {
        self.reserved.nano_cpus += sign * demand.nano_cpus;
        self.reserved.memory_bytes += sign * demand.memory_bytes;
        for (kind, count) in &demand.generic {
            let reserved = self.reserved.generic.entry(kind.clone()).or_default();
            *reserved += sign * count;
            if *reserved == 0 {
                self.reserved.generic.remove(kind);
            }
        }
        for claim in claims {
            for name in &claim.names {
                let key = (claim.kind.clone(), name.clone());
                let holders = self.claimed.entry(key.clone()).or_default();
                *holders = holders.saturating_add_signed(if sign > 0 { 1 } else { -1 });
                if *holders == 0 {
                    self.claimed.remove(&key);
                }
            }
        }
    }

    /// What is too little for the task; nothing if it fits. What it does not ask for does not matter.
    pub(crate) fn shortages<'a>(
        &'a self,
        demand: &'a Demand,
    ) -> impl Iterator<Item = Shortage<'a>> {
        let (total, reserved) = (&self.total, &self.reserved);
        let amount =
            |amounts: &Amounts, kind: &str| amounts.generic.get(kind).copied().unwrap_or(0);
        let first = [
            (ResourceKind::Cpus, demand.nano_cpus, total.nano_cpus, reserved.nano_cpus),
            (ResourceKind::Memory, demand.memory_bytes, total.memory_bytes, reserved.memory_bytes),
        ];
        let generic = demand.generic.iter().map(move |(kind, requested)| {
            (ResourceKind::Generic(kind), *requested, amount(total, kind), amount(reserved, kind))
        });
        first.into_iter().chain(generic).filter_map(|(kind, requested, total, reserved)| {
            let free = total.saturating_sub(reserved);
            (requested > 0 && requested > free).then_some(Shortage { kind, requested, free, total })
        })
    }
}
