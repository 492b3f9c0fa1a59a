//! Users: invitations and passwords. Only the user ever knows the password.

use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use swarm_access::error::ApiError;
use swarm_api::id::random_id;
use swarm_api::sign_in::MIN_PASSWORD_LEN;
use swarm_api::time::{UnixTime, timestamp};
use swarm_api::{ApiClient, ClientKind, Cluster, UserCredential, name};
use swarm_raft_store::Transaction;
use swarm_rpc::audit::ObjectName;
use swarm_rpc::{InvitationResponse, InviteUserRequest, ResetUserRequest, SignInRequest};

use super::password::Hasher;
use super::{CENTURY, keys_mut, new_browser_digest, sha256};
use crate::api_client;
use crate::context::{ControlContext, stored_cluster};

const INVITATION_LIFETIME: Duration = Duration::from_secs(3 * 24 * 3600);

/// Creates a user, and returns the link at which the user chooses a password.
pub(super) async fn invite(
    context: &ControlContext,
    request: InviteUserRequest,
) -> Result<InvitationResponse, ApiError> {
    name::validate_secret_or_config(&request.name).map_err(|e| ApiError::Invalid(e.to_string()))?;
    api_client::check_stacks(request.role(), &request.stacks, &request.allow)?;

    let now = context.clock.system_time();
    let user = ApiClient {
        id: context.nth_new_id(0),
        name: request.name.clone(),
        kind: ClientKind::User.into(),
        role: request.role().into(),
        stacks: request.stacks.clone(),
        created_at: Some(timestamp(now)),
        expires_at: Some(timestamp(now + CENTURY)),
        ..ApiClient::default()
    };
    let invited = context.write_idempotent(|tx| {
        api_client::insert(tx, &user, &request.allow, now)?;
        replace_invitation(tx, &user.name, now.into())
    });

    match invited.await? {
        Some(response) => Ok(response),
        // The response of an earlier attempt was lost, and only the digest of its link is stored.
        None => reset(context, ResetUserRequest { name: request.name.clone() }).await,
    }
}

/// Replaces the password or invitation of a user with a new invitation.
pub(super) async fn reset(
    context: &ControlContext,
    request: ResetUserRequest,
) -> Result<InvitationResponse, ApiError> {
    let now = context.clock.now();
    context.write(|tx| replace_invitation(tx, &request.name, now)).await
}

fn replace_invitation(
    tx: &mut Transaction,
    name: &str,
    now: UnixTime,
) -> Result<InvitationResponse, ApiError> {
    let mut cluster = stored_cluster(tx.view())?.clone();
    let Some(user) = cluster.api_clients.iter_mut().find(|client| is_user(client, name)) else {
        return Err(ApiError::NotFound(format!("user {name} not found")));
    };
    // Every manager ends the sessions that were opened with the previous digest.
    user.digest.clear();
    let id = user.id.clone();

    // The page shows the name, which the user and a password manager need for the next sign-in.
    let token = format!("{name}.{}", random_id());
    let credential = UserCredential {
        invitation_digest: sha256(&token),
        invitation_expires_at: Some((now + INVITATION_LIFETIME).into()),
        ..UserCredential::default()
    };
    keys_mut(&mut cluster).users.insert(id, credential);

    // Browsers do not send the fragment of a URL, so the token appears in no log.
    let url = cluster.remote_access().ui_url().unwrap_or_else(|| "https://MANAGER:PORT".into());
    tx.update(cluster)?;
    Ok(InvitationResponse { link: format!("{url}/login/invitation#{token}") })
}

/// Sets the password of the invited user, which ends the invitation.
pub(super) async fn accept_invitation(
    context: &ControlContext,
    hasher: &Hasher,
    request: &SignInRequest,
    audit: &ObjectName,
) -> Result<ApiClient, ApiError> {
    let now = context.clock.now();
    let view = context.view().await?;
    let user = find_invited(stored_cluster(&view)?, &request.invitation, now)?;
    audit.set(format!("user {} (invitation)", user.name));

    if request.password.chars().count() < MIN_PASSWORD_LEN {
        let message = format!("the password must have at least {MIN_PASSWORD_LEN} characters");
        return Err(ApiError::Invalid(message));
    }
    let salt = rand::random::<[u8; 16]>().to_vec();
    let password_hash = hasher.hash(&request.password, &salt).await?;
    let credential = UserCredential { salt, password_hash, ..UserCredential::default() };

    let accepted = context.write(|tx| {
        // Another request may have used the invitation while the password was being hashed.
        let mut cluster = stored_cluster(tx.view())?.clone();
        let mut user = find_invited(&cluster, &request.invitation, now)?;
        user.digest = new_browser_digest();

        for stored in cluster.api_clients.iter_mut().filter(|client| client.id == user.id) {
            stored.digest.clone_from(&user.digest);
        }
        keys_mut(&mut cluster).users.insert(user.id.clone(), credential.clone());
        tx.update(cluster)?;
        Ok(user)
    });
    accepted.await
}

fn find_invited(cluster: &Cluster, token: &str, now: UnixTime) -> Result<ApiClient, ApiError> {
    let digest = sha256(token);
    for user in &cluster.api_clients {
        if let Some(credential) = credential_of(cluster, user)
            && credential.invitation_digest == digest
            && credential.invitation_expires_at.is_some_and(|end| now < UnixTime::from(end))
        {
            return Ok(user.clone());
        }
    }

    let message = "this link has expired or was already used: ask an admin for a new one";
    Err(ApiError::Denied(message.into()))
}

/// Returns the user if the password is correct. Neither the error nor the time that it takes tells
/// whether the user exists.
pub(super) async fn check_password(
    context: &ControlContext,
    hasher: &Hasher,
    request: &SignInRequest,
    audit: &ObjectName,
) -> Result<ApiClient, ApiError> {
    let view = context.view().await?;
    let cluster = stored_cluster(&view)?;
    let user = cluster.api_clients.iter().find(|client| is_user(client, &request.user));
    if let Some(user) = user {
        audit.set(format!("user {}", user.name));
    }

    let stored = user.and_then(|user| credential_of(cluster, user)).cloned().unwrap_or_default();
    let hash = hasher.hash(&request.password, &stored.salt).await?;
    match user {
        Some(user) if verify_slices_are_equal(&hash, &stored.password_hash).is_ok() => {
            Ok(user.clone())
        }
        _ => Err(ApiError::Denied("the name or the password is wrong".into())),
    }
}

fn is_user(client: &ApiClient, name: &str) -> bool {
    client.kind() == ClientKind::User && client.name == name
}

fn credential_of<'a>(cluster: &'a Cluster, user: &ApiClient) -> Option<&'a UserCredential> {
    cluster.keys.as_ref()?.sign_in.as_ref()?.users.get(&user.id)
}
