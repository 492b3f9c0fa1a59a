//! Registry authentication using HTTP Basic or bearer tokens, following the Docker registry token authentication
//! specification. Credentials are not stored.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};

use super::{READ_TIMEOUT, REQUEST_TIMEOUT_FACTOR, response};

/// Maximum size of a token response in bytes. Tokens are typically a few kilobytes.
const MAX_TOKEN_RESPONSE_BYTES: u64 = 64 * 1024;
/// `client_id` sent to token services.
const CLIENT_ID: &str = "swarmd";

/// Registry credentials. Secrets are redacted from `Debug` output.
#[derive(Clone)]
pub enum RegistryAuth {
    Basic {
        user: String,
        password: String,
    },
    /// Identity token issued by the registry after a password login.
    Identity(String),
}

impl RegistryAuth {
    /// Creates credentials from a client's identity token or username and password. Returns `None` if neither a token
    /// nor a username is set.
    pub fn new(user: &str, password: &str, identity_token: &str) -> Option<Self> {
        if !identity_token.is_empty() {
            return Some(Self::Identity(identity_token.to_owned()));
        }
        let (user, password) = (user.to_owned(), password.to_owned());
        (!user.is_empty()).then_some(Self::Basic { user, password })
    }
}

impl fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Basic { user, .. } => write!(f, "Basic({user}, …)"),
            Self::Identity(_) => write!(f, "Identity(…)"),
        }
    }
}

/// Authentication failure.
#[derive(Debug)]
pub enum AuthError {
    /// The registry requires credentials or rejected the supplied credentials.
    Denied(String),
    /// Authentication could not be completed.
    Failed(String),
    /// The HTTP request failed.
    Transport(reqwest::Error),
}

/// Authentication scheme required by a registry.
enum Challenge {
    Basic,
    /// Bearer token issued by the service at `realm`.
    Token {
        realm: String,
        service: String,
    },
}

/// Verifies credentials against the registry at the base URL `url`.
pub async fn verify_credentials(
    http: &Client,
    url: &str,
    auth: &RegistryAuth,
) -> Result<(), AuthError> {
    let response = send(http.get(url)).await?;
    if response.status() != StatusCode::UNAUTHORIZED {
        return check_status(response).map(drop);
    }
    let header = authorize(http, response.url(), response.headers(), Some(auth), "").await?;
    check_status(send(http.get(url).header(AUTHORIZATION, header)).await?).map(drop)
}

/// Handles the challenge in the response `headers` from `url`. Returns an `Authorization` header that grants `scope`.
pub async fn authorize(
    http: &Client,
    url: &Url,
    headers: &HeaderMap,
    auth: Option<&RegistryAuth>,
    scope: &str,
) -> Result<HeaderValue, AuthError> {
    let mut challenges = headers.get_all(WWW_AUTHENTICATE).iter();
    let value = match (challenges.find_map(|header| parse_challenge(header.to_str().ok()?)), auth) {
        (Some(Challenge::Token { realm, service }), auth) => {
            if Url::parse(&realm).is_ok_and(|realm| is_local_redirect(url, &realm)) {
                let message = "token service URL points to a local address";
                return Err(AuthError::Failed(message.to_owned()));
            }
            let response = request_token(http, auth, &realm, &service, scope).await?;
            format!("Bearer {}", read_token(response).await?)
        }
        (Some(Challenge::Basic), Some(RegistryAuth::Basic { user, password })) => {
            format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
        }
        (Some(Challenge::Basic), Some(RegistryAuth::Identity(_))) => {
            return Err(AuthError::Denied("registry does not accept identity tokens".to_owned()));
        }
        (Some(Challenge::Basic), None) => {
            return Err(AuthError::Denied("username and password required".to_owned()));
        }
        (None, _) => {
            return Err(AuthError::Failed(
                "registry sent no supported authentication challenge".to_owned(),
            ));
        }
    };
    let header = HeaderValue::from_str(&value);
    let mut header = header
        .map_err(|_| AuthError::Failed("token contains invalid header characters".to_owned()))?;
    header.set_sensitive(true);
    Ok(header)
}

/// Parses the first supported challenge in a `WWW-Authenticate` header.
fn parse_challenge(header: &str) -> Option<Challenge> {
    let challenges = http_auth::parse_challenges(header).ok()?;
    challenges.into_iter().find_map(|challenge| {
        let parameter = |name: &str| {
            let mut params = challenge.params.iter();
            params.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, v)| v.to_unescaped())
        };
        match challenge.scheme.to_ascii_lowercase().as_str() {
            "basic" => Some(Challenge::Basic),
            "bearer" => Some(Challenge::Token {
                realm: parameter("realm")?,
                service: parameter("service").unwrap_or_default(),
            }),
            _ => None,
        }
    })
}

