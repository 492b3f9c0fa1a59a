//! Login and logout routes. The local server authenticates by a one-time token and the TLS server by a signature. Both
//! create the same kind of session, with a cookie and a page key.

use axum::extract::{Extension, Form, Query, State};
use axum::http::header::{HOST, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use serde::Deserialize;

use super::door::{Claim, LoginError};
use super::refusal::Refusal;
use super::{Remote, Site, guard};
use crate::page;

#[derive(Deserialize)]
pub(super) struct Token {
    #[serde(default)]
    key: String,
}

/// `GET /login?key=TOKEN`
pub(super) async fn with_token(State(site): State<Site>, Query(token): Query<Token>) -> Response {
    if token.key.is_empty() {
        return site.ask_to_log_in();
    }
    match site.0.sessions.enter(&token.key) {
        Ok(session) => {
            let page = Html(page::welcome(&session.page_key));
            ([(SET_COOKIE, set_cookie(&site, &session.cookie))], page).into_response()
        }
        Err(error) => {
            let text = format!("Login failed: {error}. Run swarmctl ui again for a new link.");
            (StatusCode::FORBIDDEN, Html(page::plain("Not logged in", &text))).into_response()
        }
    }
}

/// `GET /login/challenge`
pub(super) async fn challenge(State(site): State<Site>) -> String {
    site.0.challenges.issue()
}

/// `POST /login`. The response body is the page key.
pub(super) async fn with_signature(
    State(site): State<Site>,
    Extension(Remote(from)): Extension<Remote>,
    headers: HeaderMap,
    Form(claim): Form<Claim>,
) -> Result<Response, Refusal> {
    let door = site.0.door.as_ref().ok_or_else(Refusal::missing)?;
    let denied = |error: LoginError| Refusal(StatusCode::FORBIDDEN, error.to_string());
    // The guard has checked it against the certificate.
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let proof = claim.proof(host).map_err(denied)?;
    let user = door.admit(&proof, from).map_err(|why| Refusal(StatusCode::FORBIDDEN, why))?;
    site.0.challenges.redeem(&claim.challenge, &user.name).map_err(denied)?;
    let session = site.0.sessions.open(user);
    Ok(([(SET_COOKIE, set_cookie(&site, &session.cookie))], session.page_key).into_response())
}

/// `POST /logout`
pub(super) async fn log_out(State(site): State<Site>, headers: HeaderMap) -> Response {
    site.0.sessions.close(&guard::cookie(&headers, &site.0.cookie).unwrap_or_default());
    ([(SET_COOKIE, set_cookie(&site, "") + "; Max-Age=0")], "logged out").into_response()
}

/// Returns the `Set-Cookie` value for a session. `Secure` requires TLS.
fn set_cookie(site: &Site, value: &str) -> String {
    let secure = if site.0.door.is_some() { "; Secure" } else { "" };
    format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}", site.0.cookie)
}
