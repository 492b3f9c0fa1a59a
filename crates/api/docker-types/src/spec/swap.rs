//! The swap settings of a task. Docker has them in `Resources`, and the cluster API among the
//! container's cgroup settings.

use super::task::TaskSpec;
use crate::wire::decode::{DecodeError, Result};

impl TaskSpec {
    /// Adds the swap settings to `Resources`, for a response.
    pub(crate) fn copy_swap_to_resources(&mut self) {
        let cgroup = self.container.as_ref().and_then(|container| container.cgroup.0.as_ref());
        let Some(cgroup) = cgroup.map(|cgroup| &cgroup.0) else { return };

        if cgroup.swap_bytes.is_some() || cgroup.memory_swappiness.is_some() {
            let resources = self.resources.get_or_insert_default();
            resources.swap_bytes = cgroup.swap_bytes;
            resources.memory_swappiness = cgroup.memory_swappiness.map(i64::from);
        }
    }

    /// Applies the swap settings in the `Resources` of a request.
    pub(super) fn move_swap_to_cgroup(&mut self) -> Result<()> {
        let (Some(resources), Some(container)) = (&self.resources, &mut self.container) else {
            return Ok(());
        };

        if let Some(bytes) = resources.swap_bytes {
            container.cgroup.0.get_or_insert_default().0.swap_bytes = Some(bytes);
        }

        // -1 stands for the default.
        if let Some(swappiness) = resources.memory_swappiness {
            if !(-1..=100).contains(&swappiness) {
                let message = format!("MemorySwappiness must be from -1 to 100, got {swappiness}");
                return Err(DecodeError::Invalid(message));
            }
            let cgroup = container.cgroup.0.get_or_insert_default();
            cgroup.0.memory_swappiness = u32::try_from(swappiness).ok();
        }
        Ok(())
    }

    /// Removes the swap settings from a stored spec, so that an update does not inherit them from
    /// it. A client that knows them omits them only to clear them.
    pub fn forget_swap(&mut self) {
        let cgroup = self.container.as_mut().and_then(|container| container.cgroup.0.as_mut());
        if let Some(cgroup) = cgroup {
            cgroup.0.swap_bytes = None;
            cgroup.0.memory_swappiness = None;
        }
    }
}
