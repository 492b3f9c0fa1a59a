//! The arithmetic of quorums: how many managers must answer, whether those that do suffice, and what is left when some go.
//!
//! Nothing here asks anybody: the answers are in the members' states. Users are shown the texts.

use std::fmt::{Display, Formatter};

use crate::member::MemberState;

/// How many of this number of managers must answer for the group to decide anything.
pub const fn quorum(managers: usize) -> usize {
    managers / 2 + 1
}

/// The numbers of managers before and after some are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Removal {
    /// Voters now.
    pub managers: usize,
    /// Of them, those that answer.
    pub reachable: usize,
    /// Voters afterwards.
    pub remaining: usize,
    /// Of them, those that answer.
    pub remaining_reachable: usize,
}

impl Removal {
    /// Of the voters among `members` that `goes` is true of.
    pub fn new(members: &[MemberState], is_removed: impl Fn(&MemberState) -> bool) -> Self {
        let is_reachable = |m: &&MemberState| m.reachable || m.is_leader;
        let voters = || members.iter().filter(|m| m.voter);
        let survivors = || voters().filter(|m| !is_removed(m));
        Self {
            managers: voters().count(),
            reachable: voters().filter(is_reachable).count(),
            remaining: survivors().count(),
            remaining_reachable: survivors().filter(is_reachable).count(),
        }
    }

    /// Whether those that are left can still decide.
    pub fn keeps_quorum(&self) -> bool {
        self.remaining_reachable >= quorum(self.remaining)
    }
}

impl Display for Removal {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let Self { managers, reachable, remaining, remaining_reachable } = *self;
        let noun = |count| if count == 1 { "manager" } else { "managers" };
        write!(
            f,
            "{managers} {}, {reachable} reachable, quorum {}: after this {remaining} {}, ",
            noun(managers),
            quorum(managers),
            noun(remaining),
        )?;
        match remaining {
            0 => f.write_str("no quorum"),
            _ => write!(f, "quorum {}, reachable {remaining_reachable}", quorum(remaining)),
        }
    }
}

/// Which of some voters answer.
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

    /// How many of them must answer.
    fn required(&self) -> usize {
        quorum(self.reachable + self.unreachable.len())
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.reachable >= self.required()
    }
}

impl Display for QuorumStatus<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let (reachable, required) = (self.reachable, self.required());
        let total = reachable + self.unreachable.len();
        if self.has_quorum() {
            return write!(
                f,
                "{reachable} of {total} managers answer, but {required} did not in time"
            );
        }
        let unreachable = self.unreachable.join(", ");
        write!(
            f,
            "{reachable} of {total} managers answer and {required} are needed; no answer from: {unreachable}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Member;

    fn group(reachable: &[bool]) -> Vec<MemberState> {
        let state = |(n, reachable): (usize, &bool)| MemberState {
            member: Member { raft_id: n as u64, node_id: format!("m{n}"), addr: String::new() },
            voter: true,
            reachable: *reachable,
            is_leader: n == 0,
        };
        reachable.iter().enumerate().map(state).collect()
    }

    fn without(group: &[MemberState], nodes: &[&str]) -> Removal {
        Removal::new(group, |m| nodes.contains(&m.member.node_id.as_str()))
    }

    #[test]
    fn removal_displays_counts_before_and_after() {
        let removal = without(&group(&[true, true, false]), &["m1"]);
        assert!(!removal.keeps_quorum());
        assert_eq!(
            removal.to_string(),
            "3 managers, 2 reachable, quorum 2: after this 2 managers, quorum 2, reachable 1"
        );
        let last = without(&group(&[true]), &["m0"]);
        assert!(!last.keeps_quorum());
        assert_eq!(
            last.to_string(),
            "1 manager, 1 reachable, quorum 1: after this 0 managers, no quorum"
        );
    }

    #[test]
    fn removal_keeps_quorum_if_majority_remains_reachable() {
        // (who answers, who goes, whether that is allowed)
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
            let removal = without(&group(reachable), removed);
            assert_eq!(removal.keeps_quorum(), allowed, "{removal}");
        }
    }

    #[test]
    fn learners_are_not_counted() {
        let mut members = group(&[true, true, true]);
        members[2].voter = false;
        let removal = without(&members, &["m2"]);
        assert_eq!((removal.managers, removal.remaining, removal.keeps_quorum()), (2, 2, true));
    }

    #[test]
    fn distinguishes_slow_quorum_from_lost_quorum() {
        let late = QuorumStatus { reachable: 2, unreachable: vec!["m3"] };
        assert_eq!(late.to_string(), "2 of 3 managers answer, but 2 did not in time");
        let lost = QuorumStatus { reachable: 1, unreachable: vec!["m2", "m3"] };
        assert_eq!(
            lost.to_string(),
            "1 of 3 managers answer and 2 are needed; no answer from: m2, m3"
        );
    }
}
