//! Quorum calculations for the current managers and for planned removals.
//!
//! Reachability is taken from the member states; this module performs no I/O. The `Display` output
//! is shown to users.

use std::fmt::{Display, Formatter};

use crate::member::MemberState;

/// Returns the number of managers required for a quorum in a group of the specified size.
pub const fn quorum(managers: usize) -> usize {
    managers / 2 + 1
}

/// Manager counts before and after a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemovalImpact {
    /// Current number of voters.
    pub managers: usize,
    /// Current number of reachable voters.
    pub reachable: usize,
    /// Number of voters after the removal.
    pub remaining: usize,
    /// Number of reachable voters after the removal.
    pub remaining_reachable: usize,
}

impl RemovalImpact {
    /// Computes the effect of removing the voters for which `is_removed` returns `true`.
    pub fn new(members: &[MemberState], is_removed: impl Fn(&MemberState) -> bool) -> Self {
        let mut impact = Self { managers: 0, reachable: 0, remaining: 0, remaining_reachable: 0 };
        for voter in members.iter().filter(|member| member.is_voter) {
            let reachable = usize::from(voter.reachable || voter.is_leader);
            impact.managers += 1;
            impact.reachable += reachable;
            if !is_removed(voter) {
                impact.remaining += 1;
                impact.remaining_reachable += reachable;
            }
        }
        impact
    }

    /// Returns whether the remaining managers still have a quorum.
    pub fn keeps_quorum(&self) -> bool {
        self.remaining_reachable >= quorum(self.remaining)
    }
}

impl Display for RemovalImpact {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let Self { managers, reachable, remaining, remaining_reachable } = *self;
        write!(
            f,
            "{managers} {}, {reachable} reachable, quorum {}; after removal: {remaining} {}, ",
            manager_noun(managers),
            quorum(managers),
            manager_noun(remaining),
        )?;
        match remaining {
            0 => f.write_str("no quorum"),
            _ => write!(f, "quorum {}, reachable {remaining_reachable}", quorum(remaining)),
        }
    }
}

fn manager_noun(count: usize) -> &'static str {
    if count == 1 { "manager" } else { "managers" }
}

/// Reachability of a set of voters.
pub(crate) struct QuorumStatus<'a> {
    reachable: usize,
    unreachable: Vec<&'a str>,
}

impl<'a> QuorumStatus<'a> {
    pub(crate) fn new(voters: impl Iterator<Item = &'a MemberState>) -> Self {
        let mut status = Self { reachable: 0, unreachable: Vec::new() };
        for voter in voters {
            if voter.reachable {
                status.reachable += 1;
            } else {
                status.unreachable.push(&voter.member.node_id);
            }
        }
        status
    }

    /// Returns the quorum size.
    fn required(&self) -> usize {
        quorum(self.reachable + self.unreachable.len())
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.reachable >= self.required()
    }
}

impl Display for QuorumStatus<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let reachable = self.reachable;
        let required = self.required();
        let total = reachable + self.unreachable.len();
        if self.has_quorum() {
            // A majority answers heartbeats, but did not confirm the write or read in time.
            return write!(
                f,
                "{reachable} of {total} managers are reachable, but {required} did not respond \
                 in time"
            );
        }

        let unreachable = self.unreachable.join(", ");
        write!(
            f,
            "{reachable} of {total} managers are reachable, {required} required; unreachable: \
             {unreachable}"
        )
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::id::IdBuf;

    use super::*;
    use crate::Member;

    fn group(reachable: &[bool]) -> Vec<MemberState> {
        let state = |(n, reachable): (usize, &bool)| MemberState {
            member: Member {
                raft_id: n as u64,
                node_id: IdBuf::new(format!("m{n}")),
                addr: String::new(),
            },
            is_voter: true,
            reachable: *reachable,
            is_leader: n == 0,
        };
        reachable.iter().enumerate().map(state).collect()
    }

    fn plan_removal(group: &[MemberState], nodes: &[&str]) -> RemovalImpact {
        RemovalImpact::new(group, |m| nodes.contains(&m.member.node_id.as_str()))
    }

    #[test]
    fn removal_displays_counts_before_and_after() {
        let removal = plan_removal(&group(&[true, true, false]), &["m1"]);
        assert!(!removal.keeps_quorum());
        assert_eq!(
            removal.to_string(),
            "3 managers, 2 reachable, quorum 2; after removal: 2 managers, quorum 2, reachable 1"
        );
        let last = plan_removal(&group(&[true]), &["m0"]);
        assert!(!last.keeps_quorum());
        assert_eq!(
            last.to_string(),
            "1 manager, 1 reachable, quorum 1; after removal: 0 managers, no quorum"
        );
    }

    #[test]
    fn removal_keeps_quorum_if_majority_remains_reachable() {
        // (reachability, removed nodes, allowed)
        let cases: [(&[bool], &[&str], bool); 7] = [
            (&[true, true, true], &["m1"], true),
            (&[true, true, true], &["m1", "m2"], true),
            (&[true, true, false], &["m2"], true),
            (&[true, true, false], &["m1"], false),
            (&[true, true, true, false], &["m1"], true),
            (&[true, true, true, false], &["m1", "m2"], false),
            (&[true, true, true, false, false], &["m1"], false),
        ];
        for (reachable, removed, allowed) in cases {
            let removal = plan_removal(&group(reachable), removed);
            assert_eq!(removal.keeps_quorum(), allowed, "{removal}");
        }
    }

    #[test]
    fn learners_are_not_counted() {
        let mut members = group(&[true, true, true]);
        members[2].is_voter = false;
        let removal = plan_removal(&members, &["m2"]);
        assert_eq!((removal.managers, removal.remaining, removal.keeps_quorum()), (2, 2, true));
    }

    #[test]
    fn distinguishes_slow_quorum_from_lost_quorum() {
        let slow = QuorumStatus { reachable: 2, unreachable: vec!["m3"] };
        assert_eq!(
            slow.to_string(),
            "2 of 3 managers are reachable, but 2 did not respond in time"
        );
        let lost = QuorumStatus { reachable: 1, unreachable: vec!["m2", "m3"] };
        assert_eq!(
            lost.to_string(),
            "1 of 3 managers are reachable, 2 required; unreachable: m2, m3"
        );
    }
}
