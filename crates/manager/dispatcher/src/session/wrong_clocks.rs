//! Finds the nodes whose clocks are so wrong that certificates fail. `doctor` cannot connect to
//! such a node to compare the clocks, but its session may be older than the error.

use std::time::Duration;

use swarm_api::Node;
use swarm_api::id::IdBuf;
use swarm_api::text::duration;
use swarm_ca::MAX_SKEW;
use swarm_problem::node::CLOCK_SKEW;
use swarm_problem::{Object, Report};
use swarm_raft_store::View;

use crate::Dispatcher;

impl Dispatcher {
    /// Returns the managers that should lead instead of this one, because a majority of `voters`
    /// shares their time and contradicts this clock. Empty if there is no such majority.
    pub fn voters_with_better_clock(&self, voters: &[IdBuf<Node>]) -> Vec<IdBuf<Node>> {
        let mut skews = Vec::new();
        for id in voters {
            let session = self.shared.sessions.get(id);
            skews.push(session.and_then(|session| *session.skew_ms.lock()));
        }

        let mut better = Vec::new();
        for (id, skew) in voters.iter().zip(&skews) {
            if skew.is_some_and(|skew| outvotes_leader(skew, &skews)) {
                better.push(id.clone());
            }
        }
        better
    }
}

/// Returns whether a majority of all `voters` is far from the leader's clock and close to that of
/// the `candidate`. Any two majorities overlap, so the candidate cannot be outvoted in turn.
fn outvotes_leader(candidate: i64, voters: &[Option<i64>]) -> bool {
    let supporters = voters.iter().flatten().filter(|skew| {
        let from_leader = Duration::from_millis(skew.unsigned_abs());
        let from_candidate = Duration::from_millis(skew.abs_diff(candidate));
        from_leader > MAX_SKEW && from_candidate < MAX_SKEW / 2
    });
    supporters.count() > voters.len() / 2
}

/// Reports the nodes that disagree with the majority, which can include the leader.
pub(crate) fn report(view: &View, report: &mut Report) {
    let mut nodes: Vec<&Node> = view.all::<Node>().filter(|node| node.is_ready()).collect();
    nodes.sort_by_key(|node| skew_ms(node));

    // In a tie, the clock that is closer to the leader's is taken for the correct one.
    let middle = [nodes.get(nodes.len().saturating_sub(1) / 2), nodes.get(nodes.len() / 2)];
    let median = middle.into_iter().flatten().min_by_key(|node| skew_ms(node).unsigned_abs());
    let Some(median) = median else { return };

    for node in &nodes {
        let difference = Duration::from_secs(skew_ms(node).abs_diff(skew_ms(median)) / 1000);
        if difference <= MAX_SKEW {
            continue;
        }

        let direction = if skew_ms(node) > skew_ms(median) { "ahead of" } else { "behind" };
        let cause = format!(
            "its clock is {} {direction} that of node {}, so certificates can be rejected",
            duration::format(difference),
            median.trusted_name()
        );
        let object = Object { name: node.trusted_name().into(), ..Object::of(*node) };
        report.add(&CLOCK_SKEW, object, cause, "synchronize all nodes with the same time server");
    }
}

/// Returns how far the node's clock is ahead of the leader's.
fn skew_ms(node: &Node) -> i64 {
    node.status.as_ref().map_or(0, |status| status.clock_skew_ms)
}

#[cfg(test)]
mod tests {
    use swarm_orchestrator::testing::World;

    use super::*;

    const WEEK_MS: i64 = 7 * 24 * 3600 * 1000;

    fn blamed(skews: [i64; 3]) -> Vec<String> {
        let world = World::unversioned(&["a", "b", "c"]);
        for (id, skew) in ["a", "b", "c"].into_iter().zip(skews) {
            world.edit::<Node>(id, |node| node.status.get_or_insert_default().clock_skew_ms = skew);
        }

        let mut found = Report::default();
        report(&world.store.view(), &mut found);
        found.problems.iter().map(|problem| problem.object_id().to_owned()).collect()
    }

    #[test]
    fn only_a_majority_that_agrees_outvotes_the_leader() {
        for skew in [-58 * WEEK_MS, -10 * WEEK_MS, 10 * WEEK_MS] {
            let other = Some(skew);
            assert!(outvotes_leader(skew, &[None, other, Some(skew + 5000)]));
            assert!(!outvotes_leader(0, &[Some(0), other, other]));

            assert!(!outvotes_leader(skew, &[Some(0), other]), "a tie");
            assert!(!outvotes_leader(skew, &[None, None, other]), "silent voters count");
            assert!(!outvotes_leader(skew, &[Some(0), other, Some(2 * skew)]), "all differ");
        }
        assert!(!outvotes_leader(0, &[Some(0)]), "a sole manager");
        assert!(!outvotes_leader(3_600_000, &[Some(0), Some(3_600_000), Some(3_600_000)]));
    }

    #[test]
    fn successor_is_never_outvoted() {
        let successors = |clocks: [i64; 3], leader: i64| {
            let skews = clocks.map(|clock| Some(clock - leader));
            clocks.into_iter().filter(move |clock| outvotes_leader(clock - leader, &skews))
        };

        for second in -60..60 {
            for third in -60..60 {
                let clocks = [0, second * 3_600_000, third * 3_600_000];
                for successor in successors(clocks, 0) {
                    assert_eq!(successors(clocks, successor).count(), 0, "{clocks:?}");
                }
            }
        }
    }

    #[test]
    fn blames_the_minority_even_if_it_is_the_leader() {
        assert_eq!(blamed([0, 0, WEEK_MS]), ["c"]);
        assert_eq!(blamed([0, -WEEK_MS, -WEEK_MS - 1000]), ["a"]);
        assert_eq!(blamed([0, -WEEK_MS, WEEK_MS]), ["b", "c"]);
        assert!(blamed([0, 0, 3_600_000]).is_empty());
    }
}
