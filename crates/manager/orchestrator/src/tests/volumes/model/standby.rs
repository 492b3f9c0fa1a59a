//! Standby refreshes and failover in the model. A failover may return older data, but only an
//! earlier state of the current data, within `max-loss` unless a user asked for it, and with one
//! writer.

use std::time::Duration;

use super::*;
use crate::lease::{LEASE_DURATION, is_singleton};

/// The limit that [`set_standby`] declares.
const MAX_LOSS: Duration = Duration::from_secs(70);

impl Model {
    /// Completes the refresh in progress if both of its nodes are up.
    pub(super) fn run_standby_refresh(&mut self) {
        let Some(volume) = self.volume() else { return };
        let Some(standby) = &volume.standby else { return };
        let has_refresh = volume.active_operations().any(|op| op.kind() == Kind::Standby);
        if !has_refresh || !self.is_up(&volume.node_id) || !self.is_up(&standby.node_id) {
            return;
        }

        let source = self.disks[&volume.node_id].active.clone();
        let Some(source) = source.filter(|copy| copy.is(&volume.id, volume.generation)) else {
            return self.world.report_refresh("data", VolumeStage::Failed);
        };

        let sealed = &mut self.disks.get_mut(&standby.node_id).unwrap().sealed;
        sealed.retain(|copy| !copy.is(&volume.id, standby.generation));
        sealed.push(DiskCopy { generation: standby.generation, ..source });
        self.world.report_refresh("data", VolumeStage::Finished);
    }

    /// Fails the failover in progress if the standby copy is not on its disk.
    pub(super) fn verify_standby(&self, volume: &Volume) {
        let standby = volume.standby.as_ref().unwrap();
        let mut sealed = self.disks[&standby.node_id].sealed.iter();
        if !sealed.any(|copy| copy.is(&volume.id, standby.generation)) {
            self.world.report_stage("data", VolumeStage::Failed);
        }
    }

    /// Checks the failover that has turned `before` into `volume`, and lets tasks see its data.
    pub(super) fn accept_failover(&mut self, before: &Volume, volume: &Volume) {
        let is_automatic = before.operation.as_ref().unwrap().automatic;
        self.assert_no_writer(before, is_automatic);

        let source = before.standby.as_ref().unwrap().generation;
        let disk = &self.disks[&volume.node_id];
        let mut copies = disk.sealed.iter().chain(&disk.active);
        let copy = copies.find(|c| c.is(&volume.id, source) || c.is(&volume.id, volume.generation));
        let content = copy.unwrap().content;

        let loss = self.acceptable.iter().filter_map(|&latest| self.loss(latest, content)).min();
        let limit = if is_automatic { MAX_LOSS } else { Duration::MAX };
        assert!(
            loss.is_some_and(|loss| loss <= limit),
            "failover to {content} instead of {:?} loses {loss:?}",
            self.acceptable
        );
        self.acceptable.insert(content);
    }

    /// Returns the period of the writes that led from `earlier` to `latest`, if any did.
    fn loss(&self, latest: u64, earlier: u64) -> Option<Duration> {
        let mut loss = Duration::ZERO;
        let mut content = latest;
        while content != earlier {
            let &(replaced, written_at) = self.writes.get(&content)?;
            loss = self.writes[&latest].1.saturating_duration_since(written_at);
            content = replaced;
        }
        Some(loss)
    }

    /// Asserts that no task can write to the copy that `volume` had before its failover. Only a user
    /// may vouch for a task without a lease.
    fn assert_no_writer(&self, volume: &Volume, is_automatic: bool) {
        let owner = self.world.get_node(&volume.node_id);
        let since = owner.status.as_ref().and_then(|status| status.since).map(UnixTime::from);
        let is_expired = since.is_some_and(|since| since + LEASE_DURATION <= self.world.now);

        for task in self.world.store.view().all::<Task>() {
            if task.state() == TaskState::Running && task.volumes.contains(&volume.binding()) {
                let has_stopped = if is_singleton(task) { is_expired } else { !is_automatic };
                assert!(owner.is_down() && has_stopped, "{} may still write", task.slot_name());
            }
        }
    }
}

proptest! {
    #![proptest_config(config_with_cases(48))]
    #[test]
    fn failover_loses_only_recent_writes(events in prop::collection::vec(event(), 1..40)) {
        let mut model = Model::new();
        model.apply_and_settle(Event::Standby("auto"));
        for event in events {
            model.apply(event);
        }
        model.apply(Event::Run(STEPS_TO_SETTLE));
    }
}

#[test]
fn service_survives_the_loss_of_two_nodes_in_turn() {
    let mut model = Model::new();
    model.apply_and_settle(Event::Standby("auto"));
    for _ in 0..2 {
        let lost = model.owner();
        model.apply_and_settle(Event::NodeDown(lost));
        assert!(model.is_serving() && model.owner() != lost);
    }
}

#[test]
fn recovery_is_a_conflict_only_if_it_undoes_a_failover() {
    for has_failed_over in [false, true] {
        let mut model = Model::new();
        model.apply_and_settle(Event::Standby("manual"));
        model.apply_and_settle(Event::SaveSnapshot);
        let old_owner = model.owner();
        if has_failed_over {
            model.apply(Event::NodeDown(old_owner));
            model.apply_and_settle(Event::Failover);
            model.apply(Event::NodeUp(old_owner));
        }

        model.apply_and_settle(Event::RecoverSnapshot);
        assert_eq!(model.is_serving(), !has_failed_over);
    }
}