/// Returns whether `to` is loopback or link-local and has a different address or port than `from`. Registries must not
/// direct the daemon to such endpoints, for example a cloud metadata service. This also applies to a localhost registry,
/// which may be an untrusted container behind a published port.
pub fn is_local_redirect(from: &Url, to: &Url) -> bool {
    let endpoint = |url: &Url| (local_address(url), url.port_or_known_default());
    local_address(to).is_some() && endpoint(from) != endpoint(to)
}

/// Returns the URL's address if it is loopback, link-local or unspecified.
fn local_address(url: &Url) -> Option<IpAddr> {
    let name = url.host_str().unwrap_or_default().trim_matches(['[', ']', '.']);
    let is_localhost = name == "localhost" || name.ends_with(".localhost");
    let address: Option<IpAddr> =
        if is_localhost { Some(Ipv4Addr::LOCALHOST.into()) } else { name.parse().ok() };
    address.map(|address| address.to_canonical()).filter(|address| match address {
        IpAddr::V4(v4) => v4.is_loopback() || v4.is_link_local() || v4.is_unspecified(),
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unicast_link_local() || v6.is_unspecified(),
    })
}

/// Requests a bearer token from the token service at `realm`. An identity token is sent as an OAuth 2 refresh token.
async fn request_token(
    http: &Client,
    auth: Option<&RegistryAuth>,
    realm: &str,
    service: &str,
    scope: &str,
) -> Result<Response, AuthError> {
    let mut parameters = vec![("service", service), ("client_id", CLIENT_ID)];
    if !scope.is_empty() {
        parameters.push(("scope", scope));
    }
    if let Some(RegistryAuth::Identity(token)) = auth {
        parameters.extend([("grant_type", "refresh_token"), ("refresh_token", token)]);
    }
    let mut url = Url::parse_with_params(realm, &parameters)
        .map_err(|error| AuthError::Failed(format!("invalid token service URL: {error}")))?;
    let request = match auth {
        None => http.get(url),
        Some(RegistryAuth::Basic { user, password }) => {
            http.get(url).basic_auth(user, Some(password))
        }
        Some(RegistryAuth::Identity(_)) => {
            let form = url.query().unwrap_or_default().to_owned();
            url.set_query(None);
            http.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form)
        }
    };
    match (check_status(send(request).await?), auth) {
        (Err(AuthError::Denied(_)), None) => {
            Err(AuthError::Denied("authentication required".to_owned()))
        }
        (result, _) => result,
    }
}

async fn send(request: RequestBuilder) -> Result<Response, AuthError> {
    let response = request.timeout(READ_TIMEOUT * REQUEST_TIMEOUT_FACTOR).send().await;
    response.map_err(AuthError::Transport)
}

fn check_status(response: Response) -> Result<Response, AuthError> {
    match response.status() {
        status if status.is_success() => Ok(response),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            Err(AuthError::Denied("invalid username or password".to_owned()))
        }
        status => Err(AuthError::Failed(format!("unexpected status {}", status.as_u16()))),
    }
}

async fn read_token(response: Response) -> Result<String, AuthError> {
    let body = response::read_limited(response, MAX_TOKEN_RESPONSE_BYTES).await;
    let body = body
        .map_err(|error| AuthError::Failed(response::failure_reason(&error)))?
        .ok_or_else(|| {
            AuthError::Failed(format!("token response exceeds {MAX_TOKEN_RESPONSE_BYTES} bytes"))
        })?;
    let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let token = json["access_token"].as_str().or(json["token"].as_str());
    let missing = || AuthError::Failed("token response does not contain a token".to_owned());
    token.map(str::to_owned).ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_redirects_to_local_endpoints() {
        for (url, is_local) in [
            ("http://127.0.0.1:5000/token", true),
            ("http://localhost./x", true),
            ("http://169.254.169.254/latest", true),
            ("http://[::1]/", true),
            ("http://[::ffff:127.0.0.1]/", true),
            ("https://auth.docker.io/token", false),
            ("http://10.0.0.7:5000/", false),
        ] {
            assert_eq!(local_address(&Url::parse(url).unwrap()).is_some(), is_local, "{url}");
        }
        let is_blocked = |to: &str| {
            let from = Url::parse("http://127.0.0.1:5000/v2/").unwrap();
            is_local_redirect(&from, &Url::parse(to).unwrap())
        };
        assert!(
            !is_blocked("http://localhost:5000/token") && !is_blocked("https://cdn.example/blob")
        );
        assert!(
            is_blocked("http://127.0.0.1:8500/v1/kv") && is_blocked("http://169.254.169.254:5000/")
        );
    }

    #[tokio::test]
    async fn rejects_local_token_service_for_remote_registry() {
        let mut headers = HeaderMap::new();
        let challenge = "Bearer realm=\"http://127.0.0.1:1/admin\",service=\"s\"";
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        let url = Url::parse("https://r.example/v2/").unwrap();
        let error = authorize(&Client::new(), &url, &headers, None, "").await.unwrap_err();
        assert!(matches!(error, AuthError::Failed(reason) if reason.contains("local address")));
    }
}
