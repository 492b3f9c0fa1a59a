//! Tests of the planner. A node's name gives its role: `l` leader, `f` follower, `w` worker.

use swarm_api::{Annotations, VolumeOperation};

use super::*;

const OLD: &str = "0.1.0";
const NEW: &str = "0.2.0";

/// Parses names such as `f1`. The suffix `+` marks the new version, and `!` an unhealthy node.
fn nodes(text: &str) -> Vec<Member> {
    let mut members = Vec::new();
    for word in text.split(' ') {
        let name = word.trim_end_matches(['+', '!']);
        let role = match &name[..1] {
            "l" => Role::Leader,
            "f" => Role::Follower,
            _ => Role::Worker,
        };
        let version = Some(version(if word.contains('+') { NEW } else { OLD }));
        let is_healthy = !word.contains('!');
        members.push(Member { id: name.into(), name: name.into(), role, version, is_healthy });
    }
    members
}

fn version(text: &str) -> Version {
    text.parse().unwrap()
}

fn ids(text: &str) -> Vec<String> {
    text.split(' ').map(String::from).collect()
}

fn upgrade() -> ClusterUpgrade {
    ClusterUpgrade { from_version: OLD.into(), to_version: NEW.into(), ..Default::default() }
}

fn cluster_with(state: UpgradeState) -> Cluster {
    let upgrade = Some(ClusterUpgrade { state: state.into(), ..upgrade() });
    Cluster { upgrade, ..Cluster::default() }
}

fn reversed() -> ClusterUpgrade {
    rollback(&cluster_with(UpgradeState::Completed), "r".into()).unwrap()
}

fn step(upgrade: &ClusterUpgrade, members: &str) -> Step {
    next_step(upgrade, &nodes(members), &Circumstances::default())
}

fn stalled() -> Circumstances {
    Circumstances { stalled_for: STALL_TIMEOUT, ..Circumstances::default() }
}

/// Runs the plan to its end, and returns its steps.
fn simulate(upgrade: &ClusterUpgrade, mut members: Vec<Member>) -> Vec<String> {
    let mut log = Vec::new();
    for _ in 0..100 {
        match next_step(upgrade, &members, &Circumstances::default()) {
            Step::Install(ids) => {
                for member in members.iter_mut().filter(|member| ids.contains(&member.id)) {
                    member.version = Some(version(&upgrade.to_version));
                }
                log.push(ids.join(" "));
            }
            Step::TransferLeadership(ids) => {
                for member in members.iter_mut().filter(|member| member.is_manager()) {
                    member.role = if member.id == ids[0] { Role::Leader } else { Role::Follower };
                }
                log.push("transfer".into());
            }
            Step::Complete => return log,
            other => panic!("{other:?} after {log:?}"),
        }
    }
    panic!("the plan does not end: {log:?}");
}

#[test]
fn upgrades_followers_then_the_former_leader_then_growing_batches_of_workers() {
    let steps = simulate(&upgrade(), nodes("w1 l f1 f2 w2 w3 w4 w5 w6 w7"));
    assert_eq!(steps, ["f1", "f2", "transfer", "l", "w1", "w2 w3", "w4 w5 w6 w7"]);
}

#[test]
fn rolls_back_workers_before_managers() {
    let steps = simulate(&reversed(), nodes("l+ f1+ f2+ w1+ w2+ w3"));
    assert_eq!(steps, ["w1 w2", "f1", "f2", "transfer", "l"]);
}

#[test]
fn only_manager_upgrades_itself() {
    assert_eq!(simulate(&upgrade(), nodes("l w1")), ["l", "w1"]);
}

#[test]
fn any_leader_continues_with_the_remaining_nodes() {
    assert_eq!(simulate(&upgrade(), nodes("l+ f1 f2+ w1")), ["f1", "w1"]);
    assert_eq!(simulate(&upgrade(), nodes("l f1+ f2+ w1+")), ["transfer", "l"]);
    assert_eq!(simulate(&upgrade(), nodes("l+ w1+ w2 w3 w4")), ["w2 w3", "w4"]);
}

