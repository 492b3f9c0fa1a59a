//! Requests to an OpenID Connect provider: discovery, its signing keys, and the exchange of codes.

use std::collections::HashMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsonwebtoken::jwk::JwkSet;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use swarm_access::error::ApiError;
use swarm_api::IdentityProvider;
use swarm_api::sanitize::error_message;
use swarm_http_client::header::{AUTHORIZATION, CONTENT_TYPE};
use swarm_http_client::{Client, Options, Request, Tls, Url};
use tokio::time::Instant;
use url::form_urlencoded::{Serializer, byte_serialize};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_SIZE: u64 = 256 << 10;
/// Time for which signing keys are reused, so that forged tokens cause few requests.
const KEY_LIFETIME: Duration = Duration::from_secs(60);

/// The fields that we use of OpenID Connect Discovery 1.0, section 3. CI systems have no endpoints.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
    #[serde(default)]
    authorization_endpoint: String,
    #[serde(default)]
    token_endpoint: String,
    #[serde(default)]
    scopes_supported: Vec<String>,
}

/// Sets the URLs of `provider` from its discovery document.
pub(super) async fn discover(provider: &mut IdentityProvider) -> Result<(), ApiError> {
    let url = format!("{}/.well-known/openid-configuration", provider.issuer.trim_end_matches('/'));
    let request = client(provider, &url)?.get(&url);
    let document: Discovery = fetch(provider, request).await?;
    if document.issuer != provider.issuer {
        let message = format!("the provider calls itself {:?}: use that issuer", document.issuer);
        return Err(ApiError::Invalid(message));
    }

    provider.jwks_url = secure_url(&document.jwks_uri)?.into();
    if provider.for_jobs {
        return Ok(());
    }

    // Some providers send the groups only for this scope, and others reject unknown scopes.
    let has_groups = document.scopes_supported.iter().any(|scope| scope == "groups");
    let scopes = if has_groups { "openid email profile groups" } else { "openid email profile" };
    let mut authorization_url = secure_url(&document.authorization_endpoint)?;
    authorization_url
        .query_pairs_mut()
        .append_pair("response_type", "code")
        .append_pair("client_id", &provider.audience)
        .append_pair("scope", scopes);

    provider.authorization_url = authorization_url.into();
    provider.exchange_url = secure_url(&document.token_endpoint)?.into();
    Ok(())
}

/// Exchanges an authorization code for an ID token, which is not verified yet.
pub(super) async fn exchange_code(
    provider: &IdentityProvider,
    code: &str,
    verifier: &str,
    redirect_url: &str,
) -> Result<String, ApiError> {
    #[derive(Deserialize)]
    struct Tokens {
        id_token: String,
    }

    let form = Serializer::new(String::new())
        .append_pair("grant_type", "authorization_code")
        .append_pair("client_id", &provider.audience)
        .append_pair("code", code)
        .append_pair("code_verifier", verifier)
        .append_pair("redirect_uri", redirect_url)
        .finish();
    let mut request = client(provider, &provider.exchange_url)?
        .post(&provider.exchange_url)
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(form.into_bytes());

    if !provider.client_secret.is_empty() {
        // RFC 6749, section 2.3.1.
        let id: String = byte_serialize(provider.audience.as_bytes()).collect();
        let secret: String = byte_serialize(provider.client_secret.as_bytes()).collect();
        let credentials = STANDARD.encode(format!("{id}:{secret}"));
        request = request.header(AUTHORIZATION, format!("Basic {credentials}"));
    }
    Ok(fetch::<Tokens>(provider, request).await?.id_token)
}

/// The signing keys of the providers by URL, each with the time at which they were fetched.
#[derive(Default)]
pub(super) struct KeyCache(Mutex<HashMap<String, (JwkSet, Instant)>>);

impl KeyCache {
    /// Returns the provider's keys. Fails if they are outdated and the provider is unreachable.
    pub async fn get(&self, provider: &IdentityProvider) -> Result<JwkSet, ApiError> {
        if let Some(keys) = self.recent(&provider.jwks_url) {
            return Ok(keys);
        }

        let request = client(provider, &provider.jwks_url)?.get(&provider.jwks_url);
        let keys: JwkSet = fetch(provider, request).await?;
        self.insert(&provider.jwks_url, keys.clone());
        Ok(keys)
    }

    pub fn insert(&self, url: &str, keys: JwkSet) {
        self.0.lock().insert(url.to_owned(), (keys, Instant::now()));
    }

    fn recent(&self, url: &str) -> Option<JwkSet> {
        let mut cache = self.0.lock();
        cache.retain(|_, (_, fetched_at)| fetched_at.elapsed() < KEY_LIFETIME);
        cache.get(url).map(|(keys, _)| keys.clone())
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

async fn fetch<T: DeserializeOwned>(
    provider: &IdentityProvider,
    request: Request,
) -> Result<T, ApiError> {
    let failed =
        |reason: String| ApiError::Conflict(format!("provider {}: {reason}", provider.name));

    let response = request.timeout(TIMEOUT).send().await.map_err(|e| failed(error_message(&e)))?;
    if !response.status().is_success() {
        return Err(failed(format!("{} returned {}", response.url(), response.status())));
    }

    let body = response.bytes(MAX_RESPONSE_SIZE).await.map_err(|e| failed(error_message(&e)))?;
    serde_json::from_slice(&body).map_err(|error| failed(format!("invalid response: {error}")))
}
