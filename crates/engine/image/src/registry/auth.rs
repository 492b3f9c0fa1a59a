//! Registry authentication using HTTP Basic or bearer tokens, following the Docker registry token
//! authentication specification. Credentials are not stored.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use swarm_http_client::header::{
    AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, WWW_AUTHENTICATE,
};
use swarm_http_client::{Client, Error as HttpError, Request, Response, StatusCode, Url};

use super::{READ_TIMEOUT, REQUEST_TIMEOUT_FACTOR, response, retry};
use crate::excerpt;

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
    /// Creates credentials from a client's identity token or username and password. Returns `None`
    /// if neither a token nor a username is set.
    pub fn new(user: &str, password: &str, identity_token: &str) -> Option<Self> {
        if !identity_token.is_empty() {
            Some(Self::Identity(identity_token.to_owned()))
        } else if !user.is_empty() {
            Some(Self::Basic { user: user.to_owned(), password: password.to_owned() })
        } else {
            None
        }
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
#[derive(Debug, thiserror::Error)]
pub enum AuthError {
    #[error("username and password required")]
    PasswordRequired,
    #[error("registry does not accept identity tokens")]
    IdentityTokenNotAccepted,
    /// The token service does not issue anonymous tokens.
    #[error("authentication required{}", suffix(.explanation))]
    AuthenticationRequired { explanation: Option<String> },
    #[error("invalid username or password{}", suffix(.explanation))]
    InvalidCredentials { explanation: Option<String> },
    #[error("registry sent no supported authentication challenge")]
    NoSupportedChallenge,
    #[error("invalid token service URL: {0}")]
    InvalidRealm(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("unexpected status {}{}", .status.as_u16(), suffix(.explanation))]
    UnexpectedStatus { status: StatusCode, explanation: Option<String> },
    #[error("token response exceeds {limit} bytes")]
    ResponseTooLarge { limit: u64 },
    #[error("token response does not contain a token")]
    MissingToken,
    #[error("token contains invalid header characters")]
    InvalidToken,
    /// The HTTP request failed.
    #[error(transparent)]
    Transport(HttpError),
}

impl AuthError {
    /// Returns whether the registry requires credentials or rejected the supplied credentials.
    pub fn is_denied(&self) -> bool {
        matches!(
            self,
            Self::PasswordRequired
                | Self::IdentityTokenNotAccepted
                | Self::AuthenticationRequired { .. }
                | Self::InvalidCredentials { .. }
        )
    }

    /// Returns whether the token service is overloaded or has failed.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::UnexpectedStatus { status, .. } if retry::is_temporary(*status))
    }
}

/// Formats a server's explanation for the end of a message, unless it is the generic one.
fn suffix(explanation: &Option<String>) -> String {
    match explanation.as_deref() {
        None | Some("authentication required") => String::new(),
        Some(text) => format!(": {}", excerpt(text)),
    }
}

/// Authentication scheme required by a registry.
enum Challenge {
    Basic,
    /// Bearer token issued by the service at `realm`.
    Token {
        realm: String,
        service: String,
        /// Scopes that the request needs, separated by spaces. A registry that maps names to other
        /// repositories requires those instead of the one in the reference.
        scopes: String,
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
        return check_status(response).await.map(drop);
    }

    let header = authorize(http, response.headers(), Some(auth), "").await?;
    let response = send(http.get(url).header(AUTHORIZATION, header)).await?;
    check_status(response).await.map(drop)
}

/// Handles the challenge in the registry's response `headers`. Returns an `Authorization` header
/// that grants `scope`.
pub async fn authorize(
    http: &Client,
    headers: &HeaderMap,
    auth: Option<&RegistryAuth>,
    scope: &str,
) -> Result<HeaderValue, AuthError> {
    let values = headers.get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
    // As in Docker, a token is preferred if the registry offers both schemes.
    let challenge = values
        .flat_map(parse_challenges)
        .min_by_key(|challenge| matches!(challenge, Challenge::Basic))
        .ok_or(AuthError::NoSupportedChallenge)?;

    let value = match challenge {
        Challenge::Token { realm, service, scopes } => {
            let scopes = merge_scopes(scope, &scopes);
            let response = request_token(http, auth, &realm, &service, &scopes).await?;
            format!("Bearer {}", read_token(response).await?)
        }
        Challenge::Basic => match auth {
            Some(RegistryAuth::Basic { user, password }) => basic_authorization(user, password),
            Some(RegistryAuth::Identity(_)) => return Err(AuthError::IdentityTokenNotAccepted),
            None => return Err(AuthError::PasswordRequired),
        },
    };

    let mut header = HeaderValue::from_str(&value).map_err(|_| AuthError::InvalidToken)?;
    header.set_sensitive(true);
    Ok(header)
}

