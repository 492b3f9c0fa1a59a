//! Backup schedules with a manual clock.

use std::time::UNIX_EPOCH;

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::*;
use swarm_control::volume::health;
use swarm_controller::changes::wait_for_change;
use swarm_orchestrator::testing::{World, annotations, task_template};
use swarm_spec::mount;
use tokio_util::sync::CancellationToken;

use super::plan::{MAX_OPERATIONS_PER_NODE, RETRY_DELAYS};
use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const NANOSECOND: Duration = Duration::from_nanos(1);
const START: UnixTime = UnixTime::EPOCH;

/// Returns a cluster with the volumes `names` on node `a`, which are backed up hourly and verified
/// daily.
fn world(names: &[&str]) -> World {
    let world = World::new(&["a"]);
    let target = BackupTarget { name: "s3".into(), ..BackupTarget::default() };
    world.edit::<Cluster>("cluster", |cluster| cluster.backup_targets = vec![target.clone()]);
    for name in names {
        let labels = ["target=s3", "schedule=0 * * * *", "verify=30 0 * * *", "keep=1"];
        let labels = labels.map(|label| format!("volume-label=swarm.backup.{label}")).join(",");
        let mount = mount::parse_csv(&format!("src={name},target=/data,{labels}")).unwrap();
        world.create_service(name, 1, |spec| {
            task_template(spec).container.as_mut().unwrap().mounts.push(mount.clone());
        });
        world.create(Volume {
            id: (*name).into(),
            annotations: annotations(name),
            node_id: "a".into(),
            condition: VolumeCondition::Present.into(),
            ..Volume::default()
        });
    }
    world
}

fn volume(world: &World) -> Volume {
    world.store.view().get::<Volume>(Id::new("data")).unwrap().clone()
}

/// Runs a check at `now` and returns the kinds of the operations in progress.
fn check_at(world: &World, now: UnixTime) -> Vec<&'static str> {
    let clock = Clock::new(move || now.into());
    futures::executor::block_on(check(&world.store, &clock)).unwrap();
    let view = world.store.view();
    view.all::<Volume>().filter_map(|v| Some(v.operation.as_ref()?.kind().noun())).collect()
}

fn end(world: &World, phase: VolumePhase, now: UnixTime) {
    world.edit::<Volume>("data", |volume| volume.end_operation(phase, "", now));
}

#[test]
fn nothing_expires_until_a_backup_is_verified() {
    let world = world(&["data"]);
    check_at(&world, START + NANOSECOND);
    assert_eq!(check_at(&world, START + HOUR), ["backup"]);
    assert_eq!(volume(&world).operation.unwrap().retention, None);
    end(&world, VolumePhase::Succeeded, START + HOUR);

    world.edit::<Volume>("data", |volume| volume.verified_backup_id = "aa1".into());
    assert_eq!(check_at(&world, START + 2 * HOUR), ["backup"]);
    assert_eq!(volume(&world).operation.unwrap().retention.unwrap().last, 1);
}

#[test]
fn missed_backups_are_overdue_and_run_once() {
    let world = world(&["data"]);
    assert!(check_at(&world, START + NANOSECOND).is_empty());
    let version = world.store.view().version();
    world.set_node_state("a", NodeState::NodeDown);
    assert!(check_at(&world, START + 5 * HOUR).is_empty());
    assert_eq!(world.store.view().version(), version + 1, "waiting should not write");
    let problems = health::backup_problems(&volume(&world), START + 5 * HOUR);
    assert!(
        matches!(&problems[..], [p] if p.starts_with("the backup is overdue by 4h")),
        "{problems:?}"
    );
    world.set_node_state("a", NodeState::NodeReady);
    assert_eq!(check_at(&world, START + 5 * HOUR), ["backup"]);
    end(&world, VolumePhase::Succeeded, START + 5 * HOUR);
    assert!(check_at(&world, START + 6 * HOUR - NANOSECOND).is_empty());
    assert_eq!(check_at(&world, START + 6 * HOUR), ["backup"]);
}