#[test]
fn announced_batches_are_limited_and_match_the_steps() {
    let workers: Vec<String> = (0..60).map(|index| format!("w{index}")).collect();
    let members = nodes(&format!("l {}", workers.join(" ")));

    let announced: Vec<usize> = batches(&members, NEW, false).iter().map(Vec::len).collect();
    assert_eq!(announced, [1, 1, 2, 4, 8, 16, 16, 13]);

    let steps = simulate(&upgrade(), members);
    let executed: Vec<usize> = steps.iter().map(|step| step.split(' ').count()).collect();
    assert_eq!(executed, announced);
}

#[test]
fn unhealthy_node_pauses_and_then_stops_an_upgrade() {
    for members in ["l f1 f2! w1", "l f1 f2 w1!", "l+ w1+! w2", "l+ w1+!"] {
        assert_eq!(step(&upgrade(), members), Step::Wait, "{members}");
    }

    let step = next_step(&upgrade(), &nodes("l w1!"), &stalled());
    assert_eq!(step, Step::Fail("not all nodes are ready and reachable (w1)".into()));
}

#[test]
fn failed_leadership_transfer_stops_an_upgrade() {
    let step = next_step(&upgrade(), &nodes("l f1+"), &stalled());
    assert!(matches!(step, Step::Fail(_)), "{step:?}");
}

#[test]
fn rollback_skips_unhealthy_workers_but_does_not_complete_without_them() {
    assert_eq!(step(&reversed(), "l+ w1+! w2+"), Step::Install(ids("w2")));
    assert_eq!(step(&reversed(), "l+ w1+! w2"), Step::Install(ids("l")));
    assert_eq!(step(&reversed(), "l w1+! w2"), Step::Wait);
    assert_eq!(step(&reversed(), "l w1! w2"), Step::Complete);
}

#[test]
fn rollback_reports_a_failed_worker_after_all_other_nodes() {
    let skipped = BTreeMap::from([("w1".to_owned(), "w1: rejected".to_owned())]);
    let circumstances = Circumstances { skipped, ..Circumstances::default() };
    let step = |members: &str| next_step(&reversed(), &nodes(members), &circumstances);

    assert_eq!(step("l+ w1+ w2+"), Step::Install(ids("w2")));
    assert_eq!(step("l+ w1+ w2"), Step::Install(ids("l")));
    assert_eq!(step("l w1+ w2"), Step::Fail("w1: rejected".into()));
    // The admin has reinstalled or removed the worker in the meantime.
    assert_eq!(step("l w1 w2"), Step::Complete);
    assert_eq!(step("l w2"), Step::Complete);
}

#[test]
fn rollback_restarts_no_manager_while_another_is_down() {
    assert_eq!(step(&reversed(), "l+ f1+ f2+! w1+"), Step::Install(ids("w1")));
    assert_eq!(step(&reversed(), "l+ f1+ f2+! w1"), Step::Wait);
    assert_eq!(step(&reversed(), "l+ f1 f2!"), Step::Wait);
}

#[test]
fn first_failed_install_stops_the_upgrade() {
    let install = |id: &str| NodeInstall { attempt_id: id.into(), ..NodeInstall::default() };
    let mut upgrade = ClusterUpgrade { installs: vec![install("a"), install("b")], ..upgrade() };

    finish_install(&mut upgrade, &install("a"), &Err("first".into()));
    assert_eq!(upgrade.installs, [install("b")]);
    finish_install(&mut upgrade, &install("b"), &Err("second".into()));
    assert_eq!(step(&upgrade, "l+ w1"), Step::Fail("first".into()));
}

#[test]
fn rollback_of_a_running_upgrade_outlasts_its_installs() {
    let install = NodeInstall { attempt_id: "a".into(), ..NodeInstall::default() };
    let running = ClusterUpgrade { installs: vec![install.clone()], ..upgrade() };
    let cluster = Cluster { upgrade: Some(running), ..Cluster::default() };

    let mut rollback = rollback(&cluster, "r".into()).unwrap();
    assert_eq!(rollback.installs.len(), 1);
    finish_install(&mut rollback, &install, &Err("crashed".into()));
    assert_eq!(step(&rollback, "l+ w1"), Step::Install(ids("l")));
}

