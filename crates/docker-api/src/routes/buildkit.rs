//! `/grpc` and `/session`: connections of clients that build by BuildKit's protocol.

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::post;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::record;
use crate::upgraded::Wish;

/// What both connections carry: HTTP/2 without TLS.
const PROTOCOL: &str = "h2c";

/// The calls of this module.
pub fn routes() -> Router<Api> {
    Router::new().route("/grpc", post(grpc)).route("/session", post(session))
}

/// A connection on which the client calls the daemon.
async fn grpc(State(api): State<Api>, mut request: Request) -> Result<Response> {
    let wish = wish(&mut request)?;
    Ok(wish.grant_as(PROTOCOL, move |connection| async move {
        let answering = api.buildkit().answer(connection, record::buildkit_auditor(api.clone()));
        api.stopping().run_until_cancelled(answering).await;
    }))
}

/// A connection on which the daemon calls the client.
async fn session(State(api): State<Api>, mut request: Request) -> Result<Response> {
    let wish = wish(&mut request)?;
    let headers = request.into_parts().0.headers;
    Ok(wish.grant_as(PROTOCOL, move |connection| async move {
        let open = api.buildkit().open(&headers, connection);
        api.stopping().run_until_cancelled(open).await;
    }))
}

fn wish(request: &mut Request) -> Result<Wish> {
    Wish::of(request).ok_or_else(|| Error::invalid("this call wants an upgrade to h2c"))
}
