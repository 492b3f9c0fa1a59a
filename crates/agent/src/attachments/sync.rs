//! The call that tells the managers of all guests. It names the list that it replaces, so that one that is overtaken by a later
//! one changes nothing.

use std::time::Duration;

use swarm_api::attachments_client::AttachmentsClient;
use swarm_api::{ContainerAttachment, SyncAttachmentsRequest, SyncAttachmentsResponse};
use tokio::time::timeout;
use tonic::Status;

use crate::session_state::Connection;

/// A manager that takes longer is asked again.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The first attempt may name an old list, and a call that was given up may come in between.
const MAX_ATTEMPTS: usize = 4;

/// What the managers know.
#[derive(Debug, Default)]
pub(super) struct SyncState {
    /// Number of their list.
    version: u64,
}

/// Replaces the managers' list by this one.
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
        let response = timeout(CALL_TIMEOUT, client.sync_attachments(request)).await;
        let timed_out = |_| Status::deadline_exceeded(format!("no answer within {CALL_TIMEOUT:?}"));
        let response = response.map_err(timed_out)??.into_inner();
        sync_state.version = response.version;
        if !response.outdated {
            return Ok(response);
        }
    }
    Err(Status::aborted("the managers' list of guests changes all the time"))
}
