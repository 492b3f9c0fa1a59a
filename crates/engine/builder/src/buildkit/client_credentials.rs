//! Combines the credentials of a client's session with those in its request.

use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_image::RegistryAuth;
use tokio::net::UnixStream;
use zeroize::Zeroizing;

use crate::buildkit::session::Session;
use crate::error::Result;
use crate::{Credentials, StaticCredentials};

/// Credentials of one build. The session takes precedence.
pub struct ClientCredentials {
    pub session: Option<Arc<Session>>,
    pub fallback: Arc<StaticCredentials>,
}

impl Credentials for ClientCredentials {
    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Zeroizing<Vec<u8>>>>> {
        Box::pin(async move {
            if let Some(session) = &self.session
                && let Some(secret) = session.secret(id).await?
            {
                return Ok(Some(secret));
            }
            self.fallback.secret(id).await
        })
    }

    fn registry_auth<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        Box::pin(async move {
            if let Some(session) = &self.session
                && let Some(auth) = session.registry_auth(registry).await
            {
                return Some(auth);
            }
            self.fallback.registry_auth(registry).await
        })
    }

    fn has_ssh_agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool> {
        match &self.session {
            Some(session) => session.has_ssh_agent(id),
            None => self.fallback.has_ssh_agent(id),
        }
    }

    fn forward_ssh_agent<'a>(&'a self, id: &'a str, stream: UnixStream) -> BoxFuture<'a, ()> {
        match &self.session {
            Some(session) => session.forward_ssh_agent(id, stream),
            None => self.fallback.forward_ssh_agent(id, stream),
        }
    }
}
