//! Lets observers wait for the start of a container.
//!
//! Monitoring tools such as cAdvisor inspect a container once, as soon as its cgroup appears, and
//! ignore it if it is not running. The cgroup is created while the container is set up, which is
//! before its start.

use std::collections::HashSet;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use super::Engine;
use crate::{Owner, Phase};

/// Maximum time for which an observer waits.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// IDs of the containers that are being set up.
#[derive(Default)]
pub(super) struct SettingUp(watch::Sender<HashSet<String>>);

/// Removes a container from [`SettingUp`] on drop.
pub(super) struct SettingUpGuard<'a> {
    set: &'a SettingUp,
    id: String,
}

impl SettingUp {
    pub(super) fn insert(&self, id: &str) -> SettingUpGuard<'_> {
        self.0.send_if_modified(|ids| ids.insert(id.to_owned()));
        SettingUpGuard { set: self, id: id.to_owned() }
    }
}

impl Drop for SettingUpGuard<'_> {
    fn drop(&mut self) {
        self.set.0.send_if_modified(|ids| ids.remove(&self.id));
    }
}

impl Engine {
    /// Waits briefly if the container with this full ID is being set up, or if it is a standalone
    /// container that is about to start.
    pub async fn wait_for_pending_start(&self, id: &str) {
        let wait = async {
            let mut ids = self.inner.setting_up.0.subscribe();
            let _ = ids.wait_for(|ids| !ids.contains(id)).await;

            let Ok(entry) = self.find_entry(id) else { return };
            if entry.id == id && entry.record().spec.owner == Owner::User && entry.is_set_up() {
                let _ = entry.phase.subscribe().wait_for(|phase| *phase != Phase::Created).await;
            }
        };
        // After the timeout, the caller reports the current state.
        let _ = timeout(WAIT_TIMEOUT, wait).await;
    }
}
