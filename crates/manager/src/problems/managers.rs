//! Reports the managers that do not contribute to the quorum, or endanger it.

use swarm_access::managers::Managers;
use swarm_api::Node;
use swarm_api::time::UnixTime;
use swarm_problem::node::{NODE_CLONED, NODE_DOWN};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::{Member, MemberFault, View};

const UNREACHABLE: Kind = Kind::new(
    "manager-unreachable",
    Severity::Error,
    "The other managers cannot connect to a manager, or it cannot connect to one of them.",
);
const NOT_REPLICATING: Kind = Kind::new(
    "manager-not-replicating",
    Severity::Error,
    "A manager is running, but its Raft log does not advance.",
);
const CLONED: Kind =
    Kind::new("manager-cloned", Severity::Error, "A copy of a manager runs on a second host.");
const REVERTED: Kind = Kind::new(
    "manager-reverted",
    Severity::Note,
    "Within the last hour, a manager has started from an earlier image of its disk.",
);

/// Reports the faults that the leader's replica has found.
pub(crate) struct ManagerHealth(pub Managers);

impl Check<View> for ManagerHealth {
    fn kinds(&self) -> &'static [Kind] {
        &[UNREACHABLE, NOT_REPLICATING, CLONED, REVERTED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        let Managers::Replicated(replica) = &self.0 else { return };

        for (member, fault) in replica.faults() {
            let Some(node) = view.get::<Node>(&member.node_id) else { continue };
            let object = Object { name: node.trusted_name().into(), ..Object::of(node) };

            let (kind, cause, remedy) = describe(view, &member, &fault);
            let entry = report.add(&kind, object, cause, remedy);
            match fault {
                MemberFault::Unreachable => entry.caused_by(&NODE_DOWN, &node.id),
                MemberFault::Cloned { .. } => entry.caused_by(&NODE_CLONED, &node.id),
                _ => entry,
            };
        }
    }
}

/// Returns the kind, the cause and the remedy of a fault.
fn describe(view: &View, member: &Member, fault: &MemberFault) -> (Kind, String, &'static str) {
    let addr = &member.addr;
    match fault {
        MemberFault::Unreachable => (
            UNREACHABLE,
            format!("the manager does not respond at {addr}"),
            "check that swarmd is running on that node, and that the managers can connect to it",
        ),
        MemberFault::RejectsConnections => (
            UNREACHABLE,
            format!("the manager is running, but the other managers cannot connect to {addr}"),
            "allow inbound TCP connections to that address in the firewalls of that node, or \
             restart its swarmd with an --advertise-addr that the other managers reach",
        ),
        MemberFault::CannotReachLeader { leader } => {
            let leader = name_and_address(view, leader);
            let cause = format!(
                "the manager cannot connect to the leader {leader}, so its requests can fail"
            );
            (UNREACHABLE, cause, "allow TCP connections between all managers")
        }
        MemberFault::CannotReachPeer { peer } => {
            let peer = name_and_address(view, peer);
            let cause =
                format!("the manager cannot connect to manager {peer}, which an election can need");
            (UNREACHABLE, cause, "allow TCP connections between all managers")
        }
        MemberFault::DiskStalled => (
            NOT_REPLICATING,
            "the manager's disk does not complete writes".to_owned(),
            "check the health, the load and the free space of the disk with its state directory",
        ),
        MemberFault::NotReplicating => (
            NOT_REPLICATING,
            "the manager responds, but accepts no changes, so it does not count toward the quorum"
                .to_owned(),
            "check the free disk space, the network's MTU and the swarmd log on that node",
        ),
        MemberFault::Cloned { addr: clone_addr } => (
            CLONED,
            format!("the manager runs at {addr}, and a copy of it at {clone_addr} was rejected"),
            "stop the copy, or make it a new node: run 'swarmctl cluster leave' and 'swarmctl \
             join' on it",
        ),
        MemberFault::Reverted => (
            REVERTED,
            "the manager started from an earlier image of its disk, and was resynchronized"
                .to_owned(),
            "check whether the volumes on that node were reverted too",
        ),
    }
}

fn name_and_address(view: &View, member: &Member) -> String {
    match view.get::<Node>(&member.node_id) {
        Some(node) => format!("{} at {}", node.trusted_name(), member.addr),
        None => format!("{} at {}", member.node_id, member.addr),
    }
}
