//! Notification targets: detection, queuing and delivery to a fake receiver.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_control::ControlContext;
use swarm_control::testing::*;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::Transaction;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::delivery::Delivery;
use crate::target;
use crate::{SendError, WebhookSender, queue};

/// Time after which every retry has been attempted. The clock of these tests is paused.
const SETTLE: Duration = Duration::from_secs(600);

#[derive(Default)]
struct FakeReceiver {
    failure: Mutex<Option<SendError>>,
    attempts: Mutex<Vec<Notification>>,
}

impl WebhookSender for FakeReceiver {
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

impl FakeReceiver {
    fn take_names(&self) -> Vec<String> {
        self.attempts.lock().drain(..).map(|notification| notification.name).collect()
    }
}

const BACKUP_FAILED: Kind =
    Kind::new("backup-failed", Severity::Error, "").notifies(EventType::BackupFailed);

/// Represents the check of another feature.
struct FailedBackups;

impl Check<View> for FailedBackups {
    fn kinds(&self) -> &'static [Kind] {
        &[BACKUP_FAILED]
    }

    fn check(&self, view: &View, _: UnixTime, report: &mut Report) {
        for volume in view.all::<Volume>() {
            let cause =
                format!("the last backup failed: {}", volume.backup.as_ref().unwrap().error);
            report.add(&BACKUP_FAILED, Object::named("volume", volume.name()), cause, "");
        }
    }
}

fn checks() -> swarm_problem::Checks<View> {
    let mut checks = swarm_manager::problems::core_checks();
    checks.add(FailedBackups);
    checks
}

/// Runs the leader's components until the result is dropped.
fn lead(context: &ControlContext, receiver: &Arc<FakeReceiver>) -> JoinSet<()> {
    let (store, clock) = (context.store.clone(), context.clock.clone());
    let delivery =
        Delivery { store: store.clone(), clock: clock.clone(), sender: receiver.clone() };
    let mut controllers = swarm_controller::Controllers::default();
    controllers.add(delivery);
    controllers.add(queue::Detector {
        store: store.clone(),
        clock: clock.clone(),
        checks: checks(),
    });

    let mut tasks = JoinSet::new();
    tasks.spawn(controllers.run(store, clock, Default::default(), Default::default()));
    tasks
}

async fn create_target(context: &ControlContext, events: &[EventType]) {
    let url = "https://chat.example/token".into();
    let request = CreateNotificationTargetRequest {
        name: "ops".into(),
        endpoint: Some(WebhookEndpoint { url, ..Default::default() }),
        events: events.iter().map(|event| (*event).into()).collect(),
        ..Default::default()
    };
    target::create(context, &checks(), request).await.unwrap();
}

async fn target(context: &ControlContext) -> NotificationTarget {
    let request = ListNotificationTargetsRequest {};
    target::list(context, request).await.unwrap().targets.remove(0)
}

async fn set_node(context: &ControlContext, id: &str, state: NodeState) {
    let status = Some(NodeStatus { state: state.into(), ..Default::default() });
    let write = |tx: &mut Transaction| match tx.view().get::<Node>(Id::new(id)).cloned() {
        Some(node) => tx.update(Node { status: status.clone(), ..node }),
        None => tx.create(Node { id: id.into(), status: status.clone(), ..Default::default() }),
    };
    context.store.transact(UnixTime::EPOCH, write).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_problem_is_sent_once_across_leader_changes() {
    let (context, receiver) = (test_context().await, Arc::<FakeReceiver>::default());
    set_node(&context, "old", NodeState::NodeDown).await;
    create_target(&context, &[]).await;
    assert_eq!(target(&context).await.endpoint, None);
    // The problem begins while no leader is running.
    set_node(&context, "w1", NodeState::NodeDown).await;
    for expected in [&["w1"][..], &[]] {
        let _leader = lead(&context, &receiver);
        sleep(SETTLE).await;
        assert_eq!(receiver.take_names(), expected);
    }
    let _leader = lead(&context, &receiver);
    for state in [NodeState::NodeReady, NodeState::NodeDown] {
        set_node(&context, "w1", state).await;
        sleep(SETTLE).await;
    }
    assert_eq!(receiver.take_names(), ["w1"]);
}

#[tokio::test(start_paused = true)]
async fn outage_is_retried_with_backoff_and_rejection_is_not() {
    let (context, receiver) = (test_context().await, Arc::<FakeReceiver>::default());
    create_target(&context, &[EventType::NodeDown]).await;
    *receiver.failure.lock() = Some(SendError::Unavailable("connection refused".into()));
    let _leader = lead(&context, &receiver);
    set_node(&context, "w1", NodeState::NodeDown).await;
    sleep(SETTLE).await;
    assert_eq!(receiver.take_names().len(), 10);
    assert_eq!(
        crate::problems::Deliveries.problems(&context.store.view(), UnixTime::EPOCH).len(),
        1
    );
    let request = TestNotificationTargetRequest { target: "ops".into() };
    let error = target::test(&context, request).await.unwrap_err();
    assert_eq!(error.to_string(), "failed to notify ops: connection refused");

    for index in 0..limits::MAX_PENDING_NOTIFICATIONS {
        set_node(&context, &format!("n{index}"), NodeState::NodeDown).await;
    }
    sleep(SETTLE).await;
    let full = target(&context).await;
    assert_eq!((full.pending.len(), full.dropped), (limits::MAX_PENDING_NOTIFICATIONS, 1));
    receiver.take_names();
    *receiver.failure.lock() = Some(SendError::Rejected("400".into()));
    sleep(SETTLE).await;
    assert_eq!(receiver.take_names().len(), limits::MAX_PENDING_NOTIFICATIONS);
    assert!(target(&context).await.pending.is_empty());
}

#[tokio::test(start_paused = true)]
async fn only_selected_events_are_sent() {
    let (context, receiver) = (test_context().await, Arc::<FakeReceiver>::default());
    create_target(&context, &[EventType::BackupFailed]).await;
    let _leader = lead(&context, &receiver);
    set_node(&context, "w1", NodeState::NodeDown).await;
    let backup = Some(BackupStatus { error: "no space\nleft".into(), ..Default::default() });
    let volume =
        Volume { id: "v".into(), annotations: annotations("db"), backup, ..Default::default() };
    context.store.transact(UnixTime::EPOCH, |tx| tx.create(volume.clone())).await.unwrap();
    sleep(SETTLE).await;
    let summaries: Vec<String> =
        receiver.attempts.lock().iter().map(Notification::summary).collect();
    assert_eq!(summaries, ["volume db: the last backup failed: no space\\nleft"]);
}
