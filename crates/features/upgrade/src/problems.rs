//! Reports an upgrade, a rollback or a reboot that has stopped, and an upgrade that was not finalized.

use swarm_api::UpgradeState;
use swarm_api::cluster::version::MinorVersion;
use swarm_api::time::UnixTime;
use swarm_control::cluster_version::check_finalize;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use crate::control::stored_upgrade;
use crate::reboot::stored_reboot;

const UPGRADE_FAILED: Kind =
    Kind::new("upgrade-failed", Severity::Warning, "An upgrade or its rollback has stopped.");
const UPGRADE_NOT_FINALIZED: Kind = Kind::new(
    "upgrade-not-finalized",
    Severity::Note,
    "All nodes run a newer minor version than the cluster, so the next one would not start.",
);

pub(crate) struct FailedUpgrade;

impl Check<View> for FailedUpgrade {
    fn kinds(&self) -> &'static [Kind] {
        &[UPGRADE_FAILED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        let Some(upgrade) = stored_upgrade(view) else { return };
        if upgrade.state() != UpgradeState::Failed {
            return;
        }

        let cause = format!("the change to {} stopped: {}", upgrade.to_version, upgrade.error);
        let remedy = "resolve the cause and repeat the command, or run 'swarmctl cluster upgrade \
                      rollback'";
        report.add(&UPGRADE_FAILED, Object::only("upgrade"), cause, remedy);
    }
}

pub(crate) struct PendingFinalization;

impl Check<View> for PendingFinalization {
    fn kinds(&self) -> &'static [Kind] {
        &[UPGRADE_NOT_FINALIZED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        let Ok(change) = check_finalize(view, MinorVersion::of_binary()) else { return };
        if change.from == change.to {
            return;
        }

        let cause =
            format!("all nodes run {}, but the cluster version is {}", change.to, change.from);
        let remedy = "run 'swarmctl cluster upgrade finalize' when you no longer need a rollback";
        report.add(&UPGRADE_NOT_FINALIZED, Object::only("upgrade"), cause, remedy);
    }
}

const REBOOT_FAILED: Kind =
    Kind::new("reboot-failed", Severity::Warning, "A rolling reboot has stopped.");

pub(crate) struct FailedReboot;

impl Check<View> for FailedReboot {
    fn kinds(&self) -> &'static [Kind] {
        &[REBOOT_FAILED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        let reboot = stored_reboot(view).filter(|reboot| reboot.state() == UpgradeState::Failed);
        let Some(reboot) = reboot else { return };

        let remedy = "resolve the cause and reboot the nodes that 'swarmctl cluster reboot status' \
                      lists as waiting, or run 'swarmctl cluster reboot cancel'";
        let cause = format!("it has stopped: {}", reboot.error);
        report.add(&REBOOT_FAILED, Object::only("reboot"), cause, remedy).since(reboot.ended_at);
    }
}
