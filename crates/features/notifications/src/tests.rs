//! Notification targets: detection, queuing and delivery to a fake receiver.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_control::ControlContext;
use swarm_control::testing::*;
use swarm_problem::node::{NODE_DOWN, NODE_NOT_REPORTING};
use swarm_problem::{CHECK_FAILED, Check, Kind, Object, Report, Severity};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::delivery::Delivery;
use crate::incident::{HOLD, MAINTENANCE_HOLD};
use crate::queue::Detector;
use crate::{NotificationSender, SendError, target};

/// Time in which a lasting problem is sent. The clock of these tests is paused.
const SETTLE: Duration = HOLD.saturating_add(Duration::from_secs(15));
/// Generated from the checks of the managers and the nodes.
const REFERENCE: &str = include_str!("../../../../docs/reference/problems.md");
const NOTHING: [&str; 0] = [];

#[derive(Default)]
struct FakeReceiver {
    failure: Mutex<Option<SendError>>,
    attempts: Mutex<Vec<Notification>>,
}

impl NotificationSender for FakeReceiver {
    fn send<'a>(
        &'a self,
        _: &'a NotificationTarget,
        sent: &'a Notification,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            self.attempts.lock().push(sent.clone());
            self.failure.lock().clone().map_or(Ok(()), Err)
        })
    }
}

struct Fixture {
    context: ControlContext,
    receiver: Arc<FakeReceiver>,
    /// The problems in addition to the nodes that are down.
    reported: Arc<Mutex<Report>>,
    leader: JoinSet<()>,
}

impl Fixture {
    async fn new(events: &[EventType]) -> Self {
        let mut fixture = Self::without_target().await;
        let events = events.iter().map(|event| (*event).into()).collect();
        fixture.create(CreateNotificationTargetRequest { events, ..webhook() }).await.unwrap();
        fixture.elect();
        fixture
    }

    async fn without_target() -> Self {
        let context = test_context().await;
        Self { context, receiver: Arc::default(), reported: Arc::default(), leader: JoinSet::new() }
    }

    async fn create(&self, request: CreateNotificationTargetRequest) -> Result<(), String> {
        let checks = swarm_manager::problems::core_checks();
        let created = target::create(&self.context, &checks, request).await;
        created.map(drop).map_err(|error| error.to_string())
    }

    /// Replaces the leader's controllers with new ones.
    fn elect(&mut self) {
        let store = self.context.store.clone();
        let clock = self.context.clock.clone();
        let reported = self.reported.clone();
        // Each check takes a blocking thread, and these tests scan thousands of times.
        let mut checks = swarm_problem::Checks::default();
        checks.add(swarm_control::node::problems::DownNodes);

        let mut controllers = swarm_controller::Controllers::default();
        controllers.add(Delivery {
            store: store.clone(),
            clock: clock.clone(),
            sender: self.receiver.clone(),
        });
        controllers.add(Detector::new(
            store.clone(),
            clock.clone(),
            checks,
            Box::new(move |_| reported.lock().clone()),
        ));

        self.leader = JoinSet::new();
        self.leader.spawn(controllers.run(store, clock, Default::default(), Default::default()));
    }

    /// Replaces the additional problems.
    fn report(&self, add: impl FnOnce(&mut Report)) {
        let mut report = Report::default();
        add(&mut report);
        *self.reported.lock() = report;
    }

    /// Waits, and returns the event and the code of each notification since the last call.
    async fn sent_within(&self, duration: Duration) -> Vec<String> {
        sleep(duration).await;
        let attempts = std::mem::take(&mut *self.receiver.attempts.lock());
        attempts.iter().map(|sent| format!("{} {}", sent.event().name(), sent.code)).collect()
    }

    async fn sent(&self) -> Vec<String> {
        self.sent_within(SETTLE).await
    }

    async fn target(&self) -> NotificationTarget {
        let request = ListNotificationTargetsRequest {};
        target::list(&self.context, request).await.unwrap().targets.remove(0)
    }

    async fn edit_node(&self, id: &str, edit: impl Fn(&mut Node) + Sync) {
        let write = |tx: &mut Transaction| {
            let stored = tx.view().get::<Node>(Id::new(id)).cloned();
            let exists = stored.is_some();
            let mut node = stored.unwrap_or_else(|| Node { id: id.into(), ..Node::default() });
            edit(&mut node);
            if exists { tx.update(node) } else { tx.create(node) }
        };
        self.context.store.transact(UnixTime::EPOCH, write).await.unwrap();
    }

