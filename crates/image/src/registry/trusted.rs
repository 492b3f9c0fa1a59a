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
    /// Default credentials. `None` on workers.
    pub auth: Option<RegistryAuth>,
}

/// Callback that looks up a registry by the `HOST[:PORT]` used in image references.
pub type RegistryLookup = dyn Fn(&str) -> Option<TrustedRegistry> + Send + Sync;

/// Externally managed set of trusted registries.
#[derive(Clone, Default)]
pub struct TrustedRegistries(Option<Arc<RegistryLookup>>);

impl TrustedRegistries {
    /// Creates a set backed by the `lookup` callback.
    pub fn new(lookup: Arc<RegistryLookup>) -> Self {
        Self(Some(lookup))
    }

    pub(super) fn find(&self, registry: &str) -> Option<TrustedRegistry> {
        self.0.as_ref()?(registry)
    }
}

impl std::fmt::Debug for TrustedRegistries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TrustedRegistries").field(&self.0.is_some()).finish()
    }
}
