//! The page to which the proxy sends a browser that wants to open a route with sign-in. Its script
//! exchanges the browser's pass for a ticket, after a sign-in if necessary. This needs no session of
//! the web UI, so it also serves people without a role.

use axum::extract::{Form, State};
use axum::http::{HeaderName, StatusCode};
use axum::response::Html;
use tonic::Code;

use super::pages;
use crate::server::Server;
use crate::server::authenticator::TicketForm;
use crate::server::error::HttpError;

/// Header of the response to a sign-in with the pass. The script keeps the pass in local storage,
/// because a cookie would also go to the other ports of the host.
pub(super) const PASS_HEADER: HeaderName = HeaderName::from_static("x-swarm-site-pass");

/// `GET /login/site`
pub(super) async fn page(State(server): State<Server>) -> Result<Html<String>, HttpError> {
    Ok(Html(pages::sign_in(server.authenticator()?.single_sign_on().await.as_ref())))
}

/// `POST /login/site`. The response body is the URL that brings the ticket to the site.
pub(super) async fn issue_ticket(
    State(server): State<Server>,
    Form(form): Form<TicketForm>,
) -> Result<String, HttpError> {
    server.authenticator()?.ticket_url(form).await.map_err(|status| {
        let code = match status.code() {
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::FORBIDDEN,
        };
        HttpError(code, status.message().to_owned())
    })
}
