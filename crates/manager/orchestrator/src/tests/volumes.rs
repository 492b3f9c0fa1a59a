//! Managed volumes: helpers shared by the placement, operation and property tests.

use swarm_api::{
    CopyRef, InventoryStatus, LocalVolume, Volume, VolumeCondition, VolumeOperation,
    VolumeOperationKind as Kind, VolumePhase, VolumeStage,
};
use swarm_spec::mount;

use super::*;

mod adoption;
mod disruption;
mod effects;
mod model;
mod moves;
mod operations;
mod placement;
mod planned;
mod property;
mod rebuild;
mod replica;
mod sharing;
mod snapshots;
mod standby;

/// Adds a mount in `--mount` syntax, without the target.
fn add_mount(spec: &mut ServiceSpec, options: &str) {
    let mounts = &mut task_template(spec).container.as_mut().unwrap().mounts;
    mounts.push(mount::parse_csv(&format!("target=/m{},{options}", mounts.len())).unwrap());
}

fn constrain(spec: &mut ServiceSpec, constraint: &str) {
    task_template(spec).placement.get_or_insert_default().constraints = vec![constraint.into()];
}

fn never_restart(spec: &mut ServiceSpec) {
    let condition = swarm_api::RestartCondition::None.into();
    set_restart_policy(spec, RestartPolicy { condition, ..Default::default() });
}

/// Sets the standby policy of the first mount: refreshes every 10s, and a max-loss of 70s. The
/// service is a singleton if `failover` is `auto`.
fn set_standby(spec: &mut ServiceSpec, failover: &str) {
    let task = task_template(spec);
    task.singleton |= failover == "auto";

    let labels = &mut task.container.as_mut().unwrap().mounts[0].volume_labels;
    for (key, value) in [("every", "10s"), ("max-loss", "70s"), ("failover", failover)] {
        labels.insert(format!("swarm.standby.{key}"), value.into());
    }
}

/// Returns a cluster with nodes `a`, `b` and `c`, in which service `db` runs on `a` with volume
/// `data`.
fn world_with_db(change: impl Fn(&mut ServiceSpec) + Sync) -> World {
    let mut world = World::new(&["a"]);
    world.create_service("db", 1, |spec| {
        with_volume(spec);
        change(spec);
    });
    world.converge();
    ["b", "c"].iter().for_each(|node| world.add_node(node));
    world
}

impl World {
    fn volume(&self, name: &str) -> Volume {
        self.store.view().by_name::<Volume>(name).cloned().unwrap()
    }

    fn edit_volume(&self, name: &str, edit: impl Fn(&mut Volume) + Sync) {
        self.edit::<Volume>(&self.volume(name).id, edit);
    }

    fn scale(&self, service: &str, replicas: u64) {
        let mode = service_spec::Mode::Replicated(ReplicatedMode { replicas });
        self.update_service(service, |spec| spec.mode = Some(mode));
    }

    /// Creates an operation as the control API does.
    fn start_operation(&self, name: &str, kind: Kind, node: &str) {
        self.edit_volume(name, |volume| {
            volume.operation = Some(VolumeOperation {
                id: format!("op{}", volume.version()),
                kind: kind.into(),
                node_id: node.into(),
                generation: if kind.creates_generation() {
                    volume.allocate_generation()
                } else {
                    0
                },
                target: "s3".into(),
                started_at: Some(self.now.into()),
                ..Default::default()
            });
        });
    }

    fn report_stage(&self, name: &str, stage: VolumeStage) {
        self.edit_volume(name, |volume| {
            let progress = volume.operation.as_mut().unwrap().progress.get_or_insert_default();
            progress.set_stage(stage);
            progress.error = if stage == VolumeStage::Failed { "disk full" } else { "" }.into();
        });
    }

    fn report_refresh(&self, name: &str, stage: VolumeStage) {
        self.edit_volume(name, |volume| {
            let refresh = volume.standby.as_mut().unwrap().refresh.as_mut().unwrap();
            let progress = refresh.progress.get_or_insert_default();
            progress.set_stage(stage);
            progress.error = if stage == VolumeStage::Failed { "disk full" } else { "" }.into();
        });
    }

    /// Abandons the volume as the control API does.
    fn abandon(&self, name: &str) {
        self.edit_volume(name, |volume| {
            volume.retire_all_copies(self.now);
            volume.generation = volume.allocate_generation();
            volume.set_condition(VolumeCondition::New);
        });
    }

    fn report_volume(&self, node: &str, local: LocalVolume) {
        self.edit::<Node>(node, |n| n.volumes = vec![local.clone()]);
    }

    /// Converges the tasks while volume operations make no progress.
    fn converge_tasks(&mut self) {
        for _ in 0..6 {
            self.run_passes();
            self.run_tasks();
        }
    }

    /// Brings the operation on the volume into the finalizing phase and lets the tasks stop.
    fn finalize(&mut self, name: &str) {
        self.converge_tasks();
        self.report_stage(name, VolumeStage::AwaitingStop);
        self.converge_tasks();
        assert_eq!(self.phase(name), VolumePhase::Finalizing);
    }

    /// Returns the phase of the current or last operation.
    fn phase(&self, name: &str) -> VolumePhase {
        let volume = self.volume(name);
        volume.operation.as_ref().or(volume.history.last()).unwrap().phase()
    }

    fn running_nodes(&self, service: &str) -> Vec<String> {
        let running =
            self.active_tasks(service).into_iter().filter(|t| t.state() == TaskState::Running);
        running.map(|task| task.node_id).collect()
    }

    fn pending_message(&self, service: &str) -> String {
        let pending =
            self.active_tasks(service).into_iter().find(|t| t.state() == TaskState::Pending);
        pending.expect("a task should be pending").status.unwrap().message
    }

    /// Asserts that the service has one live task, which runs on `node` with the current copy of
    /// `data`.
    #[track_caller]
    fn assert_runs_on(&self, service: &str, node: &str) {
        let (tasks, volume) = (self.active_tasks(service), self.volume("data"));
        assert_eq!(self.running_nodes(service), [node], "{tasks:#?}");
        assert_eq!((tasks.len(), volume.node_id.as_str()), (1, node));
        assert!(tasks[0].volumes.contains(&volume.binding()), "{tasks:#?}");
    }
}
