//! The time that an upgrade gives daemons to restart. See `docs/design/upgrades.md`.

use std::time::Duration;

use crate::generated::{Cluster, Node};
use crate::time::UnixTime;

/// Time from the start of a batch until its restart deadline.
pub const RESTART_TIMEOUT: Duration = Duration::from_secs(180);

impl Cluster {
    /// Returns the time from `now` until the restart deadline, or zero if none is ahead.
    pub fn restart_time_left(&self, now: UnixTime) -> Duration {
        let deadline = self.upgrade.as_ref().and_then(|upgrade| upgrade.restart_deadline);
        deadline.map_or(now, UnixTime::from).saturating_duration_since(now)
    }

    /// Returns whether an upgrade explains the absence of `node`. A daemon that restarts closes its
    /// session, so a silent node that is still ready has failed.
    pub fn awaits_restart_of(&self, node: &Node, now: UnixTime) -> bool {
        let mut installs = self.upgrade.iter().flat_map(|upgrade| &upgrade.installs);
        installs.any(|install| install.node_id == node.id)
            && !node.is_ready()
            && !self.restart_time_left(now).is_zero()
    }
}
