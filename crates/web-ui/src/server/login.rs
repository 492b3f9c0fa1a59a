//! Login and logout routes. The local server authenticates by a one-time token and the TLS server
//! by a signature. Both create the same kind of session, with a cookie and a page key.

use axum::extract::{Extension, Form, Query, State};
use axum::http::header::{HOST, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use serde::Deserialize;

use super::challenge::LoginForm;
use super::error::HttpError;
use super::{RemoteAddr, Server, auth};
use crate::page;

#[derive(Deserialize)]
pub(super) struct TokenQuery {
    #[serde(default)]
    key: String,
}

/// `GET /login?key=TOKEN`
pub(super) async fn with_token(
    State(server): State<Server>,
    Query(token): Query<TokenQuery>,
) -> Response {
    if token.key.is_empty() {
        return server.login_required();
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

/// `GET /login/challenge`
pub(super) async fn challenge(State(server): State<Server>) -> String {
    server.0.challenges.issue()
}

/// `POST /login`. The response body is the page key.
pub(super) async fn with_signature(
    State(server): State<Server>,
    Extension(RemoteAddr(remote_addr)): Extension<RemoteAddr>,
    headers: HeaderMap,
    Form(form): Form<LoginForm>,
) -> Result<Response, HttpError> {
    let authenticator = server.0.authenticator.as_ref().ok_or_else(HttpError::not_found)?;

    // The auth middleware has already validated the host against the certificate.
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let proof = form.proof(host).map_err(denied)?;
    let user = authenticator.authenticate(&proof, remote_addr).map_err(denied)?;
    server.0.challenges.redeem(&form.challenge, &user.name).map_err(denied)?;

    let session = server.0.sessions.open(user);
    Ok(([(SET_COOKIE, session_cookie_header(&server, &session.cookie))], session.page_key)
        .into_response())
}

fn denied(reason: impl std::error::Error) -> HttpError {
    HttpError(StatusCode::FORBIDDEN, reason.to_string())
}

/// `POST /logout`
pub(super) async fn log_out(State(server): State<Server>, headers: HeaderMap) -> Response {
    server.0.sessions.close(&auth::cookie(&headers, &server.0.cookie_name).unwrap_or_default());
    ([(SET_COOKIE, session_cookie_header(&server, "") + "; Max-Age=0")], "logged out")
        .into_response()
}

/// Returns the `Set-Cookie` value for a session. `Secure` requires TLS.
fn session_cookie_header(server: &Server, value: &str) -> String {
    let secure = if server.0.authenticator.is_some() { "; Secure" } else { "" };
    format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}", server.0.cookie_name)
}
