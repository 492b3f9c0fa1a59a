//! Endpoint updates are coalesced while a large service starts, except for those that traffic
//! depends on.

use futures::FutureExt;
use swarm_api::assignment::Item;
use swarm_orchestrator::testing::on_network;

use super::streaming::AssignmentTable;
use super::*;

const NODES: usize = 20;
const TASKS: usize = 200;
/// Time between two status reports, in seconds. The interval between updates is 16 times as long.
const STEP: f64 = 0.01;

/// A service whose tasks are assigned but not started, and the assignments stream of one of its
/// nodes.
struct Rollout {
    world: World,
    tasks: Vec<String>,
    stream: ReceiverStream<Result<AssignmentsMessage, Status>>,
    table: AssignmentTable,
    _agent: Agent,
    _leader: TestDispatcher,
}

impl Rollout {
    async fn new() -> Self {
        let names: Vec<String> = (0..NODES).map(|number| format!("n{number}")).collect();
        let mut world = World::unversioned(&names.iter().map(String::as_str).collect::<Vec<_>>());
        world.create_network("app", |_| {});
        world.create_service("web", TASKS as _, |spec| on_network(spec, "app"));
        world.run_passes();
        let leader = start_dispatcher(&world.store);
        let agent = leader.open_session("n0").await;
        let mut stream = leader.assignments(&agent).await;
        let mut table = AssignmentTable::default();
        table.apply(stream.next().await.unwrap().unwrap());
        let tasks = world.tasks("web").into_iter().map(|task| task.id).collect();
        Self { world, tasks, stream, table, _agent: agent, _leader: leader }
    }

    /// Reports a task's state, and returns the number of ready backends in each update that follows
    /// within [`STEP`].
    async fn report(&mut self, task: usize, state: TaskState) -> Vec<usize> {
        self.world.report_state(&self.tasks[task], state);
        self.updates_within(STEP).await
    }

    async fn updates_within(&mut self, seconds: f64) -> Vec<usize> {
        sleep_secs(seconds).await;
        let mut counts = Vec::new();
        while let Some(Some(message)) = self.stream.next().now_or_never() {
            for key in self.table.apply(message.unwrap()) {
                if let Some(Item::Endpoint(endpoint)) = &self.table.items[&key].item {
                    counts.push(endpoint.backends.iter().filter(|backend| backend.ready).count());
                }
            }
        }
        counts
    }
}

#[tokio::test(start_paused = true)]
async fn progress_is_coalesced_between_first_and_last_task() {
    let mut rollout = Rollout::new().await;
    assert_eq!(rollout.report(0, TaskState::Starting).await, [0]);
    assert_eq!(rollout.report(0, TaskState::Running).await, [1]);
    let mut updates = 0;
    for task in 1..TASKS - 1 {
        updates += rollout.report(task, TaskState::Running).await.len();
    }
    assert!((10..=15).contains(&updates), "{updates} updates");
    assert_eq!(rollout.report(TASKS - 1, TaskState::Running).await, [TASKS]);
}

#[tokio::test(start_paused = true)]
async fn only_progress_is_delayed() {
    let mut rollout = Rollout::new().await;
    assert_eq!(rollout.report(0, TaskState::Running).await, [1]);
    assert!(rollout.report(1, TaskState::Running).await.is_empty());
    assert_eq!(rollout.updates_within(0.2).await, [2], "the delay is bounded");
    assert!(rollout.report(2, TaskState::Running).await.is_empty());
    assert!(rollout.report(3, TaskState::Running).await.is_empty());
    assert_eq!(rollout.report(0, TaskState::Failed).await, [3]);
    assert!(rollout.report(4, TaskState::Running).await.is_empty());
    // A task of another service may reuse an address, or depend on this service.
    rollout.world.create_service("client", 1, |_| {});
    assert_eq!(rollout.updates_within(STEP).await, [4]);
}
