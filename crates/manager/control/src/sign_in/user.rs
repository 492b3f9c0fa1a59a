//! Users: invitations and passwords. Only the user ever knows the password.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::id::random_id;
use swarm_api::time::{UnixTime, timestamp};
use swarm_api::{ApiClient, ClientKind, ClientRole, SiteTicket, UserCredential, name};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::audit::ObjectName;
use swarm_rpc::{
    InvitationResponse, InviteUserRequest, RequireSecondFactorRequest, RequireSecondFactorResponse,
    ResetUserRequest, SignInRequest, SignInResponse,
};

use super::password::{Hasher, check_strength, phc_string};
use super::second_factor::{self, Attempt, Outcome};
use super::{CENTURY, known_browser, new_browser_digest, people, sha256, site};
use crate::api_client;
use crate::context::{ControlContext, stored_cluster};

const INVITATION_LIFETIME: Duration = Duration::from_secs(3 * 24 * 3600);

/// Creates a user, and returns the link at which the user chooses a password.
pub(super) async fn invite(
    context: &ControlContext,
    request: InviteUserRequest,
) -> Result<InvitationResponse, ApiError> {
    check_name(&request.name)?;
    let has_rights = !request.stacks.is_empty() || !request.allow.is_empty();
    if request.visitor && (has_rights || request.role() != ClientRole::Viewer) {
        return Err(ApiError::Invalid("a visitor has no other role, stacks or permissions".into()));
    }
    api_client::check_stacks(request.role(), &request.stacks, &request.allow)?;

    let now = context.clock.system_time();
    let user = ApiClient {
        id: context.nth_new_id(0),
        name: request.name.clone(),
        kind: ClientKind::User.into(),
        role: request.role().into(),
        visitor: request.visitor,
        stacks: request.stacks.clone(),
        created_at: Some(timestamp(now)),
        expires_at: Some(timestamp(now + CENTURY)),
        ..ApiClient::default()
    };
    let invited = context.write_idempotent(|tx| {
        api_client::insert(tx, &user, &request.allow, now)?;
        replace_invitation(tx, &user.name, now.into())
    });

    let mut response = match invited.await? {
        Some(response) => response,
        // The response of an earlier attempt was lost, and only the digest of its link is stored.
        None => reset(context, ResetUserRequest { name: request.name.clone() }).await?,
    };
    response.notes = api_client::describe_stacks(&context.store.view(), &request.stacks);
    Ok(response)
}

/// Rejects an email address, because nodes receive the names of users, and the audit log reserves `@`
/// for the users of nodes.
fn check_name(name: &str) -> Result<(), ApiError> {
    if name::validate_secret_or_config(name).is_ok() {
        return Ok(());
    }

    let problem = if name.contains('@') { "cannot be an email address" } else { "is invalid" };
    Err(ApiError::Invalid(format!(
        "the user name {problem}: use up to 64 letters and digits, with '.', '-' or '_' between \
         them, as in anna.smith"
    )))
}

/// Replaces the password and second factor, or the invitation, of a user with a new invitation.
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
    let Some(user) = find(tx.view(), name).cloned() else {
        return Err(ApiError::NotFound(format!("user {name} not found")));
    };

    // The page shows the name, which the user and a password manager need for the next sign-in.
    let token = format!("{name}.{}", random_id());
    let credential = UserCredential {
        invitation_digest: sha256(&token),
        invitation_expires_at: Some((now + INVITATION_LIFETIME).into()),
        ..UserCredential::default()
    };
    tx.put_credential(&user.id, credential)?;
    end_sessions(tx, user, String::new(), now)?;

    // Browsers do not send the fragment of a URL, so the token appears in no log.
    let url = stored_cluster(tx.view())?.remote_access().ui_url();
    let url = url.unwrap_or_else(|| "https://MANAGER:PORT".into());
    Ok(InvitationResponse { link: format!("{url}/login/invitation#{token}"), notes: Vec::new() })
}

