//! Access levels for the Docker API. Read-only access uses an allowlist, so unlisted routes are denied.
//! [`crate::redact`] removes sensitive fields from the responses of allowed routes.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};

use swarm_api::ClientRole;

use crate::api::Api;
use crate::audit;
use crate::error::Error;
use crate::route_pattern;
use crate::user::User;

/// Access level granted to the clients of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Unrestricted access, equivalent to root on every node.
    Full,
    /// Read-only access.
    ReadOnly,
}

/// Routers for each access level.
#[derive(Clone)]
pub struct Routers {
    pub full: Router,
    pub read_only: Router,
    /// Builds a router that acts on behalf of an authenticated user.
    pub per_user: Arc<dyn Fn(User) -> Router + Send + Sync>,
}

impl Routers {
    /// Selects the router for a connection. `access` is an upper bound on the permissions of `user`.
    pub fn select(self, access: Access, user: Option<User>) -> Router {
        let is_viewer = |user: &User| user.client.role() == ClientRole::Viewer;
        let is_read_only = access == Access::ReadOnly || user.as_ref().is_some_and(is_viewer);
        match user {
            Some(user) if is_read_only => {
                // Attach the user so that denied requests can be attributed.
                Router::new().fallback_service(self.read_only).layer(Extension(user))
            }
            None if is_read_only => self.read_only,
            None => self.full,
            Some(user) => (self.per_user)(user),
        }
    }
}

/// Routes that read-only clients and operators may `GET`, in [`route_pattern`] syntax.
const READ_ONLY_ROUTES: &[&str] = &[
    "/_ping",
    "/configs",
    "/configs/*",
    "/containers/json",
    "/containers/*/changes",
    "/containers/*/json",
    "/containers/*/logs",
    "/containers/*/stats",
    "/containers/*/top",
    "/events",
    "/images/json",
    "/images/**/json",
    "/info",
    "/networks",
    "/networks/*",
    "/nodes",
    "/nodes/*",
    "/plugins",
    // `docker inspect NAME` looks up plugins before secrets and configs, and gives up if a lookup is denied.
    "/plugins/**/json",
    "/secrets",
    "/secrets/*",
    "/services",
    "/services/*",
    "/services/*/logs",
    "/system/df",
    "/tasks",
    "/tasks/*",
    "/tasks/*/logs",
    "/version",
    "/volumes",
    "/volumes/*",
];

/// Middleware that denies requests that are not on the read-only allowlist.
pub async fn enforce_read_only(
    State(api): State<Api>,
    mut request: Request,
    next: Next,
) -> Response {
    request.extensions_mut().insert(Access::ReadOnly);
    if is_read_only_route(request.method(), request.uri().path()) {
        return next.run(request).await;
    }
    if let Some(user) = request.extensions().get::<User>() {
        audit::record_denial(&api, user, request.method(), request.uri().path());
    }
    let message = format!(
        "{} {} is not allowed: this connection is read-only",
        request.method(),
        request.uri().path()
    );
    Error::new(StatusCode::FORBIDDEN, message).into_response()
}

/// Returns whether the request is on the read-only allowlist. `path` is not percent-decoded, so encoded literals never match.
pub fn is_read_only_route(method: &Method, path: &str) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
        && READ_ONLY_ROUTES.iter().any(|route| route_pattern::capture(route, path).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_denies_writes_and_sensitive_reads() {
        for path in ["/_ping", "/services", "/services/web", "/containers/x/json", "/events"] {
            assert!(is_read_only_route(&Method::GET, path), "{path}");
            assert!(
                !is_read_only_route(&Method::POST, path)
                    && !is_read_only_route(&Method::DELETE, path),
                "{path}"
            );
        }
        for path in ["/", "/swarm", "/swarm/unlockkey", "/images/x/%67et"] {
            assert!(!is_read_only_route(&Method::GET, path), "{path}");
        }
        for path in ["/containers/x/archive", "/containers/x/attach/ws"] {
            assert!(!is_read_only_route(&Method::GET, path), "{path}");
        }
        for path in ["/images/get", "/images/team/web/get"] {
            assert!(!is_read_only_route(&Method::GET, path), "{path}");
        }
        for path in ["/commit", "/images/create", "/images/load", "/images/prune", "/images/x/tag"]
        {
            assert!(!is_read_only_route(&Method::POST, path), "{path}");
        }
    }

    #[test]
    fn allows_all_docker_inspect_lookups() {
        for kind in ["containers", "images", "plugins"] {
            assert!(is_read_only_route(&Method::GET, &format!("/{kind}/web/json")), "{kind}");
        }
        for kind in ["configs", "networks", "nodes", "secrets", "services", "tasks", "volumes"] {
            assert!(is_read_only_route(&Method::GET, &format!("/{kind}/web")), "{kind}");
        }
    }

    #[test]
    fn denies_unlisted_routes() {
        for path in ["/images/team/web:1/json", "/containers/web/stats", "/volumes/a%20b"] {
            assert!(is_read_only_route(&Method::GET, path), "{path}");
        }
        for path in [
            "/containers/web/new-route",
            "/containers/web/archive/json",
            "/containers/web/%6Cogs",
            "/images/web/history",
            "/secrets/key/data",
            "/system/new-route",
        ] {
            assert!(!is_read_only_route(&Method::GET, path), "{path}");
        }
    }
}