#[test]
fn failover_stops_an_upgrade_but_not_a_rollback() {
    let at = |seconds| UnixTime::EPOCH + Duration::from_secs(seconds);
    let volume = |name: &str, phase: VolumePhase, ended_at: UnixTime| {
        let kind = VolumeOperationKind::Failover.into();
        let mut volume = Volume {
            annotations: Some(Annotations { name: name.into(), ..Annotations::default() }),
            operation: Some(VolumeOperation { kind, ..VolumeOperation::default() }),
            ..Volume::default()
        };
        volume.end_operation(phase, "", ended_at);
        volume
    };
    let volumes = [
        volume("earlier", VolumePhase::Succeeded, at(99)),
        volume("canceled", VolumePhase::Canceled, at(101)),
        volume("db", VolumePhase::Succeeded, at(101)),
    ];
    let upgrade = upgrade();
    let failed_over = failed_over_volumes(volumes.iter(), Some(at(100)));
    let circumstances = Circumstances { failed_over, ..Circumstances::default() };

    for members in ["l+ w1", "l+ w1+"] {
        let step = next_step(&upgrade, &nodes(members), &circumstances);
        assert!(matches!(step, Step::Fail(error) if error.starts_with("volume db failed over")));
    }
    assert_eq!(next_step(&reversed(), &nodes("l+ w1+"), &circumstances), Step::Install(ids("w1")));
}

#[test]
fn repeated_rollback_keeps_its_direction() {
    let failed = ClusterUpgrade { error: "x".into(), ..reversed() };
    let cluster = Cluster { upgrade: Some(failed), ..Cluster::default() };
    assert_eq!(rollback(&cluster, "r".into()), Ok(reversed()));
    assert_eq!(reversed().to_version, OLD);
}

#[test]
fn rollback_needs_an_upgrade_that_was_not_finalized() {
    let error = |cluster: &Cluster| rollback(cluster, "r".into()).unwrap_err();
    assert_eq!(error(&Cluster::default()), PlanError::NoUpgrade);
    assert_eq!(error(&cluster_with(UpgradeState::Finalized)), PlanError::Finalized(NEW.into()));

    // The upgrade failed, and the admin completed and finalized it manually.
    let raised = Cluster { cluster_version: "0.2".into(), ..cluster_with(UpgradeState::Failed) };
    assert!(matches!(error(&raised), PlanError::Skew(VersionError::TooOld { .. })));
}

#[test]
fn upgrade_starts_from_one_version_or_continues_a_failed_one() {
    let failed = cluster_with(UpgradeState::Failed);
    for (members, to) in [("l w1", NEW), ("l w1", "0.1.1"), ("l+ w1", NEW)] {
        assert_eq!(check_upgrade(&failed, &nodes(members), &version(to)), Ok(version(OLD)));
    }
}

#[test]
fn upgrade_rejects_unsuitable_versions() {
    let error = |members: &str, to: &str| {
        check_upgrade(&Cluster::default(), &nodes(members), &version(to)).unwrap_err()
    };
    assert!(matches!(error("l w1", "0.3.0"), PlanError::Skew(VersionError::TooNew { .. })));
    assert!(matches!(error("l+ w1+", "0.3.0"), PlanError::Skew(VersionError::TooNew { .. })));
    assert!(matches!(error("l+ w1", OLD), PlanError::Downgrade { .. }));
    assert!(matches!(error("l+ w1+", "0.2.0-rc.1"), PlanError::Downgrade { .. }));
    assert_eq!(error("l+ w1", "0.2.1"), PlanError::MixedVersions("0.1.0, 0.2.0".into()));
    assert_eq!(error("l w1", OLD), PlanError::UpToDate(version(OLD)));
}

#[test]
fn upgrade_needs_an_idle_and_healthy_cluster() {
    let error = |cluster: &Cluster, members: &str| {
        check_upgrade(cluster, &nodes(members), &version(NEW)).unwrap_err()
    };
    assert_eq!(error(&cluster_with(UpgradeState::Running), "l"), PlanError::Running(NEW.into()));
    assert_eq!(error(&Cluster::default(), "l f1! w1!"), PlanError::Unhealthy("f1, w1".into()));
}

#[test]
fn record_stays_while_it_has_a_restart_deadline() {
    let recent = ClusterUpgrade { restart_deadline: Some(UnixTime::EPOCH.into()), ..reversed() };
    assert_eq!(check_removable(&recent), Err(PlanError::LeasesExtended));
    assert_eq!(check_removable(&reversed()), Ok(()));
}
