//! Quorum checks for removing managers. `swarm_raft_store` does the calculation; this module builds the errors.

use swarm_api::{Node, NodeRole};
use swarm_raft_store::{MemberState, RemovalImpact, View};

use crate::error::ApiError;

/// Checks that `node_id` can be removed from the Raft group. Fails if it is the last manager or if the remaining
/// reachable managers would not form a quorum. Nodes in `leaving` are treated as already removed. The error includes the
/// quorum calculation.
pub fn check_removal(
    members: &[MemberState],
    node_id: &str,
    leaving: &[String],
) -> Result<(), ApiError> {
    let is_voter = members.iter().any(|m| m.is_voter && m.member.node_id == node_id);
    if !is_voter {
        return Ok(());
    }
    let (removal, suffix) = removal_impact(members, node_id, leaving);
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

/// Returns the effect of removing `node_id` and the `leaving` nodes, and a message suffix that lists the latter.
fn removal_impact(
    members: &[MemberState],
    node_id: &str,
    leaving: &[String],
) -> (RemovalImpact, String) {
    let is_removed =
        |m: &MemberState| m.member.node_id == node_id || leaving.contains(&m.member.node_id);
    let is_other_voter = |id: &&String| {
        *id != node_id && members.iter().any(|m| m.is_voter && m.member.node_id == **id)
    };
    let demoting: Vec<&str> = leaving.iter().filter(is_other_voter).map(String::as_str).collect();
    let suffix = match demoting.as_slice() {
        [] => String::new(),
        demoting => format!("; already being demoted: {}", demoting.join(", ")),
    };
    (RemovalImpact::new(members, is_removed), suffix)
}

/// Formats the quorum calculation for removing `node_id`, for use in other errors.
pub fn describe_removal(members: &[MemberState], node_id: &str) -> String {
    RemovalImpact::new(members, |m| m.member.node_id == node_id).to_string()
}

/// Returns the nodes with a desired role of worker. Some may still be managers, and quorum checks must treat them as removed.
pub fn desired_workers(view: &View) -> Vec<String> {
    let is_desired_worker =
        |n: &&Node| n.spec.as_ref().is_some_and(|s| s.desired_role() == NodeRole::Worker);
    view.all::<Node>().filter(is_desired_worker).map(|n| n.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use swarm_raft_store::Member;

    use super::*;

    fn member(node: &str, reachable: bool) -> MemberState {
        let member = Member { raft_id: 1, node_id: node.into(), addr: String::new() };
        MemberState { member, is_voter: true, reachable, is_leader: node == "a" }
    }

    #[test]
    fn rejects_removing_last_manager() {
        let err = check_removal(&[member("a", true)], "a", &[]).unwrap_err();
        assert!(err.to_string().contains("last manager"), "{err}");
    }

    #[test]
    fn allows_removal_that_keeps_quorum() {
        let three = [member("a", true), member("b", true), member("c", true)];
        assert!(check_removal(&three, "c", &[]).is_ok());
        // Removing the unreachable manager is always safe.
        let one_dead = [member("a", true), member("b", true), member("c", false)];
        assert!(check_removal(&one_dead, "c", &[]).is_ok());
        assert!(check_removal(&one_dead, "a worker", &[]).is_ok());
    }

    #[test]
    fn rejects_removal_that_loses_quorum() {
        let one_dead = [member("a", true), member("b", true), member("c", false)];
        let err = check_removal(&one_dead, "b", &[]).unwrap_err().to_string();
        let expected = "(3 managers, 2 reachable, quorum 2; after removal: 2 managers, quorum 2, \
                      reachable 1)";
        assert!(err.ends_with(expected), "{err}");
    }

    #[test]
    fn treats_pending_demotions_as_removed() {
        let names = ["a", "b", "c", "d"];
        let four = names.map(|name| member(name, name != "d"));
        assert!(check_removal(&four, "b", &[]).is_ok());
        let err = check_removal(&four, "b", &["c".into(), "a worker".into()]).unwrap_err();
        let err = err.to_string();
        assert!(err.contains("after removal: 2 managers, quorum 2, reachable 1"), "{err}");
        assert!(err.ends_with("; already being demoted: c)"), "{err}");
        let two = [member("a", true), member("b", true)];
        assert!(check_removal(&two, "a", &["b".into()]).is_err());
    }
}
