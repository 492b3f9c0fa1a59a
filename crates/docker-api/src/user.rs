//! Clients from other machines, whom the managers know.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::StatusCode;
use swarm_api::{ApiClient, ClientRole};
use swarm_client::Client;

use crate::error::Error;

/// Somebody who uses the cluster from another machine.
#[derive(Debug, Clone)]
pub struct User {
    pub client: ApiClient,
    pub remote_addr: Option<SocketAddr>,
}

/// Gives the connection to the cluster on which a user speaks for himself.
pub type ClientFactory = Arc<dyn Fn(&User) -> Client + Send + Sync>;

impl User {
    /// Whether he may do everything.
    pub fn is_admin(&self) -> bool {
        self.client.role() == ClientRole::Admin
    }

    /// Says that he may not do this.
    pub fn permission_denied(&self, action: &str) -> Error {
        let (name, role) = (&self.client.name, self.client.role().as_str());
        let permissions = self.client.describe_permissions();
        let message =
            format!("{action} is not for client {name}: with the role {role} it may {permissions}");
        Error::new(StatusCode::FORBIDDEN, message)
    }
}
