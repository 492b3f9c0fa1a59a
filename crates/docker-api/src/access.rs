//! Access levels of the Docker API's connections. Read-only access allows only the routes declared
//! for viewers.

use std::sync::Arc;

use axum::{Extension, Router};
use swarm_api::ClientRole;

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
    pub per_user: Arc<dyn Fn(User, Access) -> Router + Send + Sync>,
}

impl Routers {
    /// Selects the router for a connection. `access` is an upper bound on the permissions of
    /// `user`.
    pub fn select(self, access: Access, user: Option<User>) -> Router {
        let Some(user) = user else {
            return if access == Access::ReadOnly { self.read_only } else { self.full };
        };

        let read_only = match (user.client.role(), access) {
            (ClientRole::Viewer, _) | (ClientRole::Admin, Access::ReadOnly) => self.read_only,
            // The shared router would show the operator the logs of all stacks.
            (ClientRole::Operator, Access::ReadOnly) => (self.per_user)(user.clone(), access),
            (_, Access::Full) => return (self.per_user)(user, access),
        };

        // Attach the user so that denied requests can be attributed.
        Router::new().fallback_service(read_only).layer(Extension(user))
    }
}
