//! Tasks with a static address. The previous task of the service has that address until its
//! replacement is allowed to start, so a replacement only fetches its images in advance, and
//! creates its sandbox and container when it starts.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::time::Duration;

use swarm_api::id::IdBuf;
use swarm_api::{Network, TaskState};
use tokio::time::timeout;

use super::ContainerController;
use crate::tasks::controller::StepError;

/// Maximum time to wait for the removal of the route to the previous task.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(10);

impl ContainerController {
    /// Returns the static IPv6 addresses by network ID.
    pub(super) fn static_ipv6(&self) -> BTreeMap<IdBuf<Network>, Ipv6Addr> {
        let configs = self.task.spec.iter().flat_map(|spec| &spec.networks);
        configs
            .filter_map(|config| Some((IdBuf::new(&config.target), config.static_ipv6()?)))
            .collect()
    }

    /// Returns whether the previous task may still use this task's static address. That is the case
    /// if this task was assigned with the desired state `Ready`, so that it may not start yet.
    pub(super) fn may_share_address_with_predecessor(&self) -> bool {
        self.has_static_address() && self.task.desired_state() == TaskState::Ready
    }

    /// Returns whether the container does not exist because `prepare` left its creation to `start`.
    pub(super) fn awaits_deferred_creation(&self) -> bool {
        self.has_static_address() && self.find_container().is_none()
    }

    /// Creates the container that was not created during the preparation.
    pub(super) async fn create_deferred(&self) -> Result<(), StepError> {
        let images = self.fetch_images().await?;
        self.wait_for_volume_handover().await;

        // This node may still route the address to the node of the previous task. Wait until the
        // networks have applied the current assignments, which remove that route.
        let latest = self.node.assignments.borrow().clone().unwrap_or_default();
        let mut applied = self.node.networks.applied();
        let routes_updated = async {
            let result = applied.wait_for(|applied| {
                applied.session_id == latest.session_id && applied.version >= latest.version
            });
            result.await.is_ok()
        };
        let _ = timeout(ROUTE_TIMEOUT, routes_updated).await;

        self.create_container(&images).await?;
        self.report_progress("starting the container");
        Ok(())
    }

    fn has_static_address(&self) -> bool {
        self.task.spec.as_deref().is_some_and(|spec| spec.has_static_address())
    }
}
