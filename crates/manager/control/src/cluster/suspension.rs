//! The credentials of a recovered cluster. Its state can predate a revocation, and nothing shows
//! whether it does. No credential of that state therefore works until an admin has confirmed it.

use swarm_access::error::ApiError;
use swarm_api::time::UnixTime;
use swarm_api::{ApiClient, ClientKind};
use swarm_raft_store::Transaction;
use swarm_rpc::{ResumeApiClientsRequest, ResumeApiClientsResponse, UpdateClusterRequest};

use crate::context::{ControlContext, stored_cluster};
use crate::sign_in::people;
use crate::stack::follow;

/// Replaces the join tokens, ends all sessions, and suspends the clients, users, providers and
/// followed stacks.
pub fn suspend_access(tx: &mut Transaction, now: UnixTime) -> Result<(), ApiError> {
    let mut cluster = stored_cluster(tx.view())?.clone();
    let both = UpdateClusterRequest {
        rotate_worker_token: true,
        rotate_manager_token: true,
        ..UpdateClusterRequest::default()
    };
    super::rotate_join_tokens(&mut cluster, &both)?;
    tx.update(cluster)?;

    follow::suspend_all(tx, now)?;
    people::revoke_all(tx, now)?;
    Ok(tx.update_clients(|client| {
        client.suspended |= !client.expired;
        client.expired = true;
    })?)
}

/// Fails if `client` is suspended. A user or a provider must not sign anyone in.
pub(crate) fn check_active(client: &ApiClient) -> Result<(), ApiError> {
    if !client.suspended {
        return Ok(());
    }

    let noun = if client.kind() == ClientKind::Provider { "identity provider" } else { "user" };
    Err(ApiError::Denied(format!(
        "{noun} {0} is suspended since the cluster was recovered: ask an admin to run 'swarmctl \
         client resume {0}'",
        client.name
    )))
}

/// Ends the suspension. A client whose date has passed in the meantime expires again.
pub(crate) async fn resume(
    context: &ControlContext,
    request: ResumeApiClientsRequest,
) -> Result<ResumeApiClientsResponse, ApiError> {
    let is_named = |client: &ApiClient, name: &String| client.id == *name || client.name == *name;
    let is_selected = |client: &ApiClient| {
        let mut names = request.clients.iter();
        client.suspended && (request.clients.is_empty() || names.any(|name| is_named(client, name)))
    };

    let written = context.write_idempotent(|tx| {
        for name in &request.clients {
            if !tx.view().clients().any(|client| is_named(client, name)) {
                return Err(ApiError::NotFound(format!("client {name} not found")));
            }
        }

        let selected = tx.view().clients().filter(|client| is_selected(client));
        let names: Vec<String> = selected.map(|client| client.name.clone()).collect();
        tx.update_clients(|client| {
            if is_selected(client) {
                client.suspended = false;
                client.expired = false;
            }
        })?;
        let is_resumed = |name: &String| request.clients.is_empty() || names.contains(name);
        follow::resume_recovered(context, tx, is_resumed)?;
        Ok(names)
    });
    Ok(ResumeApiClientsResponse { names: written.await?.unwrap_or_default() })
}

/// Describes a request for the audit log.
pub(crate) fn describe(request: &ResumeApiClientsRequest) -> String {
    match &request.clients[..] {
        [] => "all clients".to_owned(),
        names => format!("client {}", names.join(", ")),
    }
}
