//! Puts a volume back into use after its node was reverted to an older disk.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_rpc::{AcceptVolumeRequest, AcceptVolumeResponse};

use super::lookup;
use crate::context::ControlContext;

/// Accepts the older data as the current copy. Fails if the volume's node was not reverted.
pub async fn accept(
    context: &ControlContext,
    request: AcceptVolumeRequest,
) -> Result<AcceptVolumeResponse, ApiError> {
    context
        .write_idempotent(|tx| {
            let mut volume = lookup::managed(context, tx.view(), &request.volume)?;
            if !volume.is_reverted() {
                return Err(ApiError::Conflict(format!(
                    "volume {} has nothing to accept: its node was not reverted to an older disk",
                    volume.name()
                )));
            }

            // The older disk may have no copy at all, so the volume stays missing until its node
            // reports one.
            volume.reverted_generation = 0;
            Ok(tx.update(volume)?)
        })
        .await?;
    Ok(AcceptVolumeResponse {})
}
