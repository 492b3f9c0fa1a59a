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
    pub per_user: Arc<dyn Fn(User) -> Router + Send + Sync>,
}

impl Routers {
    /// Selects the router for a connection. `access` is an upper bound on the permissions of
    /// `user`.
    pub fn select(self, access: Access, user: Option<User>) -> Router {
        let is_viewer = user.as_ref().is_some_and(|user| user.client.role() == ClientRole::Viewer);
        let is_read_only = access == Access::ReadOnly || is_viewer;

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
