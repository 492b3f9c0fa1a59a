//! The routes for signing in and out. `swarmctl ui` accepts only its one-time link. A manager
//! passes passwords, invitations and the codes of the identity provider to the leader.
//!
//! Single sign-on keeps no state on the server. The browser or `swarmctl` that starts it keeps the
//! PKCE verifier, without which the code is useless, so any manager can complete it.

mod pages;

use axum::extract::{Extension, Form, Query, State};
use axum::http::header::SET_COOKIE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use swarm_api::sign_in::CALLBACK_PATH;
use swarm_client::engine::api_path;
use swarm_rpc::{SignInRequest, SignInResponse};
use tonic::Code;

use super::authenticator::Authenticator;
use super::error::HttpError;
use super::{RemoteAddr, Server, auth};
use crate::page;
use crate::session::User;

/// Returns the routes. Those below `/login` need no session.
pub(super) fn routes() -> Router<Server> {
    Router::new()
        .route("/login", get(with_token).post(open_session))
        .route("/login/invitation", get(invitation_page))
        .route("/login/sso", get(start_single_sign_on))
        .route(CALLBACK_PATH, get(finish_single_sign_on))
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

/// The credential of a browser. See [`SignInRequest`].
#[derive(Default, Deserialize)]
#[serde(default)]
struct SessionForm {
    user: String,
    invitation: String,
    password: String,
    code: String,
    verifier: String,
}

/// `POST /login`. The response body is the page key.
async fn open_session(
    State(server): State<Server>,
    Extension(remote): Extension<RemoteAddr>,
    Form(form): Form<SessionForm>,
) -> Result<Response, HttpError> {
    let SessionForm { user, invitation, password, code, verifier } = form;
    let request =
        SignInRequest { user, invitation, password, code, verifier, ..SignInRequest::default() };
    let (_, user) = sign_in(&server, request, remote).await?;

    let session = server.0.sessions.open(user);
    Ok(([(SET_COOKIE, session_cookie_header(&server, &session.cookie))], session.page_key)
        .into_response())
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
    let (response, user) = sign_in(&server, request, remote).await?;
    Ok(Json(IssuedContext {
        identity: format!("{} ({})", user.name, user.permissions.describe()),
        hosts,
        ca: response.root_ca_pem,
        certificate: response.certificate_pem,
    }))
}

/// Has the managers verify a credential, and waits until this node accepts its owner.
async fn sign_in(
    server: &Server,
    request: SignInRequest,
    RemoteAddr(remote_addr): RemoteAddr,
) -> Result<(SignInResponse, User), HttpError> {
    let authenticator = server.authenticator()?;
    let response = authenticator.sign_in(request, remote_addr).await.map_err(|status| {
        let code = match status.code() {
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::FORBIDDEN,
        };
        HttpError(code, status.message().to_owned())
    })?;

    let digest = response.client.clone().unwrap_or_default().digest;
    let Some(user) = authenticator.user(digest, remote_addr).await else {
        let message = "this manager is not up to date: sign in again".to_owned();
        return Err(HttpError(StatusCode::SERVICE_UNAVAILABLE, message));
    };
    Ok((response, user))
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
}

/// `GET /login/callback`. Passes the code to the tab or the `swarmctl` that has the verifier.
async fn finish_single_sign_on(Query(query): Query<CallbackQuery>) -> Response {
    // The provider's error is not shown, because anyone can put a text into this URL.
    if query.code.is_empty() {
        let text = "The identity provider has not signed you in.";
        let page = Html(page::message_page("Not signed in", text));
        return (StatusCode::FORBIDDEN, page).into_response();
    }

    match query.state.split_once('.').and_then(|(port, _)| port.parse::<u16>().ok()) {
        None | Some(0) => Html(pages::callback()).into_response(),
        Some(port) => {
            let parameters = [("state", query.state.as_str()), ("code", query.code.as_str())];
            let url = format!("http://127.0.0.1:{port}/{}", api_path(&[], &parameters));
            Redirect::to(&url).into_response()
        }
    }
}

/// `POST /logout`
async fn log_out(State(server): State<Server>, headers: HeaderMap) -> Response {
    server.0.sessions.close(&auth::cookie(&headers, &server.0.cookie_name).unwrap_or_default());
    ([(SET_COOKIE, session_cookie_header(&server, "") + "; Max-Age=0")], "logged out")
        .into_response()
}

/// Returns the `Set-Cookie` value for a session. `Secure` requires TLS. With `SameSite=Strict`, a
/// link in a chat or an alert would lead to the sign-in page. The cookie alone changes nothing.
fn session_cookie_header(server: &Server, value: &str) -> String {
    let secure = if server.0.authenticator.is_some() { "; Secure" } else { "" };
    format!("{}={value}; Path=/; HttpOnly; SameSite=Lax{secure}", server.0.cookie_name)
}
