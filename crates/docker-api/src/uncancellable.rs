//! Runs mutating requests to completion even if the client disconnects, so that containers are not left partially
//! started or stopped.

use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use tokio_util::task::TaskTracker;

/// Middleware that runs mutating requests in a separate task, which is not canceled if the client disconnects.
pub async fn run_to_completion(
    State(mutations): State<TaskTracker>,
    request: Request,
    next: Next,
) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    // `/wait` can block indefinitely, so it must remain cancelable.
    if is_read || request.uri().path().ends_with("/wait") {
        return next.run(request).await;
    }
    match swarm_budget::spawn(mutations.track_future(next.run(request))).await {
        Ok(response) => response,
        // The task is never aborted, so this must be a panic.
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
