//! Charges each request to its logged-in user, or else to the address of the connection.

use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use swarm_budget::{Caller, Protocol, Tier};

use crate::session::User;

/// Runs after the guard, which identifies the user. `swarmctl ui` has no budgets: its requests count at the daemon.
pub async fn enforce(request: Request, next: Next) -> Response {
    let Some(address) = swarm_budget::current() else { return next.run(request).await };
    let account = match request.extensions().get::<User>() {
        Some(user) => {
            address.budgets().account(Caller::new(Tier::Browser, format!("user {}", user.name)))
        }
        None => address,
    };
    let served = account.serve(Protocol::Http, request, |request| next.run(request.map(Body::new)));
    match served.await {
        Ok(response) => response.map(Body::new),
        Err(exceeded) => (StatusCode::TOO_MANY_REQUESTS, exceeded.to_string()).into_response(),
    }
}
