//! The routes for signing in and out. `swarmctl ui` accepts only its one-time link. A manager
//! passes passwords, invitations and the codes of the identity provider to the leader.
//!
//! Single sign-on keeps no state on the server. The browser or `swarmctl` that starts it keeps the
//! PKCE verifier, without which the code is useless, so any manager can complete it.

mod pages;
mod site;
mod step;

use std::time::Duration;

use axum::extract::{Extension, Form, Query, State};
use axum::http::header::SET_COOKIE;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{AppendHeaders, Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use cookie::{Cookie, SameSite};
use serde::{Deserialize, Serialize};
use swarm_api::cluster::sign_in::CALLBACK_PATH;
use swarm_api::ingress::site::HAND_OVER_PATH;
use swarm_client::call;
use swarm_client::engine::api_path;
use swarm_rpc::{SignInRequest, SignInResponse, SignOutRequest};
use tokio::time::timeout;
use tonic::Code;

use self::step::NextStep;
use super::authenticator::Authenticator;
use super::error::HttpError;
use super::{RemoteAddr, Server, auth};
use crate::page;
use crate::session::User;

/// Cookie with [`SignInResponse::browser_token`].
const BROWSER_COOKIE: &str = "__Host-swarm-browser";
/// The longest lifetime that browsers allow.
const BROWSER_COOKIE_DAYS: i64 = 400;
/// Response header with [`SignInResponse::recovery_code`].
const RECOVERY_CODE_HEADER: HeaderName = HeaderName::from_static("x-swarm-recovery-code");
/// Maximum time that logging out waits for the managers.
const SIGN_OUT_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the routes. Those below `/login` need no session.
pub(super) fn routes() -> Router<Server> {
    Router::new()
        .route("/login", get(with_token).post(open_session))
        .route("/login/invitation", get(invitation_page))
        .route("/login/second-factor", get(second_factor_page))
        .route("/login/sso", get(start_single_sign_on))
        .route(CALLBACK_PATH, get(finish_single_sign_on))
        .route(HAND_OVER_PATH, get(site::page).post(site::issue_ticket))
        .route("/login/certificate", post(issue_certificate))
        .route("/logout", post(log_out))
}

impl Server {
    /// Returns the sign-in page, as the response to a request without a session.
    pub(super) async fn login_required(&self) -> Response {
        let page = match &self.0.authenticator {
            Some(authenticator) => pages::sign_in(authenticator.single_sign_on().await.as_ref()),
            None => {
                page::message_page("Sign in", "Run swarmctl ui on your machine to open the web UI.")
            }
        };
        (StatusCode::UNAUTHORIZED, Html(page)).into_response()
    }

    fn authenticator(&self) -> Result<&dyn Authenticator, HttpError> {
        match &self.0.authenticator {
            Some(authenticator) => Ok(authenticator.as_ref()),
            None => Err(HttpError::not_found()),
        }
    }
}

#[derive(Deserialize)]
struct TokenQuery {
    #[serde(default)]
    key: String,
}

/// `GET /login?key=TOKEN`
async fn with_token(State(server): State<Server>, Query(token): Query<TokenQuery>) -> Response {
    if token.key.is_empty() {
        return server.login_required().await;
    }

    match server.0.sessions.redeem_token(&token.key) {
        Ok(session) => {
            let page = Html(page::post_login_page(&session.page_key));
            ([(SET_COOKIE, session_cookie_header(&server, &session.cookie))], page).into_response()
        }
        Err(error) => {
            let text = format!("Login failed: {error}. Run swarmctl ui again for a new link.");
            (StatusCode::FORBIDDEN, Html(page::message_page("Not logged in", &text)))
                .into_response()
        }
    }
}

/// `GET /login/invitation#TOKEN`. Only the page's script sees the token.
async fn invitation_page() -> Html<String> {
    Html(pages::invitation())
}

/// `GET /login/second-factor`. It asks for the password even during a session.
async fn second_factor_page() -> Html<String> {
    Html(pages::second_factor())
}

/// The credential of a browser. See [`SignInRequest`].
#[derive(Default, Deserialize)]
#[serde(default)]
struct SessionForm {
    user: String,
    invitation: String,
    password: String,
    code: String,
    verifier: String,
    totp_code: String,
    recovery_code: String,
    new_totp_secret: String,
    set_up_second_factor: bool,
}

/// `POST /login`. The response body is the page key, which is empty for someone without a role, or a
/// [`NextStep`] with the status 202.
async fn open_session(
    State(server): State<Server>,
    Extension(remote): Extension<RemoteAddr>,
    headers: HeaderMap,
    Form(form): Form<SessionForm>,
) -> Result<Response, HttpError> {
    let request = SignInRequest {
        user: form.user,
        invitation: form.invitation,
        password: form.password,
        code: form.code,
        verifier: form.verifier,
        totp_code: form.totp_code,
        recovery_code: form.recovery_code,
        new_totp_secret: form.new_totp_secret,
        set_up_second_factor: form.set_up_second_factor,
        browser_token: auth::cookie(&headers, BROWSER_COOKIE).unwrap_or_default(),
        ..SignInRequest::default()
    };
    let response = verify(&server, request, remote).await?;
    if response.client.is_none() && response.site_pass.is_empty() {
        return Ok((StatusCode::ACCEPTED, Json(NextStep::new(response))).into_response());
    }

    let mut headers = Vec::new();
    let mut page_key = String::new();
    if response.client.as_ref().is_some_and(|client| !client.visitor) {
        let session = server.0.sessions.open(wait_for_user(&server, &response, remote).await?);
        headers.push((SET_COOKIE, session_cookie_header(&server, &session.cookie)));
        page_key = session.page_key;
    }
    headers.push((site::PASS_HEADER, response.site_pass));
    if !response.browser_token.is_empty() {
        let mut browser = new_cookie(&server, BROWSER_COOKIE, &response.browser_token);
        browser.set_max_age(cookie::time::Duration::days(BROWSER_COOKIE_DAYS));
        headers.push((SET_COOKIE, browser.to_string()));
    }
    if !response.recovery_code.is_empty() {
        headers.push((RECOVERY_CODE_HEADER, response.recovery_code));
    }
    Ok((AppendHeaders(headers), page_key).into_response())
}

/// The credential of `swarmctl context login`. See [`SignInRequest`].
#[derive(Default, Deserialize)]
#[serde(default)]
struct CertificateForm {
    code: String,
    verifier: String,
    id_token: String,
    /// Hex-encoded certificate signing request.
    csr: String,
}

/// The response to `POST /login/certificate`: a context without its private key.
#[derive(Serialize, Deserialize)]
pub struct IssuedContext {
    /// The name and role of the client, such as `okta:anna@example.com (admin)`.
    pub identity: String,
    pub hosts: Vec<String>,
    pub ca: String,
    pub certificate: String,
}

/// `POST /login/certificate`
async fn issue_certificate(
    State(server): State<Server>,
    Extension(remote): Extension<RemoteAddr>,
    Form(form): Form<CertificateForm>,
) -> Result<Json<IssuedContext>, HttpError> {
    let CertificateForm { code, verifier, id_token, csr } = form;
    let Some(csr_der) = hex::decode(csr).ok().filter(|der| !der.is_empty()) else {
        return Err(HttpError::invalid("csr: expected hexadecimal digits".to_owned()));
    };

    // This is checked first, because a token can be used only once.
    let hosts = server.authenticator()?.api_endpoints().await;
    if hosts.is_empty() {
        let message =
            "no manager accepts remote clients: run 'swarmctl cluster update --remote-api on'";
        return Err(HttpError::invalid(message.to_owned()));
    }

    let request = SignInRequest { code, verifier, id_token, csr_der, ..SignInRequest::default() };
    let response = verify(&server, request, remote).await?;
    let user = wait_for_user(&server, &response, remote).await?;
    Ok(Json(IssuedContext {
        identity: format!("{} ({})", user.name, user.permissions.describe()),
        hosts,
        ca: response.root_ca_pem,
        certificate: response.certificate_pem,
    }))
}

/// Has the managers verify a credential.
async fn verify(
    server: &Server,
    request: SignInRequest,
    RemoteAddr(remote_addr): RemoteAddr,
) -> Result<SignInResponse, HttpError> {
    server.authenticator()?.sign_in(request, remote_addr).await.map_err(|status| {
        let code = match status.code() {
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Code::InvalidArgument => StatusCode::UNPROCESSABLE_ENTITY,
            _ => StatusCode::FORBIDDEN,
        };
        HttpError(code, status.message().to_owned())
    })
}

/// Waits until this node accepts the client that has just signed in.
async fn wait_for_user(
    server: &Server,
    response: &SignInResponse,
    RemoteAddr(remote_addr): RemoteAddr,
) -> Result<User, HttpError> {
    let digest = response.client.clone().unwrap_or_default().digest;
    server.authenticator()?.user(digest, remote_addr).await.ok_or_else(|| {
        let message = "this manager is not up to date: sign in again".to_owned();
        HttpError(StatusCode::SERVICE_UNAVAILABLE, message)
    })
}

#[derive(Deserialize)]
struct StartQuery {
    /// The PKCE challenge, which is also the nonce.
    challenge: String,
    /// The loopback port on which `swarmctl` waits for the code, or 0 for a browser session.
    #[serde(default)]
    port: u16,
}

/// `GET /login/sso`. Sends the browser to the provider, with the state `PORT.CHALLENGE`.
async fn start_single_sign_on(
    State(server): State<Server>,
    Query(query): Query<StartQuery>,
) -> Result<Redirect, HttpError> {
    let Some(urls) = server.authenticator()?.single_sign_on().await else {
        let message = "this cluster has no single sign-on: see 'swarmctl sso set'".to_owned();
        return Err(HttpError(StatusCode::NOT_FOUND, message));
    };

    let redirect_url = format!("{}{CALLBACK_PATH}", urls.ui_url);
    let state = format!("{}.{}", query.port, query.challenge);
    let parameters = [
        ("redirect_uri", redirect_url.as_str()),
        ("state", state.as_str()),
        ("nonce", query.challenge.as_str()),
        ("code_challenge", query.challenge.as_str()),
        ("code_challenge_method", "S256"),
    ];
    let parameters = api_path(&[], &parameters).replacen('?', "&", 1);
    Ok(Redirect::to(&format!("{}{parameters}", urls.authorization_url)))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CallbackQuery {
    code: String,
    state: String,
    error: String,
    error_description: String,
}

impl CallbackQuery {
    /// Returns why the provider has sent no code (RFC 6749, section 4.1.2.1), if it has not.
    fn failure(&self) -> Option<String> {
        if !self.code.is_empty() {
            return None;
        }

        let mut text = "the identity provider has not signed you in".to_owned();
        for part in [&self.error, &self.error_description].into_iter().filter(|p| !p.is_empty()) {
            text += &format!(": {:.500}", part.trim_end_matches('.'));
        }
        if self.error == "invalid_scope" {
            text +=
                ". An admin can choose other scopes with the option --scope of 'swarmctl sso set'";
        }
        Some(text)
    }
}

/// `GET /login/callback`. Passes the code or the provider's error to the tab or the `swarmctl` that
/// has the verifier. Anyone can put a text into this URL, so they show an error only if the state is
/// their own.
async fn finish_single_sign_on(Query(query): Query<CallbackQuery>) -> Response {
    let failure = query.failure();
    match query.state.split_once('.').and_then(|(port, _)| port.parse::<u16>().ok()) {
        None | Some(0) => Html(pages::callback(failure.as_deref())).into_response(),
        Some(port) => {
            let result = failure.as_deref().map_or(("code", query.code.as_str()), |e| ("error", e));
            let parameters = [("state", query.state.as_str()), result];
            let url = format!("http://127.0.0.1:{port}/{}", api_path(&[], &parameters));
            Redirect::to(&url).into_response()
        }
    }
}

/// `POST /logout`. Also succeeds if the session has already ended.
async fn log_out(
    State(server): State<Server>,
    user: Option<Extension<User>>,
    headers: HeaderMap,
) -> Response {
    server.0.sessions.close(&auth::cookie(&headers, &server.0.cookie_name).unwrap_or_default());

    // Without its cookie, the stored session is only a row in a list, which expires automatically.
    if let Some(Extension(user)) = user.filter(|user| user.is_stored_session) {
        let client = user.connection.client();
        let removal = async { call!(client, sign_out, SignOutRequest {}) };
        if !matches!(timeout(SIGN_OUT_TIMEOUT, removal).await, Ok(Ok(_))) {
            tracing::debug!("failed to remove a session from the list of clients");
        }
    }

    let mut removal = new_cookie(&server, &server.0.cookie_name, "");
    removal.make_removal();
    ([(SET_COOKIE, removal.to_string())], "logged out").into_response()
}

/// Returns the `Set-Cookie` value for a session.
fn session_cookie_header(server: &Server, value: &str) -> String {
    new_cookie(server, &server.0.cookie_name, value).to_string()
}

/// `Secure` requires TLS. With `SameSite=Strict`, a link in a chat or an alert would lead to the
/// sign-in page. The cookie alone changes nothing.
fn new_cookie<'a>(server: &Server, name: &'a str, value: &'a str) -> Cookie<'a> {
    let builder = Cookie::build((name, value)).path("/").http_only(true).same_site(SameSite::Lax);
    builder.secure(server.0.authenticator.is_some()).build()
}
