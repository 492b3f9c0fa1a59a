//! The reasons for which a node that is down is expected to return with its disk. An automatic
//! failover that would lose writes waits for such a node, and so does a replica with an anonymous
//! volume. See `docs/design/standby.md`.

use std::time::Duration;

use swarm_api::text::duration;
use swarm_api::time::UnixTime;
use swarm_api::{Node, NodeRole, Volume};

use crate::orchestrate::clock_skew::timeout_start;
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;

/// Time for which the managers wait for the other nodes after a cold start.
const BOOT_TIMEOUT: Duration = Duration::from_secs(600);

/// Reason to wait for a node. The message follows the node's name.
#[derive(Debug, thiserror::Error)]
pub enum PlannedAbsence {
    #[error("was shut down, and the last refresh did not complete")]
    Shutdown,
    #[error("is being upgraded")]
    Upgrade,
    #[error("has stopped its daemon on request")]
    DaemonStop,
    #[error("gets {} to boot, because the managers have restarted", duration::format(BOOT_TIMEOUT))]
    ColdStart,
}

/// Returns the reason to wait for the volume's node. Returns `None` if the node has disappeared
/// without notice, or if a failover would lose nothing.
pub(super) fn find(
    pass: &Pass<'_>,
    volume: &Volume,
    wakeup: &mut WakeupTime,
) -> Option<PlannedAbsence> {
    let owner = pass.owner_of(volume)?;
    if volume.has_up_to_date_standby() {
        return None;
    }

    if owner.is_shutting_down() {
        return Some(PlannedAbsence::Shutdown);
    }
    // The stop of the old daemon is announced, but the new one can register and then crash.
    if is_upgrading(pass, owner) {
        return Some(PlannedAbsence::Upgrade);
    }
    if owner.is_daemon_stopping() {
        return Some(PlannedAbsence::DaemonStop);
    }

    // A refresh that began after the managers' restart shows that the node has survived that event.
    // So does a change of an anonymous volume, which follows a report.
    let seen_at = match &volume.anonymous {
        Some(_) => volume.meta.as_ref()?.updated_at?,
        None => volume.standby.as_ref()?.captured_at?,
    };
    let restarted_at = majority_start_time(pass).filter(|time| *time > UnixTime::from(seen_at))?;
    let deadline = timeout_start(pass, restarted_at) + BOOT_TIMEOUT;
    if deadline <= pass.now {
        return None;
    }
    wakeup.request_at(deadline);
    Some(PlannedAbsence::ColdStart)
}

fn is_upgrading(pass: &Pass<'_>, node: &Node) -> bool {
    let upgrade = pass.view.cluster().and_then(|cluster| cluster.upgrade.as_ref());
    upgrade.is_some_and(|upgrade| upgrade.installs.iter().any(|install| install.node_id == node.id))
}

/// Returns the latest time since which most managers have started. If the daemons of three managers
/// started yesterday, at 9:00 and at 9:01, that is 9:00.
fn majority_start_time(pass: &Pass<'_>) -> Option<UnixTime> {
    let mut start_times: Vec<Option<UnixTime>> = Vec::new();
    for manager in pass.all_nodes().filter(|node| node.role() == NodeRole::Manager) {
        let started_at = manager.status.as_ref().and_then(|status| status.daemon_started_at);
        start_times.push(started_at.map(UnixTime::from));
    }

    start_times.sort();
    *start_times.iter().rev().nth(start_times.len() / 2)?
}
