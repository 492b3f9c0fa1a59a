//! Requests to an OpenID Connect provider: discovery, its signing keys, the exchange of codes, and
//! UserInfo. Each failure keeps the provider's own explanation.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::BoxFuture;
use jsonwebtoken::jwk::JwkSet;
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
    BasicTokenType,
};
use oauth2::{
    AsyncHttpClient, AuthType, AuthorizationCode, ClientId, ClientSecret, ExtraTokenFields,
    HttpRequest, HttpResponse, PkceCodeVerifier, RedirectUrl, RequestTokenError,
    StandardRevocableToken, StandardTokenResponse, TokenResponse as _, TokenUrl,
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use swarm_access::error::ApiError;
use swarm_api::IdentityProvider;
use swarm_api::text::sanitize::{error_message, escape_single_line};
use swarm_http_client::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use swarm_http_client::{Client, Options, Request, Tls, Url};
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_SIZE: u64 = 256 << 10;
/// Time for which signing keys are reused, and so for which a withdrawn key is still accepted.
const KEY_LIFETIME: Duration = Duration::from_secs(60);

/// The fields that we use of OpenID Connect Discovery 1.0, section 3. CI systems have no endpoints.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Discovery {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    scopes_supported: Vec<String>,
    token_endpoint_auth_methods_supported: Vec<String>,
}

/// Reason why a request to a provider has failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct RequestError(String);

/// The part of a token response that OpenID Connect adds to OAuth.
#[derive(Debug, Deserialize, Serialize)]
struct IdTokenField {
    id_token: String,
}

impl ExtraTokenFields for IdTokenField {}

type OauthClient = oauth2::Client<
    BasicErrorResponse,
    StandardTokenResponse<IdTokenField, BasicTokenType>,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
>;

/// The result of [`Discovery::exchange_code`].
pub(super) struct Tokens {
    /// Not verified yet.
    pub id_token: String,
    pub access_token: String,
}

impl Discovery {
    /// Reads the document of a provider. Fails if it names another issuer.
    pub async fn fetch(provider: &IdentityProvider) -> Result<Self, ApiError> {
        let issuer = provider.issuer.trim_end_matches('/');
        let url = format!("{issuer}/.well-known/openid-configuration");
        let request = client(provider, &url)?.get(&url);
        let document: Self = fetch_json(request).await.map_err(|e| failed(provider, &e))?;

        if document.issuer != provider.issuer {
            let message =
                format!("the provider calls itself {:?}: use that issuer", document.issuer);
            return Err(ApiError::Invalid(message));
        }
        Ok(document)
    }

    /// Sets the URLs of `provider`. `scopes` replace the default ones, unless they are empty.
    pub fn apply(
        &self,
        provider: &mut IdentityProvider,
        scopes: &[String],
    ) -> Result<(), ApiError> {
        provider.jwks_url = secure_url(&self.jwks_uri)?.into();
        if provider.for_jobs {
            return Ok(());
        }

        let mut authorization_url = secure_url(&self.authorization_endpoint)?;
        authorization_url
            .query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &provider.audience)
            .append_pair("scope", &self.scope(scopes));

        provider.authorization_url = authorization_url.into();
        provider.exchange_url = secure_url(&self.token_endpoint)?.into();
        Ok(())
    }

    fn scope(&self, chosen: &[String]) -> String {
        let mut scopes = vec!["openid"];
        scopes.extend(chosen.iter().map(String::as_str).filter(|scope| *scope != "openid"));
        if chosen.is_empty() {
            scopes.extend(["email", "profile"]);
            // Some providers send the groups only for this scope, and others reject unknown scopes.
            scopes
                .extend(self.scopes_supported.iter().map(String::as_str).find(|s| *s == "groups"));
        }
        scopes.join(" ")
    }

    /// Returns the one way in which the client identifies itself. Okta rejects a request with two.
    /// Basic is the default of a document that lists none.
    fn auth_type(&self) -> AuthType {
        let methods = &self.token_endpoint_auth_methods_supported;
        let offers = |method: &str| methods.iter().any(|offered| offered == method);
        if offers("client_secret_post") && !offers("client_secret_basic") {
            AuthType::RequestBody
        } else {
            AuthType::BasicAuth
        }
    }

    /// Exchanges an authorization code. The client secret goes only to the stored URL.
    pub async fn exchange_code(
        &self,
        provider: &IdentityProvider,
        code: &str,
        verifier: &str,
        redirect_url: String,
    ) -> Result<Tokens, ApiError> {
        let invalid = |error: url::ParseError| ApiError::Invalid(format!("invalid URL: {error}"));
        let mut oauth = OauthClient::new(ClientId::new(provider.audience.clone()))
            .set_auth_type(self.auth_type())
            .set_redirect_uri(RedirectUrl::new(redirect_url).map_err(invalid)?)
            .set_token_uri(TokenUrl::new(provider.exchange_url.clone()).map_err(invalid)?);
        if !provider.client_secret.is_empty() {
            oauth = oauth.set_client_secret(ClientSecret::new(provider.client_secret.clone()));
        }

        let transport = Transport(client(provider, &provider.exchange_url)?);
        let request = oauth
            .exchange_code(AuthorizationCode::new(code.to_owned()))
            .set_pkce_verifier(PkceCodeVerifier::new(verifier.to_owned()));
        let response = request.request_async(&transport).await.map_err(|error| match error {
            RequestTokenError::Request(error) => failed(provider, &error),
            RequestTokenError::Parse(error, _) => {
                failed(provider, &format!("invalid token response: {error}"))
            }
            other => failed(provider, &other),
        })?;

        Ok(Tokens {
            id_token: response.extra_fields().id_token.clone(),
            access_token: response.access_token().secret().clone(),
        })
    }

    /// Returns the claims of the UserInfo endpoint, or `None` if the provider has none.
    pub async fn user_info(
        &self,
        provider: &IdentityProvider,
        access_token: &str,
    ) -> Result<Option<Map<String, Value>>, RequestError> {
        let Some(url) = &self.userinfo_endpoint else { return Ok(None) };
        let client = client(provider, url).map_err(|error| RequestError(error.to_string()))?;
        fetch_json(client.get(url).header(AUTHORIZATION, format!("Bearer {access_token}"))).await
    }
}