    async fn set_node(&self, id: &str, state: NodeState) {
        self.edit_node(id, |node| node.status.get_or_insert_default().set_state(state)).await;
    }
}

fn webhook() -> CreateNotificationTargetRequest {
    let url = "https://chat.example/token".into();
    let endpoint = Some(WebhookEndpoint { url, ..Default::default() });
    CreateNotificationTargetRequest { name: "ops".into(), endpoint, ..Default::default() }
}

fn error(code: &'static str) -> Kind {
    Kind::new(code, Severity::Error, "")
}

fn service(id: &str) -> Object {
    Object { id: id.into(), ..Object::named("service", id) }
}

/// Adds a problem that `node_id` reports about itself.
fn add_of_node(report: &mut Report, code: &'static str, object: Object, node_id: &str) {
    report.add(&error(code), object, "cause", "remedy");
    report.problems.last_mut().unwrap().node_id = node_id.into();
}

#[tokio::test(start_paused = true)]
async fn every_continuously_checked_problem_is_delivered_and_resolved() {
    use Severity::{Error, Event, Note, Unknown, Warning};
    let fixture = Fixture::new(&[]).await;

    let mut count = 0;
    for row in REFERENCE.lines().filter(|line| line.contains("| always |")) {
        let cells: Vec<&str> = row.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let code = cells[1];
        let mut severities = [Error, Warning, Unknown, Note, Event].into_iter();
        let severity = severities.find(|severity| severity.name() == cells[2]).unwrap();
        let event = if cells[4].is_empty() { "problem" } else { cells[4] };

        fixture.report(|report| {
            report.add(&Kind::new(code, severity, ""), service("web"), "cause", "remedy");
        });
        sleep(SETTLE).await;
        for sent in fixture.receiver.attempts.lock().iter() {
            assert_eq!(sent.text(), "service web: cause\nRemedy: remedy");
        }
        let mut sent = fixture.sent_within(Duration::ZERO).await;
        fixture.report(|_| {});
        sent.extend(fixture.sent().await);

        let expected = match severity {
            Note => vec![],
            Event => vec![format!("{event} {code}")],
            _ => vec![format!("{event} {code}"), format!("resolved {code}")],
        };
        assert_eq!(sent, expected);
        count += 1;
    }
    assert!(count > 80, "the reference lists only {count} codes");
}

#[tokio::test(start_paused = true)]
async fn start_and_end_are_each_sent_once_across_leader_changes() {
    let mut fixture = Fixture::new(&[]).await;
    assert_eq!(fixture.target().await.endpoint, None);

    for (state, expected) in
        [(NodeState::NodeDown, "node-down node-down"), (NodeState::NodeReady, "resolved node-down")]
    {
        fixture.set_node("w1", state).await;
        assert_eq!(fixture.sent_within(HOLD / 2).await, NOTHING);
        fixture.elect();
        assert_eq!(fixture.sent().await, [expected]);
        fixture.elect();
        assert_eq!(fixture.sent().await, NOTHING);
    }
}

