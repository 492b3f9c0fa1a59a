//! The driver's guarantees, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Annotations, Service, ServiceSpec};
use swarm_raft_store::{Change, Store, StoreError, View};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::{Controller, Controllers, FailureKind, JobError, Jobs, Next, Status, Statuses};

const SECOND: Duration = Duration::from_secs(1);

/// The key of each run.
type Log = Arc<Mutex<Vec<String>>>;

/// Has one job per service, which behaves as the name of the service says.
struct Scripted(Log);

impl Controller for Scripted {
    type Input = String;
    const NAME: &'static str = "scripted";
    const CONCURRENCY: usize = 2;

    fn is_relevant(change: &Change) -> bool {
        assert_ne!(change.object::<Service>().unwrap().spec_name(), "break-filter");
        true
    }

    fn inputs(&self, view: &View) -> Jobs<String> {
        assert!(view.by_name::<Service>("break-inputs").is_none());
        view.all::<Service>().map(|s| (s.id.clone(), s.spec_name().to_owned())).collect()
    }

    async fn run(&self, key: &str, name: String) -> Result<Next, JobError> {
        self.0.lock().push(key.to_owned());
        match name.as_str() {
            "panic" => panic!("bad data"),
            "hang" | "hang-too" => std::future::pending().await,
            "refused" | "denied" => Err(JobError::failed(name)),
            "deposed" => Err(StoreError::NotLeader { leader: None }.into()),
            _ => Ok(Next::on_change()),
        }
    }
}

/// Has a single job that takes five seconds and then pauses for as long.
struct Slow(Log);

impl Controller for Slow {
    type Input = ();
    const NAME: &'static str = "slow";

    fn is_relevant(_: &Change) -> bool {
        true
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    async fn run(&self, key: &str, (): ()) -> Result<Next, JobError> {
        self.0.lock().push(key.to_owned());
        sleep(5 * SECOND).await;
        Ok(Next::on_change().not_before(5 * SECOND))
    }
}

struct Fixture {
    store: Store,
    log: Log,
    statuses: Statuses,
    stop: CancellationToken,
}

impl Fixture {
    fn start<C: Controller>(new: fn(Log) -> C) -> Self {
        let store = Store::standalone();
        let log = Log::default();
        let statuses = Statuses::default();
        let stop = CancellationToken::new();

        let mut controllers = Controllers::default();
        controllers.add(new(log.clone()));
        tokio::spawn(controllers.run(
            store.clone(),
            Clock::system(),
            statuses.clone(),
            stop.clone(),
        ));
        Self { store, log, statuses, stop }
    }

    /// Creates or renames a service.
    async fn set(&self, id: &str, name: &str) {
        let write = self.store.transact(UnixTime::EPOCH, |tx| {
            let annotations = Some(Annotations { name: name.into(), ..Annotations::default() });
            let spec = Some(ServiceSpec { annotations, ..ServiceSpec::default() });
            match tx.view().get::<Service>(Id::new(id)).cloned() {
                Some(service) => tx.update(Service { spec, ..service }),
                None => tx.create(Service { id: id.into(), spec, ..Service::default() }),
            }
        });
        write.await.unwrap();
    }

    fn runs(&self, key: &str) -> usize {
        self.log.lock().iter().filter(|run| *run == key).count()
    }

    fn status(&self) -> Status {
        self.statuses.list().remove(0)
    }
}

#[tokio::test(start_paused = true)]
async fn panic_fails_only_its_job_and_backs_off() {
    let fixture = Fixture::start(Scripted);
    fixture.set("a", "panic").await;
    sleep(60 * SECOND).await;
    fixture.set("b", "fine").await;
    sleep(SECOND).await;

    assert!((5..=8).contains(&fixture.runs("a")));
    assert_eq!(fixture.runs("b"), 1);
    let failing = fixture.status().failing;
    assert_eq!(failing.len(), 1);

    let mut report = swarm_problem::Report::default();
    fixture.statuses.report(&mut report);
    assert_eq!(report.problems[0].code, "controller-failing");
    assert_eq!(report.problems[0].cause, "panicked: bad data");
}

#[tokio::test(start_paused = true)]
async fn reports_the_current_cause_until_the_job_succeeds() {
    let fixture = Fixture::start(Scripted);
    for cause in ["refused", "denied"] {
        fixture.set("a", cause).await;
        sleep(10 * SECOND).await;
        assert_eq!(fixture.status().failing[0].cause, cause);
        assert!(fixture.status().failing[0].needs_attention());
    }

    fixture.set("a", "fine").await;
    sleep(2 * SECOND).await;
    assert!(fixture.status().failing.is_empty());
}

#[tokio::test(start_paused = true)]
async fn hung_jobs_are_reported_and_do_not_block_others() {
    let fixture = Fixture::start(Scripted);
    for (id, name) in [("a", "hang"), ("b", "hang-too"), ("c", "fine")] {
        fixture.set(id, name).await;
    }
    sleep(SECOND).await;
    assert_eq!(fixture.runs("c"), 0);

    sleep(Scripted::TIMEOUT).await;
    assert_eq!(fixture.runs("c"), 1);
    assert_eq!(fixture.status().failing[0].kind, FailureKind::Timeout);
}

#[tokio::test(start_paused = true)]
async fn survives_panics_outside_jobs() {
    let fixture = Fixture::start(Scripted);
    for (name, failures, runs) in [("break-inputs", 1, 0), ("fine", 0, 1), ("break-filter", 1, 2)] {
        fixture.set("a", name).await;
        sleep(120 * SECOND).await;
        assert_eq!((fixture.status().failing.len(), fixture.runs("a")), (failures, runs), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn loss_of_leadership_is_not_a_failure() {
    let fixture = Fixture::start(Scripted);
    fixture.set("a", "deposed").await;
    sleep(10 * SECOND).await;
    assert!(fixture.runs("a") > 1);
    assert_eq!(fixture.status().failures, 0);

    fixture.stop.cancel();
    sleep(SECOND).await;
    assert!(fixture.statuses.list().is_empty());
}

#[tokio::test(start_paused = true)]
async fn changes_during_a_run_cause_one_more_after_the_pause() {
    let fixture = Fixture::start(Slow);
    for name in ["one", "two", "three"] {
        sleep(SECOND).await;
        fixture.set("a", name).await;
    }
    sleep(6 * SECOND).await;
    assert_eq!(fixture.runs(""), 1);

    sleep(3600 * SECOND).await;
    assert_eq!(fixture.runs(""), 2);
}
