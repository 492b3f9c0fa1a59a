//! Each term has at most one leader.

use std::collections::BTreeMap;

use swarm_raft_store::simulation::RpcSummary;

use super::{Invariant, Observation};

#[derive(Default)]
pub struct ElectionSafety {
    /// Raft ID of the leader by term.
    leaders: BTreeMap<u64, u64>,
}

impl ElectionSafety {
    fn record_leader(&mut self, term: u64, raft_id: u64) -> Result<(), String> {
        match *self.leaders.entry(term).or_insert(raft_id) {
            first if first == raft_id => Ok(()),
            first => Err(format!(
                "election safety: {first} and {raft_id} are both leaders of term {term}"
            )),
        }
    }
}

impl Invariant for ElectionSafety {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        if obs.status.is_leader {
            self.record_leader(obs.status.current_term, obs.status.raft_id)
        } else {
            Ok(())
        }
    }

    fn observe_rpc(&mut self, rpc: &RpcSummary) -> Result<(), String> {
        match rpc.leader {
            Some(leader) => self.record_leader(rpc.term, leader),
            None => Ok(()),
        }
    }
}
