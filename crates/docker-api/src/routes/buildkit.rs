//! `/grpc` and `/session`: connections of clients that build by BuildKit's protocol.

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::post;

use crate::api::Api;
use crate::audit;
use crate::error::{Error, Result};
use crate::hijack::UpgradeRequest;

/// What both connections carry: HTTP/2 without TLS.
const PROTOCOL: &str = "h2c";

/// The calls of this module.
pub fn routes() -> Router<Api> {
    Router::new().route("/grpc", post(grpc)).route("/session", post(session))
}

/// A connection on which the client calls the daemon.
async fn grpc(State(api): State<Api>, mut request: Request) -> Result<Response> {
    let upgrade = require_upgrade(&mut request)?;
    Ok(upgrade.accept_as(PROTOCOL, move |connection| async move {
        let serve =
            api.buildkit().serve_connection(connection, audit::buildkit_auditor(api.clone()));
        api.stopping().run_until_cancelled(serve).await;
    }))
}

/// A connection on which the daemon calls the client.
async fn session(State(api): State<Api>, mut request: Request) -> Result<Response> {
    let upgrade = require_upgrade(&mut request)?;
    let headers = request.into_parts().0.headers;
    Ok(upgrade.accept_as(PROTOCOL, move |connection| async move {
        let open = api.buildkit().serve_session(&headers, connection);
        api.stopping().run_until_cancelled(open).await;
    }))
}

fn require_upgrade(request: &mut Request) -> Result<UpgradeRequest> {
    UpgradeRequest::from_request(request)
        .ok_or_else(|| Error::invalid("this call wants an upgrade to h2c"))
}
