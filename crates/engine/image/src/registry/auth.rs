//! Registry authentication using HTTP Basic or bearer tokens, following the Docker registry token authentication
//! specification. Credentials are not stored.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use swarm_http_client::header::{
    AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, WWW_AUTHENTICATE,
};
use swarm_http_client::{Client, Error as HttpError, Request, Response, StatusCode, Url};

use super::{READ_TIMEOUT, REQUEST_TIMEOUT_FACTOR};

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
    Transport(HttpError),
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
    if !response.is_challenge() {
        return check_status(response).map(drop);
    }
    let header = authorize(http, response.headers(), Some(auth), "").await?;
    check_status(send(http.get(url).header(AUTHORIZATION, header)).await?).map(drop)
}

/// Handles the challenge in the registry's response `headers`. Returns an `Authorization` header that grants `scope`.
pub async fn authorize(
    http: &Client,
    headers: &HeaderMap,
    auth: Option<&RegistryAuth>,
    scope: &str,
) -> Result<HeaderValue, AuthError> {
    let mut challenges = headers.get_all(WWW_AUTHENTICATE).iter();
    let value = match (challenges.find_map(|header| parse_challenge(header.to_str().ok()?)), auth) {
        (Some(Challenge::Token { realm, service }), auth) => {
            let response = request_token(http, auth, &realm, &service, scope).await?;
            format!("Bearer {}", read_token(response).await?)
        }
        (Some(Challenge::Basic), Some(RegistryAuth::Basic { user, password })) => {
            basic_authorization(user, password)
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

fn basic_authorization(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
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
            let authorization = basic_authorization(user, password);
            http.get(url).header(AUTHORIZATION, authorization).delegate_credentials()
        }
        Some(RegistryAuth::Identity(_)) => {
            let form = url.query().unwrap_or_default().to_owned();
            url.set_query(None);
            http.post(url)
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(form.into_bytes())
                .delegate_credentials()
        }
    };
    match (check_status(send(request).await?), auth) {
        (Err(AuthError::Denied(_)), None) => {
            Err(AuthError::Denied("authentication required".to_owned()))
        }
        (result, _) => result,
    }
}

async fn send(request: Request) -> Result<Response, AuthError> {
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
    let body = response.bytes(MAX_TOKEN_RESPONSE_BYTES).await.map_err(|error| match error {
        HttpError::TooLarge { limit } => {
            AuthError::Failed(format!("token response exceeds {limit} bytes"))
        }
        error => AuthError::Transport(error),
    })?;
    let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let token = json["access_token"].as_str().or(json["token"].as_str());
    let missing = || AuthError::Failed("token response does not contain a token".to_owned());
    token.map(str::to_owned).ok_or_else(missing)
}
