//! Signing in with a password, an invitation or an OpenID Connect provider.
//!
//! A person or job that signs in is an entry of `Cluster.api_clients`, so roles, stack policies, auditing
//! and revocation are those of API clients. A session of the web UI lasts for as long as the list
//! has the entry's `digest`.

mod attempts;
mod id_token;
mod oidc;
mod password;
mod provider;
mod session;
#[cfg(test)]
mod tests;
mod user;

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use swarm_access::error::ApiError;
use swarm_api::{ClientKind, Cluster, SignInKeys};
use swarm_rpc::audit::ObjectName;
use swarm_rpc::authentication_server::Authentication;
use swarm_rpc::{SignInRequest, SignInResponse};
use tonic::transport::server::TcpConnectInfo;
use tonic::{Request, Response, Status};

use self::attempts::{Attempts, Counter};
use crate::{Control, ControlContext};

/// Maximum size of each field of a request, in bytes. ID tokens with many groups are the largest.
const MAX_FIELD_LEN: usize = 16 << 10;
/// Lifetime of users and providers, which do not expire in practice.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

crate::control_service! {
    impl users_server::Users for Control;

    invite_user(InviteUserRequest) -> InvitationResponse = user::invite,
        audit |request, _| format!("user {}", request.name);
    reset_user(ResetUserRequest) -> InvitationResponse = user::reset,
        audit |request, _| format!("user {}", request.name);
    set_identity_provider(SetIdentityProviderRequest) -> SetIdentityProviderResponse =
        provider::set,
        audit |request, _| {
            let name = request.provider.as_ref().map_or("", |provider| provider.name.as_str());
            format!("identity provider {name}")
        };
    list_identity_providers(ListIdentityProvidersRequest) -> ListIdentityProvidersResponse =
        provider::list;
}

/// Implementation of the `Authentication` service.
pub struct SignInService {
    context: ControlContext,
    attempts: Attempts,
    hasher: password::Hasher,
    keys: oidc::KeyCache,
}

impl SignInService {
    /// Creates the service, which writes with the rights of an admin.
    pub fn new(control: &Control) -> Self {
        Self {
            context: control.context.clone(),
            attempts: Attempts::default(),
            hasher: password::Hasher::new(),
            keys: oidc::KeyCache::default(),
        }
    }

    /// Verifies the credential of `request`, and names its owner in `audit` as soon as it is known.
    async fn verify(
        &self,
        request: &SignInRequest,
        audit: &ObjectName,
    ) -> Result<SignInResponse, ApiError> {
        let context = &self.context;
        let client = if !request.user.is_empty() {
            user::check_password(context, &self.hasher, request, audit).await?
        } else if !request.invitation.is_empty() {
            user::accept_invitation(context, &self.hasher, request, audit).await?
        } else {
            return session::start(context, &self.keys, request, audit).await;
        };
        Ok(SignInResponse { client: Some(client), ..SignInResponse::default() })
    }
}

impl Authentication for SignInService {
    async fn sign_in(
        &self,
        request: Request<SignInRequest>,
    ) -> Result<Response<SignInResponse>, Status> {
        let audit = request.extensions().get::<ObjectName>().cloned().unwrap_or_default();
        let source = request.extensions().get::<TcpConnectInfo>().and_then(|info| info.remote_addr);
        let request = request.into_inner();
        check_fields(&request)?;

        // A request that the limits reject has no audit object, and is therefore not recorded.
        // Anonymous callers can cause only as many writes as they have attempts.
        let mut counters = vec![Counter::address(source)];
        if !request.user.is_empty() {
            counters.push(Counter::User(sha256(&request.user)));
        }
        self.attempts.charge(&counters)?;

        let result = self.verify(&request, &audit).await;
        // The name of an unknown user is not recorded, because it is often a mistyped password.
        audit.set("unknown user".to_owned());
        let response = result?;

        self.attempts.refund(&counters);
        Ok(Response::new(response))
    }
}

fn check_fields(request: &SignInRequest) -> Result<(), ApiError> {
    let credentials = [&request.user, &request.invitation, &request.code, &request.id_token];
    if credentials.iter().filter(|field| !field.is_empty()).count() != 1 {
        let message = "specify one of a user name, an invitation, a code and an ID token";
        return Err(ApiError::Invalid(message.into()));
    }

    let mut fields = credentials.into_iter().chain([&request.password, &request.verifier]);
    if fields.any(|field| field.len() > MAX_FIELD_LEN) || request.csr_der.len() > MAX_FIELD_LEN {
        return Err(ApiError::Invalid(format!("a field exceeds {MAX_FIELD_LEN} bytes")));
    }
    Ok(())
}

/// Removes the credentials and sessions of the users and providers that no longer exist.
pub(crate) fn remove_orphans(cluster: &mut Cluster) {
    let Some(keys) = cluster.keys.as_mut().and_then(|keys| keys.sign_in.as_mut()) else { return };
    let clients = &mut cluster.api_clients;

    keys.users.retain(|id, _| clients.iter().any(|client| client.id == *id));
    keys.providers.retain(|id, _| clients.iter().any(|client| client.id == *id));
    clients.retain(|client| {
        client.kind() != ClientKind::Session || keys.providers.contains_key(&client.provider_id)
    });
}

fn keys_mut(cluster: &mut Cluster) -> &mut SignInKeys {
    cluster.keys.get_or_insert_default().sign_in.get_or_insert_default()
}

/// Returns the SHA-256 digest in the encoding of a PKCE challenge (RFC 7636, section 4.2).
fn sha256(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

/// Returns a value for `ApiClient.digest` that no certificate has.
fn new_browser_digest() -> String {
    format!("browser:{}", swarm_api::id::random_id())
}