/// Gives the user another digest. Every manager ends the sessions that were opened with the old one.
fn end_sessions(
    tx: &mut Transaction,
    user: ApiClient,
    digest: String,
    now: UnixTime,
) -> Result<ApiClient, ApiError> {
    let user = ApiClient { digest, ..user };
    tx.put_client(user.clone())?;
    people::revoke(tx, &user.id, now)?;
    Ok(user)
}

/// Sets whether users need a second factor. Nobody stays signed in with less than is required.
pub(super) async fn require_second_factor(
    context: &ControlContext,
    request: RequireSecondFactorRequest,
) -> Result<RequireSecondFactorResponse, ApiError> {
    let now = context.clock.now();
    let changed = context.write(|tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        cluster.requires_second_factor = request.required;
        tx.update(cluster)?;

        let users = if request.required { without_second_factor(tx.view()) } else { Vec::new() };
        let mut signed_out = Vec::new();
        for user in users {
            signed_out.push(end_sessions(tx, user, new_browser_digest(), now)?.name);
        }
        signed_out.sort();
        Ok(RequireSecondFactorResponse { signed_out })
    });
    changed.await
}

fn without_second_factor(view: &View) -> Vec<ApiClient> {
    let lacks_factor =
        |user: &&ApiClient| view.credential(&user.id).is_some_and(|c| c.second_factor.is_none());
    view.clients().filter(|user| user.has_password()).filter(lacks_factor).cloned().collect()
}

/// A user who has presented the right password or invitation.
struct Verified {
    user: ApiClient,
    /// The stored credential against which the request was verified.
    credential: UserCredential,
    /// For an invitation, the password that replaces it.
    new_credential: Option<UserCredential>,
    is_known_browser: bool,
}

/// Sets the password of the invited user, which ends the invitation.
pub(super) async fn accept_invitation(
    context: &ControlContext,
    hasher: &Hasher,
    request: &SignInRequest,
    audit: &ObjectName,
) -> Result<SignInResponse, ApiError> {
    let view = context.view().await?;
    let (user, credential) = find_invited(&view, &request.invitation, context.clock.now())?;
    if request.password.is_empty() {
        audit.set(format!("user {} (invitation opened)", user.name));
        return Ok(SignInResponse::default());
    }
    check_strength(&request.password)
        .inspect_err(|_| audit.set(format!("user {} (invitation)", user.name)))?;

    let new_credential = Some(hasher.hash(&request.password, view.has_account_tables()).await?);
    let verified = Verified { user, credential, new_credential, is_known_browser: false };
    finish(context, &verified, request, audit).await
}

fn find_invited(
    view: &View,
    token: &str,
    now: UnixTime,
) -> Result<(ApiClient, UserCredential), ApiError> {
    let digest = sha256(token);
    for user in view.clients() {
        if let Some(credential) = view.credential(&user.id)
            && credential.invitation_digest == digest
            && credential.invitation_expires_at.is_some_and(|end| now < UnixTime::from(end))
        {
            return Ok((user.clone(), credential.clone()));
        }
    }

    let message = "this link has expired or was already used: ask an admin for a new one";
    Err(ApiError::Denied(message.into()))
}

/// Signs a user in with a password. Neither the error for a wrong one nor the time that it takes
/// tells whether the user exists.
pub(super) async fn check_password(
    context: &ControlContext,
    hasher: &Hasher,
    request: &SignInRequest,
    is_known_browser: bool,
    audit: &ObjectName,
) -> Result<SignInResponse, ApiError> {
    let view = context.view().await?;
    let user = find(&view, &request.user).cloned();
    let credential = user.as_ref().and_then(|user| view.credential(&user.id));
    let credential = credential.cloned().unwrap_or_default();

    let is_right = hasher.verify(&request.password, &credential).await?;
    match user {
        Some(user) if is_right => {
            let verified = Verified { user, credential, new_credential: None, is_known_browser };
            finish(context, &verified, request, audit).await
        }
        user => {
            if let Some(user) = user {
                audit.set(format!("user {}", user.name));
            }
            Err(ApiError::Denied("the name or the password is wrong".into()))
        }
    }
}

