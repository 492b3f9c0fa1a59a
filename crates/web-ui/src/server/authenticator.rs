//! The interface through which the web UI of a manager signs people in.

use std::net::SocketAddr;

use futures::future::BoxFuture;
use serde::Deserialize;
use swarm_rpc::{SignInRequest, SignInResponse};
use tonic::Status;

use crate::session::User;

/// The URLs for signing in through the identity provider.
pub struct SingleSignOn {
    /// The provider's sign-in page. Already has a query.
    pub authorization_url: String,
    /// The web UI, as it is registered with the provider.
    pub ui_url: String,
}

/// A browser's pass, and the query that the proxy has sent it with.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct TicketForm {
    pub pass: String,
    pub site: String,
    pub challenge: String,
    pub state: String,
}

/// Connects the sign-in pages to a cluster. The managers verify all credentials.
pub trait Authenticator: Send + Sync {
    /// Returns whether the server has a certificate for `name`, a DNS name or an IP address.
    fn is_server_name(&self, name: &str) -> bool;

    /// Sends a request to the managers on behalf of the anonymous visitor at `remote_addr`.
    fn sign_in(
        &self,
        request: SignInRequest,
        remote_addr: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<SignInResponse, Status>>;

    /// Returns the user for the digest of a client that has just signed in. Returns `None` if the
    /// node does not learn of that client within seconds.
    fn user(&self, digest: String, remote_addr: Option<SocketAddr>) -> BoxFuture<'_, Option<User>>;

    /// Returns `None` unless people can sign in through an identity provider.
    fn single_sign_on(&self) -> BoxFuture<'_, Option<SingleSignOn>>;

    /// Returns the URL that brings a ticket to a route with sign-in. Fails with `Unauthenticated` if
    /// the site exists, but the pass is not valid.
    fn ticket_url(&self, form: TicketForm) -> BoxFuture<'_, Result<String, Status>>;

    /// Returns the endpoints at which the managers accept client certificates.
    fn api_endpoints(&self) -> BoxFuture<'_, Vec<String>>;
}
