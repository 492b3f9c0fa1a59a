//! Signing in with a password, an invitation or an OpenID Connect provider.
//!
//! A person or job that signs in with a role is an API client, so roles, stack policies, auditing
//! and revocation are those of API clients. A session of the web UI lasts for as long as a client
//! has its `digest`.

mod attempts;
mod claims;
mod id_token;
mod identity;
mod known_browser;
mod oidc;
mod password;
pub mod people;
mod provider;
pub(crate) mod reports;
mod second_factor;
mod session;
pub mod site;
#[cfg(test)]
mod tests;
mod user;

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use swarm_access::error::ApiError;
use swarm_raft_store::Transaction;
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
    list_people(ListPeopleRequest) -> ListPeopleResponse = people::list;
    require_second_factor(RequireSecondFactorRequest) -> RequireSecondFactorResponse =
        user::require_second_factor,
        audit |request, _| format!("second factor {}", if request.required { "on" } else { "off" });
    sign_out(SignOutRequest) -> SignOutResponse = people::sign_out,
        audit |_, _| "own session".into();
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
    /// Strangers cannot keep this one busy.
    known_browser_hasher: password::Hasher,
    keys: oidc::KeyCache,
}

impl SignInService {
    /// Creates the service, which writes with the rights of an admin.
    pub fn new(control: &Control) -> Self {
        Self {
            context: control.context.clone(),
            attempts: Attempts::default(),
            hasher: password::Hasher::new(),
            known_browser_hasher: password::Hasher::new(),
            keys: oidc::KeyCache::default(),
        }
    }

    /// Verifies the credential of `request`, and names its owner in `audit` as soon as it is known.
    async fn verify(
        &self,
        request: &SignInRequest,
        is_known_browser: bool,
        audit: &ObjectName,
    ) -> Result<SignInResponse, ApiError> {
        let context = &self.context;
        let hasher = if is_known_browser { &self.known_browser_hasher } else { &self.hasher };
        if !request.user.is_empty() {
            user::check_password(context, hasher, request, is_known_browser, audit).await
        } else if !request.invitation.is_empty() {
            user::accept_invitation(context, hasher, request, audit).await
        } else {
            session::start(context, &self.keys, request, audit).await
        }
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
        let browser = known_browser::recognize(&self.context.store.view(), &request);
        let counters = match browser {
            Some(id) => vec![Counter::Browser(id.to_owned())],
            None if request.user.is_empty() => vec![Counter::address(source)],
            None => vec![Counter::address(source), Counter::User(sha256(&request.user))],
        };
        self.attempts.charge(&counters)?;

        let result = self.verify(&request, browser.is_some(), &audit).await;
        // The name of an unknown user is not recorded, because it is often a mistyped password.
        audit.set("unknown user".to_owned());
        let response = result?;
        if let Some(client) = &response.client {
            audit.set_user(client.name.clone());
        }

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

    let second_factor = [&request.totp_code, &request.recovery_code, &request.new_totp_secret];
    let others = [&request.password, &request.verifier, &request.browser_token];
    let mut fields = credentials.into_iter().chain(second_factor).chain(others);
    if fields.any(|field| field.len() > MAX_FIELD_LEN) || request.csr_der.len() > MAX_FIELD_LEN {
        return Err(ApiError::Invalid(format!("a field exceeds {MAX_FIELD_LEN} bytes")));
    }
    Ok(())
}

/// Moves the clients, sessions and providers from the cluster object to their tables, and converts
/// the password hashes. Does nothing until the cluster version allows that.
pub fn migrate(tx: &mut Transaction) -> Result<(), ApiError> {
    Ok(tx.move_accounts_to_tables(password::migrate)?)
}

/// Returns the SHA-256 digest in the encoding of a PKCE challenge (RFC 7636, section 4.2).
fn sha256(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

/// Returns a value for `ApiClient.digest` that no certificate has.
fn new_browser_digest() -> String {
    format!("browser:{}", swarm_api::id::random_id())
}