/// Checks the second factor. The audit log tells a complete sign-in from one of its steps.
async fn finish(
    context: &ControlContext,
    verified: &Verified,
    request: &SignInRequest,
    audit: &ObjectName,
) -> Result<SignInResponse, ApiError> {
    // This bypasses the checks of `ControlContext::write`, which concern specs. On a nearly full disk
    // they would also lock out the admin who could free it.
    let now = context.clock.now();
    let result =
        context.store.transact(now, |tx| admit(tx, verified, request, now)).await.flatten();

    let step = match &result {
        Ok(response) if response.client.is_none() => " (password only)",
        Ok(response) if !response.recovery_code.is_empty() => " (new second factor)",
        _ if verified.new_credential.is_some() => " (invitation)",
        Ok(_) => "",
        Err(_) => " (second factor)",
    };
    audit.set(format!("user {}{step}", verified.user.name));
    result
}

/// The inner error rejects the user although the transaction commits, so that a wrong code counts.
fn admit(
    tx: &mut Transaction,
    verified: &Verified,
    request: &SignInRequest,
    now: UnixTime,
) -> Result<Result<SignInResponse, ApiError>, ApiError> {
    let (mut user, stored) = read_again(tx.view(), verified)?;
    crate::cluster::suspension::check_active(&user)?;
    let is_invited = verified.new_credential.is_some();
    let mut credential = verified.new_credential.clone().unwrap_or(stored);

    let cluster = stored_cluster(tx.view())?;
    let host = cluster.remote_access().ui_host;
    let attempt = Attempt {
        request,
        user: &verified.user.name,
        issuer: if host.is_empty() { "Swarm" } else { &host },
        is_required: cluster.requires_second_factor,
        is_known_browser: verified.is_known_browser,
        now,
    };
    if request.set_up_second_factor && !tx.view().has_account_tables() {
        let message = "a second factor needs a finalized upgrade: ask an admin to run 'swarmctl \
                       cluster upgrade finalize'";
        return Err(ApiError::Conflict(message.into()));
    }

    let recovery_code = match second_factor::check(&mut credential.second_factor, &attempt) {
        Ok(Outcome::Accepted) => String::new(),
        Ok(Outcome::SetUp { recovery_code }) => recovery_code,
        Ok(Outcome::Incomplete(response)) => return Ok(Ok(*response)),
        // An invitation remains until the user is signed in.
        Err(error) if is_invited => return Err(error),
        Err(error) => {
            tx.put_credential(&user.id, credential)?;
            return Ok(Err(error));
        }
    };

    let browser_token = known_browser::issue(&credential).unwrap_or_default();
    tx.put_credential(&user.id, credential)?;
    if is_invited || !recovery_code.is_empty() {
        user = end_sessions(tx, user, new_browser_digest(), now)?;
    }

    let pass = SiteTicket {
        person_id: user.id.clone(),
        name: user.name.clone(),
        has_role: !user.visitor,
        ..SiteTicket::default()
    };
    let site_pass = site::issue_pass(tx, &pass, "", now)?;
    let client = Some(user);
    Ok(Ok(SignInResponse { client, recovery_code, browser_token, site_pass, ..Default::default() }))
}

/// Returns the current state of a verified user. Fails if another request has used the invitation or
/// reset the user while the password was being hashed.
fn read_again(view: &View, verified: &Verified) -> Result<(ApiClient, UserCredential), ApiError> {
    let id = &verified.user.id;
    if let Some((user, credential)) = view.client(id).zip(view.credential(id))
        && credential.invitation_digest == verified.credential.invitation_digest
        && phc_string(credential) == phc_string(&verified.credential)
    {
        return Ok((user.clone(), credential.clone()));
    }
    Err(ApiError::Denied("your account has just changed: sign in again".into()))
}

/// Returns the user with this name.
pub(super) fn find<'a>(view: &'a View, name: &str) -> Option<&'a ApiClient> {
    view.clients().find(|client| client.kind() == ClientKind::User && client.name == name)
}
