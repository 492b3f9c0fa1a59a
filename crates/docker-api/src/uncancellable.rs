//! What a client has begun to change is done to its end, also if the client goes meanwhile: a container would be half started, or
//! half stopped.

use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use tokio_util::task::TaskTracker;

/// Passes a request on. If it changes something, its answer is made whether or not anybody waits for it.
pub async fn run_to_completion(
    State(mutations): State<TaskTracker>,
    request: Request,
    next: Next,
) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    // This one waits for what others do, which may take for ever.
    if is_read || request.uri().path().ends_with("/wait") {
        return next.run(request).await;
    }
    match swarm_budget::spawn(mutations.track_future(next.run(request))).await {
        Ok(response) => response,
        // It is never aborted.
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
