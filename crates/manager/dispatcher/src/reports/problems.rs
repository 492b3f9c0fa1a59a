//! The problems that nodes report in their heartbeats. A report lasts no longer than its session.

use std::time::Duration;

use swarm_api::time::UnixTime;
use swarm_api::{Node, ProblemReport};
use swarm_problem::node::{MAX_REPORT_AGE, NODE_DOWN, NODE_NOT_REPORTING, incoming};
use swarm_problem::{Object, Report};
use swarm_raft_store::View;
use tokio::time::Instant;

use crate::Dispatcher;
use crate::session::Session;
use crate::session::{cluster_revert, wrong_clocks};

/// Stores the report in the node's session, replacing the previous one.
pub(crate) fn record(session: &Session, report: &ProblemReport, now: UnixTime) {
    let problems = incoming(&report.problems, &session.node_id, now);
    *session.problems.lock() = Some((Instant::now(), problems));
}

impl Dispatcher {
    /// Returns the problems of all nodes. A node without a recent report is unknown.
    pub fn node_problems(&self, view: &View) -> Report {
        let now = self.shared.clock.now();
        let mut report = Report::default();
        wrong_clocks::report(view, &mut report);
        cluster_revert::report(view, &mut report);

        for node in view.all::<Node>() {
            self.shared.machines.report_clone(node, &mut report);

            let session = self.shared.sessions.get(node.id());
            // Take the problems of a recent report. For any other node, find how long it has been
            // silent, which is unknown if it has never reported.
            let silence = match session.and_then(|session| session.problems.lock().clone()) {
                Some((received_at, problems)) if received_at.elapsed() < MAX_REPORT_AGE => {
                    report.problems.extend(problems);
                    continue;
                }
                Some((received_at, _)) => received_at.elapsed(),
                None => Duration::ZERO,
            };

            let object = Object { name: node.trusted_name().into(), ..Object::of(node) };
            let cause = "the leader has no recent results of its checks";
            report
                .add(&NODE_NOT_REPORTING, object, cause, "run 'swarmctl doctor' on that node")
                .since(Some((now - silence).into()))
                .caused_by(&NODE_DOWN, node.id());
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_api::Problem;
    use swarm_orchestrator::testing::World;
    use swarm_rpc::HeartbeatRequest;
    use swarm_rpc::dispatcher_server::Dispatcher as _;

    use super::*;
    use crate::testing::{request_from, start_dispatcher};

    #[tokio::test(start_paused = true)]
    async fn heartbeats_alone_leave_a_node_unknown() {
        let world = World::unversioned(&["n1"]);
        let running = start_dispatcher(&world.store);
        let agent = running.open_session("n1").await;
        let first = || running.dispatcher.node_problems(&world.store.view()).problems.remove(0);
        assert_eq!(first().code, NODE_NOT_REPORTING.code);

        let forged = Problem { node_id: "n2".into(), ..Problem::default() };
        let heartbeat = HeartbeatRequest {
            session_id: agent.session_id.clone(),
            problems: Some(ProblemReport { problems: vec![forged] }),
            ..HeartbeatRequest::default()
        };
        running.dispatcher.heartbeat(request_from("n1", heartbeat)).await.unwrap();
        assert_eq!(first().node_id, "n1");

        for _ in 0..MAX_REPORT_AGE.as_secs() {
            tokio::time::advance(Duration::from_secs(1)).await;
            running.heartbeat(&agent).await.unwrap();
        }
        assert_eq!(first().code, NODE_NOT_REPORTING.code);
    }
}