#[test]
fn failed_backup_is_retried_a_limited_number_of_times() {
    let world = world(&["data"]);
    check_at(&world, START + NANOSECOND);
    let mut now = START + HOUR;
    for delay in RETRY_DELAYS {
        assert_eq!(check_at(&world, now), ["backup"]);
        end(&world, VolumePhase::Failed, now);
        now += delay;
        assert!(check_at(&world, now - NANOSECOND).is_empty());
    }
    assert_eq!(check_at(&world, now), ["backup"]);
    end(&world, VolumePhase::Failed, now);
    assert!(check_at(&world, START + 2 * HOUR - NANOSECOND).is_empty());
}

#[test]
fn backward_clock_step_does_not_delay_a_retry() {
    let world = world(&["data"]);
    check_at(&world, START + NANOSECOND);
    assert_eq!(check_at(&world, START + HOUR), ["backup"]);
    let failed_at = START + HOUR + HOUR / 4;
    end(&world, VolumePhase::Failed, failed_at);

    // The step is shorter than the delay, so the clock passes the time of the failure again.
    let (now, source) = tokio::sync::watch::channel(failed_at - RETRY_DELAYS[0] / 2);
    let clock = Clock::new(move || (*source.borrow()).into());
    futures::executor::block_on(check(&world.store, &clock)).unwrap();
    assert_eq!(volume(&world).operation, None);

    now.send_modify(|now| *now += RETRY_DELAYS[0]);
    futures::executor::block_on(check(&world.store, &clock)).unwrap();
    assert!(volume(&world).operation.is_some());
}

#[test]
fn verification_starts_after_the_first_backup_and_ends_with_the_policy() {
    let world = world(&["data"]);
    check_at(&world, START + NANOSECOND);
    assert_eq!(volume(&world).backup.unwrap().next_verify_at, None);
    world.edit::<Volume>("data", |volume| {
        let status = volume.backup.as_mut().unwrap();
        (status.target, status.last) = ("s3".into(), Some(Backup::default()));
    });
    check_at(&world, START + 2 * NANOSECOND);
    assert_eq!(check_at(&world, START + HOUR / 2), ["verification"]);
    assert_eq!(volume(&world).operation.unwrap().source_volume, "data");
    end(&world, VolumePhase::Succeeded, START + HOUR / 2);
    world.remove::<Service>("data");
    assert!(check_at(&world, START + 48 * HOUR).is_empty());
    assert!(health::backup_problems(&volume(&world), START + 96 * HOUR).is_empty());
}

#[test]
fn limits_concurrent_operations_per_node() {
    let world = world(&["data", "logs", "mail", "wiki"]);
    check_at(&world, START + NANOSECOND);
    assert_eq!(check_at(&world, START + HOUR).len(), MAX_OPERATIONS_PER_NODE);
    end(&world, VolumePhase::Succeeded, START + HOUR);
    assert_eq!(check_at(&world, START + HOUR + NANOSECOND).len(), MAX_OPERATIONS_PER_NODE);
    assert_eq!(volume(&world).operation, None);
}

#[tokio::test(start_paused = true)]
async fn loop_starts_the_backup_at_its_due_time() {
    let (world, start) = (world(&["data"]), tokio::time::Instant::now());
    let clock = Clock::new(move || UNIX_EPOCH + start.elapsed());
    let (mut commits, cancel) = (world.store.subscribe(), CancellationToken::new());
    let mut controllers = swarm_controller::Controllers::default();
    controllers.add(BackupScheduler { store: world.store.clone(), clock: clock.clone() });
    let task = tokio::spawn(controllers.run(
        world.store.clone(),
        clock,
        Default::default(),
        cancel.clone(),
    ));
    let has_started =
        |change: &Change| change.object::<Volume>().is_some_and(|v| v.operation.is_some());
    let started = wait_for_change(&mut commits, has_started);
    tokio::time::timeout(Duration::from_secs(3602), started).await.unwrap();
    assert!(start.elapsed() >= Duration::from_secs(3600));
    cancel.cancel();
    task.await.unwrap();
}
