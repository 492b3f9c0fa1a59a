//! Trusted registries configured at runtime, including their certificates and credentials.

use std::sync::Arc;

use super::RegistryAuth;

/// Connection details for a trusted registry.
#[derive(Clone, Debug)]
pub struct TrustedRegistry {
    /// Address in `HOST:PORT` form.
    pub address: String,
    /// Server certificate in PEM format.
    pub certificate: Vec<u8>,
    /// Default credentials. Workers have none for the cluster registry.
    pub auth: Option<RegistryAuth>,
}

/// Callback that looks up a registry by the `HOST[:PORT]` used in image references.
pub type RegistryLookup = dyn Fn(&str) -> Option<TrustedRegistry> + Send + Sync;

/// Externally managed set of trusted registries.
#[derive(Clone, Default)]
pub struct TrustedRegistries {
    registries: Option<Arc<RegistryLookup>>,
    caches: Option<Arc<RegistryLookup>>,
}

impl TrustedRegistries {
    /// Creates a set backed by the `lookup` callback.
    pub fn new(lookup: Arc<RegistryLookup>) -> Self {
        Self { registries: Some(lookup), caches: None }
    }

    /// Adds a callback that returns the pull-through cache of a registry.
    #[must_use]
    pub fn with_caches(self, lookup: Arc<RegistryLookup>) -> Self {
        Self { caches: Some(lookup), ..self }
    }

    pub(super) fn find_cache(&self, registry: &str) -> Option<TrustedRegistry> {
        self.caches.as_ref()?(registry)
    }

    pub(super) fn find(&self, registry: &str) -> Option<TrustedRegistry> {
        self.registries.as_ref()?(registry)
    }
}

impl std::fmt::Debug for TrustedRegistries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TrustedRegistries").field(&self.registries.is_some()).finish()
    }
}
