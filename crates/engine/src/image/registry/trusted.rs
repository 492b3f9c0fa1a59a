//! Registries that this node is told of while it runs, with their certificates and logins.

use std::sync::Arc;

use super::RegistryAuth;

/// A registry with all that it takes to use it.
#[derive(Clone, Debug)]
pub struct TrustedRegistry {
    /// Where it answers, as HOST:PORT.
    pub address: String,
    /// Its own certificate, PEM.
    pub certificate: Vec<u8>,
    /// The default credentials. Workers have none.
    pub auth: Option<RegistryAuth>,
}

/// Finds a registry by the host in names of images (`HOST[:PORT]`).
pub type RegistryLookup = dyn Fn(&str) -> Option<TrustedRegistry> + Send + Sync;

/// The registries that somebody else keeps the list of.
#[derive(Clone, Default)]
pub struct TrustedRegistries(Option<Arc<RegistryLookup>>);

impl TrustedRegistries {
    /// Those that `find` finds.
    pub fn new(find: Arc<RegistryLookup>) -> Self {
        Self(Some(find))
    }

    pub(super) fn find(&self, registry: &str) -> Option<TrustedRegistry> {
        self.0.as_ref()?(registry)
    }
}

impl std::fmt::Debug for TrustedRegistries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("KnownRegistries").field(&self.0.is_some()).finish()
    }
}