/// Parses the supported challenges in a `WWW-Authenticate` header.
fn parse_challenges(header: &str) -> Vec<Challenge> {
    let mut supported = Vec::new();
    for challenge in http_auth::parse_challenges(header).unwrap_or_default() {
        if challenge.scheme.eq_ignore_ascii_case("basic") {
            supported.push(Challenge::Basic);
        } else if challenge.scheme.eq_ignore_ascii_case("bearer")
            && let Some(realm) = challenge_parameter(&challenge, "realm")
        {
            let service = challenge_parameter(&challenge, "service").unwrap_or_default();
            let scopes = challenge_parameter(&challenge, "scope").unwrap_or_default();
            supported.push(Challenge::Token { realm, service, scopes });
        }
    }
    supported
}

/// Returns the client's scope, if any, and the challenge's scopes for other repositories. The
/// challenge for the API's root can have a placeholder, which is ignored for a login.
fn merge_scopes<'a>(own: &'a str, challenged: &'a str) -> Vec<&'a str> {
    let Some((resource, _)) = own.rsplit_once(':') else { return Vec::new() };

    let mut scopes = vec![own];
    for scope in challenged.split_whitespace() {
        let other = scope.rsplit_once(':').map_or("", |(other, _)| other);
        if other.starts_with("repository:") && other != resource {
            scopes.push(scope);
        }
    }
    scopes
}

fn challenge_parameter(challenge: &http_auth::ChallengeRef<'_>, name: &str) -> Option<String> {
    let (_, value) = challenge.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    Some(value.to_unescaped())
}

fn basic_authorization(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

/// Requests a bearer token from the token service at `realm`. An identity token is sent as an OAuth
/// 2 refresh token.
async fn request_token(
    http: &Client,
    auth: Option<&RegistryAuth>,
    realm: &str,
    service: &str,
    scopes: &[&str],
) -> Result<Response, AuthError> {
    let mut parameters = vec![("service", service), ("client_id", CLIENT_ID)];
    let scope_list = scopes.join(" ");
    if let Some(RegistryAuth::Identity(token)) = auth {
        parameters.extend([("grant_type", "refresh_token"), ("refresh_token", token)]);
        if !scopes.is_empty() {
            parameters.push(("scope", &scope_list));
        }
    } else {
        parameters.extend(scopes.iter().map(|scope| ("scope", *scope)));
    }
    if let Some(RegistryAuth::Basic { user, .. }) = auth {
        parameters.push(("account", user));
    }
    let mut url = Url::parse_with_params(realm, &parameters)
        .map_err(|error| AuthError::InvalidRealm(error.into()))?;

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

    match check_status(send(request).await?).await {
        Err(AuthError::InvalidCredentials { explanation }) if auth.is_none() => {
            Err(AuthError::AuthenticationRequired { explanation })
        }
        result => result,
    }
}

async fn send(request: Request) -> Result<Response, AuthError> {
    let response = request.timeout(READ_TIMEOUT * REQUEST_TIMEOUT_FACTOR).send().await;
    response.map_err(AuthError::Transport)
}

async fn check_status(response: Response) -> Result<Response, AuthError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }

    let explanation = response::read_error(response).await.explanation;
    Err(match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            AuthError::InvalidCredentials { explanation }
        }
        _ => AuthError::UnexpectedStatus { status, explanation },
    })
}

async fn read_token(response: Response) -> Result<String, AuthError> {
    let body = response.bytes(MAX_TOKEN_RESPONSE_BYTES).await.map_err(|error| match error {
        HttpError::TooLarge { limit } => AuthError::ResponseTooLarge { limit },
        error => AuthError::Transport(error),
    })?;

    let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let tokens = [json["access_token"].as_str(), json["token"].as_str()];
    let token = tokens.into_iter().flatten().find(|token| !token.is_empty());
    token.map(str::to_owned).ok_or(AuthError::MissingToken)
}
