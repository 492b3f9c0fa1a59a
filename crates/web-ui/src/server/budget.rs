//! Charges each request to the logged-in user, or to the connection's address if there is no user.

use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use swarm_budget::{Caller, Protocol, Tier};

use crate::session::User;

/// Middleware that runs after authentication has identified the user. `swarmctl ui` has no budgets,
/// because the daemon accounts for its requests.
pub async fn enforce(request: Request, next: Next) -> Response {
    let Some(address_account) = swarm_budget::current() else { return next.run(request).await };
    let account = match request.extensions().get::<User>() {
        Some(user) => address_account
            .budgets()
            .account(Caller::new(Tier::Browser, format!("user {}", user.name))),
        None => address_account,
    };

    let served = account.serve(Protocol::Http, request, |request| next.run(request.map(Body::new)));
    match served.await {
        Ok(response) => response.map(Body::new),
        Err(exceeded) => (StatusCode::TOO_MANY_REQUESTS, exceeded.to_string()).into_response(),
    }
}
