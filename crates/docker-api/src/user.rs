//! Remote API clients that are registered with the managers.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::StatusCode;
use swarm_api::{ApiClient, ClientRole};
use swarm_client::Client;

use crate::error::Error;

/// An authenticated remote user.
#[derive(Debug, Clone)]
pub struct User {
    pub client: ApiClient,
    pub remote_addr: Option<SocketAddr>,
}

/// Creates a cluster client that acts on behalf of a user.
pub type ClientFactory = Arc<dyn Fn(&User) -> Client + Send + Sync>;

impl User {
    /// Returns whether the user has the admin role.
    pub fn is_admin(&self) -> bool {
        self.client.role() == ClientRole::Admin
    }

    /// Returns a 403 error that denies `action` to this user.
    pub fn permission_denied(&self, action: &str) -> Error {
        let name = &self.client.name;
        let role = self.client.role().as_str();
        let permissions = self.client.describe_permissions();
        let message =
            format!("{action} is not permitted for client {name}: role {role} may {permissions}");
        Error::new(StatusCode::FORBIDDEN, message)
    }
}
