//! The `SyncAttachments` call. Each request carries the version of the list that it replaces, so a
//! delayed request cannot overwrite a newer list.

use std::time::Duration;

use swarm_api::ContainerAttachment;
use swarm_rpc::attachments_client::AttachmentsClient;
use swarm_rpc::{SyncAttachmentsRequest, SyncAttachmentsResponse};
use tokio::time::timeout;
use tonic::Status;

use crate::session_state::Connection;

/// Timeout for a single call, after which it is retried.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of attempts. An attempt is rejected if its base version is outdated, which
/// happens after a restart, or if an earlier call that timed out is applied late.
const MAX_ATTEMPTS: usize = 4;

/// Last known state of the managers' attachment list.
#[derive(Debug, Default)]
pub(super) struct SyncState {
    /// Version of the list.
    version: u64,
}

/// Replaces the managers' attachment list for this node.
pub(super) async fn sync_attachments(
    connection: &Connection,
    sync_state: &mut SyncState,
    attachments: Vec<ContainerAttachment>,
) -> Result<SyncAttachmentsResponse, Status> {
    let mut client = AttachmentsClient::new(connection.channel.clone());
    for _ in 0..MAX_ATTEMPTS {
        let request = SyncAttachmentsRequest {
            base_version: sync_state.version,
            attachments: attachments.clone(),
        };
        let Ok(result) = timeout(CALL_TIMEOUT, client.sync_attachments(request)).await else {
            return Err(Status::deadline_exceeded(format!("no response within {CALL_TIMEOUT:?}")));
        };
        let response = result?.into_inner();

        sync_state.version = response.version;
        if !response.outdated {
            return Ok(response);
        }
    }

    Err(Status::aborted("too many concurrent updates to the attachment list"))
}