/// Sends the requests of the `oauth2` crate with our proxies, certificates and limits.
struct Transport(Client);

impl<'c> AsyncHttpClient<'c> for Transport {
    type Error = RequestError;
    type Future = BoxFuture<'static, Result<HttpResponse, RequestError>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        let (head, body) = request.into_parts();
        let request = self.0.request(head.method, head.uri.to_string());
        Box::pin(send(request.headers(head.headers).body(body)))
    }
}

/// The signing keys of the providers by URL, each with the time at which they were fetched.
#[derive(Default)]
pub(super) struct KeyCache(Mutex<HashMap<String, (JwkSet, Instant)>>);

impl KeyCache {
    /// Returns the keys that were fetched recently, if any.
    pub fn recent(&self, provider: &IdentityProvider) -> Option<JwkSet> {
        let mut cache = self.0.lock();
        cache.retain(|_, (_, fetched_at)| fetched_at.elapsed() < KEY_LIFETIME);
        cache.get(&provider.jwks_url).map(|(keys, _)| keys.clone())
    }

    /// Fetches the provider's keys.
    pub async fn refresh(&self, provider: &IdentityProvider) -> Result<JwkSet, ApiError> {
        let request = client(provider, &provider.jwks_url)?.get(&provider.jwks_url);
        let keys: JwkSet = fetch_json(request).await.map_err(|e| failed(provider, &e))?;
        self.insert(&provider.jwks_url, keys.clone());
        Ok(keys)
    }

    pub fn insert(&self, url: &str, keys: JwkSet) {
        self.0.lock().insert(url.to_owned(), (keys, Instant::now()));
    }
}

/// Parses a URL that must use HTTPS, unless it is on the manager itself.
fn secure_url(text: &str) -> Result<Url, ApiError> {
    match Url::parse(text) {
        Ok(url) if url.scheme() == "https" => Ok(url),
        Ok(url) if url.scheme() == "http" && url.host_str() == Some("127.0.0.1") => Ok(url),
        _ => Err(ApiError::Invalid(format!("invalid provider URL {text:?}: expected https://"))),
    }
}

fn client(provider: &IdentityProvider, url: &str) -> Result<Client, ApiError> {
    let options = Options { tls: Tls::trusting(provider.ca_pem.clone()), ..Options::default() };
    Client::new(secure_url(url)?.as_str(), options)
        .map_err(|error| ApiError::Invalid(error.to_string()))
}

fn failed(provider: &IdentityProvider, reason: &impl std::fmt::Display) -> ApiError {
    ApiError::Conflict(format!("provider {}: {}", provider.name, error_message(reason)))
}

async fn fetch_json<T: DeserializeOwned>(request: Request) -> Result<T, RequestError> {
    serde_json::from_slice(send(request).await?.body())
        .map_err(|error| RequestError(format!("invalid response: {error}")))
}

/// Sends a request, and fails unless its status is 2xx.
async fn send(request: Request) -> Result<HttpResponse, RequestError> {
    let unreachable = |error: swarm_http_client::Error| RequestError(error_message(&error));
    let response = request.timeout(TIMEOUT).send().await.map_err(unreachable)?;
    let url = response.url().clone();
    let response = response.buffer(MAX_RESPONSE_SIZE).await.map_err(unreachable)?.map(Vec::from);
    if response.status().is_success() {
        return Ok(response);
    }

    let mut message = format!("{url} returned {}", response.status());
    for reason in explanation(&response) {
        message += &format!(": {:.500}", escape_single_line(&reason));
    }
    Err(RequestError(message))
}

/// Returns the error fields of RFC 6749, section 5.2, or else the header of RFC 6750, section 3. The
/// rest of a body is not repeated, because anonymous callers see the message.
fn explanation(response: &HttpResponse) -> Vec<String> {
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    // Okta uses the last field for an unknown client.
    let fields = ["error", "error_description", "errorSummary"].map(|name| body[name].as_str());
    let mut reasons: Vec<String> = fields.into_iter().flatten().map(str::to_owned).collect();

    if reasons.is_empty() {
        let challenge = response.headers().get(WWW_AUTHENTICATE);
        reasons.extend(challenge.and_then(|value| value.to_str().ok()).map(str::to_owned));
    }
    reasons
}
