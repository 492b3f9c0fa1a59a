//! Quorum checks for removing managers. `swarm_raft_store` does the calculation; this module builds
//! the errors.

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Node, NodeRole};
use swarm_raft_store::{MemberState, RemovalImpact, View};

use crate::error::ApiError;

/// Checks that `node_id` can be removed from the Raft group. Fails if it is the last manager or if
/// the remaining reachable managers would not form a quorum. Nodes in `leaving` are treated as
/// already removed. The error includes the quorum calculation.
pub fn check_removal(
    members: &[MemberState],
    node_id: &Id<Node>,
    leaving: &[IdBuf<Node>],
) -> Result<(), ApiError> {
    if !is_voter(members, node_id) {
        return Ok(());
    }

    let removal = RemovalImpact::new(members, |state| {
        state.member.node_id == node_id || leaving.contains(&state.member.node_id)
    });
    let suffix = describe_demotions(members, node_id, leaving);

    if removal.remaining == 0 {
        let message =
            "attempting to demote the last manager of the swarm: promote another node first";
        return Err(ApiError::Conflict(format!("{message} ({removal}{suffix})")));
    }
    if !removal.keeps_quorum() {
        return Err(ApiError::Conflict(format!(
            "can't remove manager {node_id} from the raft: this would result in a loss of quorum \
             ({removal}{suffix})"
        )));
    }
    Ok(())
}

fn is_voter(members: &[MemberState], node_id: &Id<Node>) -> bool {
    members.iter().any(|state| state.is_voter && state.member.node_id == node_id)
}

/// Returns a message suffix that lists the `leaving` voters other than `node_id`.
fn describe_demotions(
    members: &[MemberState],
    node_id: &Id<Node>,
    leaving: &[IdBuf<Node>],
) -> String {
    let demoting: Vec<&str> = leaving
        .iter()
        .filter(|id| **id != node_id && is_voter(members, id))
        .map(|id| id.as_str())
        .collect();
    if demoting.is_empty() {
        return String::new();
    }
    format!("; already being demoted: {}", demoting.join(", "))
}

/// Formats the quorum calculation for removing `node_id`, for use in other errors.
pub fn describe_removal(members: &[MemberState], node_id: &Id<Node>) -> String {
    RemovalImpact::new(members, |m| m.member.node_id == node_id).to_string()
}

/// Returns the nodes with a desired role of worker. Some may still be managers, and quorum checks
/// must treat them as removed.
pub fn desired_workers(view: &View) -> Vec<IdBuf<Node>> {
    view.all::<Node>()
        .filter(|node| {
            node.spec.as_ref().is_some_and(|spec| spec.desired_role() == NodeRole::Worker)
        })
        .map(|node| node.id().to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use swarm_api::id::IdBuf;
    use swarm_raft_store::Member;

    use super::*;

    fn member(node: &str, reachable: bool) -> MemberState {
        let member = Member { raft_id: 1, node_id: IdBuf::new(node), addr: String::new() };
        MemberState { member, is_voter: true, reachable, is_leader: node == "a" }
    }

    #[test]
    fn rejects_removing_last_manager() {
        let err = check_removal(&[member("a", true)], Id::new("a"), &[]).unwrap_err();
        assert!(err.to_string().contains("last manager"), "{err}");
    }

    #[test]
    fn allows_removal_that_keeps_quorum() {
        let three = [member("a", true), member("b", true), member("c", true)];
        assert!(check_removal(&three, Id::new("c"), &[]).is_ok());
        // Removing the unreachable manager is always safe.
        let one_dead = [member("a", true), member("b", true), member("c", false)];
        assert!(check_removal(&one_dead, Id::new("c"), &[]).is_ok());
        assert!(check_removal(&one_dead, Id::new("a worker"), &[]).is_ok());
    }

    #[test]
    fn rejects_removal_that_loses_quorum() {
        let one_dead = [member("a", true), member("b", true), member("c", false)];
        let err = check_removal(&one_dead, Id::new("b"), &[]).unwrap_err().to_string();
        let expected = "(3 managers, 2 reachable, quorum 2; after removal: 2 managers, quorum 2, \
                      reachable 1)";
        assert!(err.ends_with(expected), "{err}");
    }

    #[test]
    fn treats_pending_demotions_as_removed() {
        let names = ["a", "b", "c", "d"];
        let four = names.map(|name| member(name, name != "d"));
        assert!(check_removal(&four, Id::new("b"), &[]).is_ok());
        let err = check_removal(&four, Id::new("b"), &[IdBuf::new("c"), IdBuf::new("a worker")])
            .unwrap_err();
        let err = err.to_string();
        assert!(err.contains("after removal: 2 managers, quorum 2, reachable 1"), "{err}");
        assert!(err.ends_with("; already being demoted: c)"), "{err}");
        let two = [member("a", true), member("b", true)];
        assert!(check_removal(&two, Id::new("a"), &[IdBuf::new("b")]).is_err());
    }
}