#[tokio::test(start_paused = true)]
async fn brief_problem_and_brief_recovery_are_not_sent() {
    let fixture = Fixture::new(&[]).await;
    for (state, duration, count) in [
        (NodeState::NodeDown, HOLD / 2, 0),
        (NodeState::NodeReady, SETTLE, 0),
        (NodeState::NodeDown, SETTLE, 1),
        (NodeState::NodeReady, HOLD / 2, 0),
        (NodeState::NodeDown, SETTLE, 0),
    ] {
        fixture.set_node("w1", state).await;
        assert_eq!(fixture.sent_within(duration).await.len(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn consequence_is_sent_only_to_a_target_that_lacks_its_cause() {
    for (events, expected) in [
        (vec![], "node-down node-down"),
        (vec![EventType::DeployFailed], "deploy-failed service-degraded"),
    ] {
        let fixture = Fixture::new(&events).await;
        fixture.set_node("w1", NodeState::NodeDown).await;
        fixture.report(|report| {
            report
                .add(&error("service-degraded"), service("db"), "", "")
                .caused_by(&NODE_DOWN, "w1");
        });
        assert_eq!(fixture.sent().await, [expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_deployment_and_its_crash_loop_are_one_message() {
    let fixture = Fixture::new(&[]).await;
    for version in [1, 2] {
        fixture.report(|report| {
            let failed = Kind::new("deploy-failed", Severity::Event, "");
            report.add(&failed, service("web"), "", "").occurrence(version);
            report.add(&error("crash-loop"), service("web"), "", "");
        });
        assert_eq!(fixture.sent_within(HOLD / 2).await, ["deploy-failed deploy-failed"]);
        assert_eq!(fixture.sent().await, NOTHING);
    }

    fixture.report(|_| {});
    assert_eq!(fixture.sent().await, ["resolved deploy-failed"]);
}

#[tokio::test(start_paused = true)]
async fn job_that_fails_every_minute_is_one_message() {
    let fixture = Fixture::new(&[EventType::JobFailed]).await;
    let mut sent = Vec::new();
    for run in 1..5 {
        fixture.report(|report| {
            report.add(&error("job-failed"), service("cron"), "", "").occurrence(run);
        });
        sent.extend(fixture.sent().await);
    }
    assert_eq!(sent, ["job-failed job-failed"]);
}

#[tokio::test(start_paused = true)]
async fn problem_of_a_node_ends_only_with_evidence() {
    let fixture = Fixture::new(&[]).await;
    fixture.set_node("w1", NodeState::NodeReady).await;
    for code in ["disk-low", "disk-full"] {
        fixture.report(|report| add_of_node(report, code, Object::only("disk"), "w1"));
        assert_eq!(fixture.sent().await, [format!("problem {code}")]);
    }

    fixture.report(|report| {
        let node = Object { id: "w1".into(), ..Object::only("node") };
        report.add(&NODE_NOT_REPORTING, node, "", "");
    });
    assert_eq!(fixture.sent().await, ["problem node-not-reporting"]);

    fixture.report(|_| {});
    assert_eq!(fixture.sent().await, ["resolved disk-full", "resolved node-not-reporting"]);
}

#[tokio::test(start_paused = true)]
async fn failed_check_neither_ends_nor_repeats_a_problem() {
    let fixture = Fixture::new(&[EventType::BackupFailed]).await;
    let mut sent = Vec::new();
    for kind in [error("backup-shrunk"), CHECK_FAILED, error("backup-shrunk")] {
        fixture.report(|report| {
            report.add(&kind, service("db"), "", "");
        });
        sent.extend(fixture.sent().await);
    }
    assert_eq!(sent, ["backup-failed backup-shrunk"]);
}

#[tokio::test(start_paused = true)]
async fn node_can_neither_flood_a_target_nor_claim_a_group() {
    let fixture = Fixture::new(&[]).await;
    fixture.report(|report| {
        for index in 0..100 {
            add_of_node(report, "node-down", Object::named("node", index.to_string()), "w1");
        }
    });
    assert_eq!(fixture.sent_within(SETTLE * 3).await, ["problem node-down"; 10]);
}

#[tokio::test(start_paused = true)]
async fn maintenance_is_silent_unless_the_node_stays_away() {
    fn drain(node: &mut Node) {
        node.spec.get_or_insert_default().set_availability(NodeAvailability::Drain);
    }
    fn shut_down(node: &mut Node) {
        node.description.get_or_insert_default().shutting_down = true;
    }

    let preparations: [fn(&mut Node); 2] = [drain, shut_down];
    for prepare in preparations {
        let fixture = Fixture::new(&[]).await;
        fixture.edit_node("w1", |node| node.set_role(NodeRole::Worker)).await;
        fixture.edit_node("w1", prepare).await;
        fixture.report(|report| {
            let failed = Kind::new("deploy-failed", Severity::Event, "");
            report.add(&failed, service("db"), "", "").occurrence(1).caused_by(&NODE_DOWN, "w1");
            report
                .add(&error("service-degraded"), service("db"), "", "")
                .caused_by(&NODE_DOWN, "w1");
        });
        assert_eq!(fixture.sent_within(SETTLE * 3).await, NOTHING);

        fixture.set_node("w1", NodeState::NodeDown).await;
        assert_eq!(fixture.sent_within(MAINTENANCE_HOLD - SETTLE).await, NOTHING);
        assert_eq!(fixture.sent_within(SETTLE * 2).await, ["node-down node-down"]);
    }

    let fixture = Fixture::new(&[]).await;
    fixture.edit_node("m1", drain).await;
    fixture.edit_node("m1", |node| node.set_role(NodeRole::Manager)).await;
    fixture.set_node("m1", NodeState::NodeDown).await;
    assert_eq!(fixture.sent().await, ["node-down node-down"], "a drained manager still votes");
}

#[tokio::test(start_paused = true)]
async fn message_omits_a_cause_that_quotes_a_command() {
    let fixture = Fixture::new(&[]).await;
    fixture.report(|report| {
        report
            .add(&error("crash-loop"), service("web"), "exec: \"hunter2\": not found", "fix it")
            .redacted("its tasks have exited");
    });
    sleep(SETTLE).await;
    fixture.report(|_| {});
    sleep(SETTLE).await;

    let texts: Vec<String> =
        fixture.receiver.attempts.lock().iter().map(Notification::text).collect();
    let start =
        "service web: its tasks have exited\nRemedy: fix it; 'swarmctl doctor' has the details";
    let end = "service web: resolved (was: its tasks have exited), because it was removed";
    assert_eq!(texts, [start, end]);
}

#[tokio::test(start_paused = true)]
async fn outage_is_retried_with_backoff_and_rejection_is_not() {
    let all_retries = Duration::from_secs(600);
    let fixture = Fixture::new(&[EventType::NodeDown]).await;
    *fixture.receiver.failure.lock() = Some(SendError::Unavailable("connection refused".into()));
    fixture.set_node("w1", NodeState::NodeDown).await;
    assert_eq!(fixture.sent_within(SETTLE + all_retries).await.len(), 10);

    let view: View = fixture.context.store.view();
    assert_eq!(crate::problems::Deliveries.problems(&view, UnixTime::EPOCH).len(), 1);
    let request = TestNotificationTargetRequest { target: "ops".into() };
    let error = target::test(&fixture.context, request).await.unwrap_err();
    assert_eq!(error.to_string(), "failed to notify ops: connection refused");

    for index in 0..limits::MAX_PENDING_NOTIFICATIONS {
        fixture.set_node(&format!("n{index}"), NodeState::NodeDown).await;
    }
    fixture.sent_within(all_retries).await;
    let full = fixture.target().await;
    assert_eq!((full.pending.len(), full.dropped), (limits::MAX_PENDING_NOTIFICATIONS, 1));

    *fixture.receiver.failure.lock() = Some(SendError::Rejected("400".into()));
    assert_eq!(fixture.sent_within(all_retries).await.len(), limits::MAX_PENDING_NOTIFICATIONS);
    assert!(fixture.target().await.pending.is_empty());
}

#[tokio::test(start_paused = true)]
async fn heartbeat_is_requested_every_minute_and_receives_no_problems() {
    let mut fixture = Fixture::without_target().await;
    let format = NotificationFormat::Heartbeat.into();
    fixture.create(CreateNotificationTargetRequest { format, ..webhook() }).await.unwrap();
    fixture.set_node("w1", NodeState::NodeDown).await;
    fixture.elect();

    assert_eq!(fixture.sent_within(Duration::from_secs(150)).await, ["test "; 3]);
    *fixture.receiver.failure.lock() = Some(SendError::Unavailable("404".into()));
    assert_eq!(fixture.sent_within(Duration::from_secs(120)).await.len(), 2);
    assert_eq!(fixture.target().await.error, "404");
}

#[tokio::test]
async fn rejects_settings_that_the_format_would_ignore() {
    let fixture = Fixture::without_target().await;
    let request = |format: NotificationFormat, endpoint: WebhookEndpoint| {
        let endpoint = Some(WebhookEndpoint { url: "https://example.com".into(), ..endpoint });
        CreateNotificationTargetRequest { format: format.into(), endpoint, ..webhook() }
    };
    let addresses = EmailSettings {
        from: "a@example.com".into(),
        to: vec!["b@example.com".into()],
        ..Default::default()
    };
    let email = WebhookEndpoint { email: Some(addresses), ..Default::default() };
    let signed = WebhookEndpoint { signing_secret: "key".into(), ..Default::default() };

    for (request, expected) in [
        (request(NotificationFormat::Slack, email.clone()), "require the payload email"),
        (request(NotificationFormat::Email, email), "expected smtp://HOST"),
        (request(NotificationFormat::Email, WebhookEndpoint::default()), "needs a sender"),
        (request(NotificationFormat::Heartbeat, signed), "only webhooks are signed"),
    ] {
        let error = fixture.create(request).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
