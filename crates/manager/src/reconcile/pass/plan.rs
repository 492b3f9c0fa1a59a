//! What a pass wants written, and when it wants to run again. Applied by `runner` inside the store's transaction.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use swarm_api::{Network, Node, Service, Task};
use swarm_raft_store::{StoreError, Transaction, View};

use super::Pass;
use crate::budget::Budget;

/// The changes that a pass decided.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Networks to replace.
    pub networks: Vec<Network>,
    /// Nodes to replace.
    pub nodes: Vec<Node>,
    /// Services to replace.
    pub services: Vec<Service>,
    /// Tasks to make.
    pub created: Vec<Task>,
    /// Tasks to replace.
    pub changed: Vec<Task>,
    /// Ids of tasks to remove.
    pub removed: Vec<String>,
    /// Ids of networks to remove.
    pub released_networks: Vec<String>,
    /// Per service looked at: when it must be looked at again though nothing changes, nanoseconds since the epoch.
    pub wakes: BTreeMap<String, Option<i64>>,
    /// Services looked at of which tasks wait for a node or an address.
    pub waiting: BTreeSet<String>,
    /// Services looked at that wait for a service on which they depend.
    pub blocked: BTreeSet<String>,
    /// Services looked at about which nothing is to be decided until something but progress is heard of them.
    pub settled: BTreeSet<String>,
    /// Services to look at in the next pass: this plan is as large as one may be.
    pub postponed: BTreeSet<String>,
}

impl Plan {
    /// The plan that carries out what the pass decided.
    pub(crate) fn from_pass(pass: Pass<'_>) -> Plan {
        let view = pass.view;
        let mut plan = Plan {
            released_networks: pass.released_networks,
            networks: pass.networks.into_values().filter(|n| view.get(&n.id) != Some(n)).collect(),
            nodes: pass.nodes.into_values().filter(|n| view.get(&n.id) != Some(n)).collect(),
            services: pass.services.into_values().filter(|s| view.get(&s.id) != Some(s)).collect(),
            ..Plan::default()
        };
        let mut tasks: Vec<(String, Option<Task>)> = pass.tasks.into_iter().collect();
        tasks.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        for (id, task) in tasks {
            plan.add_task(view, id, task);
        }
        plan
    }

    fn add_task(&mut self, view: &View, id: String, task: Option<Task>) {
        match (view.get::<Task>(&id), task) {
            (None, None) => {}
            (Some(_), None) => self.removed.push(id),
            (None, Some(task)) => self.created.push(task),
            (Some(stored), Some(task)) if *stored != task => self.changed.push(task),
            (Some(_), Some(_)) => {}
        }
    }

    /// Whether nothing is to be written.
    pub fn is_empty(&self) -> bool {
        self.networks.is_empty()
            && self.nodes.is_empty()
            && self.services.is_empty()
            && self.created.is_empty()
            && self.changed.is_empty()
            && self.removed.is_empty()
            && self.released_networks.is_empty()
    }

    /// Writes it, and leaves only what is to be remembered. Returns whether all of it fitted into one commit; the next pass
    /// then finds what is left.
    ///
    /// What tasks refer to is written before them, so a plan that is cut off leaves no address referred to by a task
    /// but held by nobody; each task by itself is whole.
    pub fn apply(&mut self, tx: &mut Transaction) -> Result<bool, StoreError> {
        let mut budget = Budget::new();
        let mut fits = |size: usize| budget.take(size);
        for network in self.networks.drain(..) {
            if !fits(network.encoded_len()) {
                return Ok(false);
            }
            tx.update(network)?;
        }
        for node in self.nodes.drain(..) {
            if !fits(node.encoded_len()) {
                return Ok(false);
            }
            tx.update(node)?;
        }
        for id in self.released_networks.drain(..) {
            if !fits(id.len() * 2) {
                return Ok(false);
            }
            tx.remove::<Network>(&id)?;
        }
        for service in self.services.drain(..) {
            if !fits(service.encoded_len()) {
                return Ok(false);
            }
            tx.update(service)?;
        }
        for id in self.removed.drain(..) {
            if !fits(id.len() * 2) {
                return Ok(false);
            }
            tx.remove::<Task>(&id)?;
        }
        for task in self.changed.drain(..) {
            if !fits(task.encoded_len()) {
                return Ok(false);
            }
            tx.update(task)?;
        }
        for task in self.created.drain(..) {
            if !fits(task.encoded_len()) {
                return Ok(false);
            }
            tx.create(task)?;
        }
        Ok(true)
    }
}
