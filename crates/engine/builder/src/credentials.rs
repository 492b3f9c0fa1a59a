//! Client-provided secrets, registry credentials and SSH agents. None of them is stored in the
//! image.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_image::RegistryAuth;
use tokio::net::UnixStream;
use zeroize::Zeroizing;

use crate::error::Result;

/// Provides credentials to a build on demand.
pub trait Credentials: Send + Sync {
    /// Returns the secret with the specified ID, if any.
    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Zeroizing<Vec<u8>>>>>;

    /// Returns the credentials for a registry, if any.
    fn registry_auth<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>>;

    /// Returns whether an SSH agent with the specified ID is available.
    fn has_ssh_agent<'a>(&'a self, _id: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }

    /// Forwards a connection to the SSH agent until either side closes it.
    fn forward_ssh_agent<'a>(&'a self, _id: &'a str, _stream: UnixStream) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}

/// Credentials included in the build request.
#[derive(Default)]
pub struct StaticCredentials {
    /// Secrets by ID.
    pub secrets: BTreeMap<String, Zeroizing<Vec<u8>>>,
    /// Credentials by registry name.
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
