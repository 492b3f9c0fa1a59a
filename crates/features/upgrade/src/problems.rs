//! Reports an upgrade or a rollback that has stopped.

use swarm_api::UpgradeState;
use swarm_api::time::UnixTime;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use crate::control::stored_upgrade;

const UPGRADE_FAILED: Kind =
    Kind::new("upgrade-failed", Severity::Warning, "An upgrade or its rollback has stopped.");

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
