//! What a build may use of whoever wants the image: secrets, logins and keys. None of it gets into the image.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_engine::image::RegistryAuth;
use tokio::net::UnixStream;
use zeroize::Zeroizing;

use crate::error::Result;

/// Lends them. Each is asked for when it is needed.
pub trait Credentials: Send + Sync {
    /// The secret with this id, if there is one.
    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Zeroizing<Vec<u8>>>>>;

    /// The login for a registry, if there is one.
    fn registry_auth<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>>;

    /// Whether there is an ssh agent with this id.
    fn has_agent<'a>(&'a self, _id: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }

    /// Passes on what a program and the agent say to one another, until either ends.
    fn forward_agent<'a>(&'a self, _id: &'a str, _stream: UnixStream) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}

/// What came with the request.
#[derive(Default)]
pub struct StaticCredentials {
    /// Secrets by id.
    pub secrets: BTreeMap<String, Zeroizing<Vec<u8>>>,
    /// Logins by the names of registries.
    pub registries: BTreeMap<String, RegistryAuth>,
}

impl Credentials for StaticCredentials {
    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Zeroizing<Vec<u8>>>>> {
        Box::pin(async { Ok(self.secrets.get(id).cloned()) })
    }

    fn registry_auth<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        Box::pin(async { self.registries.get(registry).cloned() })
    }
}
