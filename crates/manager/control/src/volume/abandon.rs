//! Abandons the current copy of a volume, so that its tasks start with an empty one.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_rpc::{AbandonVolumeRequest, AbandonVolumeResponse};

use super::{lookup, operation};
use crate::context::ControlContext;

/// Retires the current copy of a volume. Fails if that copy is available, unless forced, or may
/// still be in use.
pub async fn abandon(
    context: &ControlContext,
    request: AbandonVolumeRequest,
) -> Result<AbandonVolumeResponse, ApiError> {
    let now = context.clock.now();

    let volume = context
        .update_object(&request.volume, |tx| {
            let mut volume = lookup::managed(context, tx.view(), &request.volume)?;
            if operation::has_available_data(tx.view(), &volume) && !request.force {
                return Err(ApiError::Conflict(format!(
                    "volume {} is available on node {}: use --force to discard its data",
                    volume.name(),
                    volume.hostname
                )));
            }

            operation::check_not_served(tx.view(), &volume, request.node_is_off)?;
            operation::ensure_idle(&mut volume, now)?;
            volume.abandon(now);

            let id = volume.id().to_owned();
            tx.update(volume)?;
            Ok(id)
        })
        .await?;

    Ok(AbandonVolumeResponse { volume: Some(volume) })
}
