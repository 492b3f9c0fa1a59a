//! Request processing between the selection of a route and the upstream request.
//!
//! [`Chains`] compiles the middleware of a route into a [`Chain`], whose steps run in a fixed
//! order.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use aws_lc_rs::digest;
use parking_lot::Mutex;
use prost::Message;
use swarm_api::{HttpMiddleware, HttpRoute};

use crate::site::Gate;

mod basic_auth;
mod body_limit;
mod chain;
mod compress;
mod error;
mod forward_auth;
pub(crate) mod headers;
mod rate_limit;
mod redirect;
mod rewrite;
#[cfg(test)]
mod tests;

pub use chain::Chain;
use chain::Resources;
pub use error::CompileError;
pub use forward_auth::AuthTarget;
pub(crate) use rewrite::Rewrite;

/// Number of cached chains below which unused entries are not removed.
const MIN_SWEEP_SIZE: usize = 64;

/// Compiler of chains. It owns the state that outlives a configuration, so the proxy keeps one for
/// its lifetime.
#[derive(Default)]
pub struct Chains {
    resources: Arc<Resources>,
    cache: Mutex<Cache>,
}

/// The chains that are in use, keyed by the digest of their route.
#[derive(Default)]
struct Cache {
    chains: HashMap<Vec<u8>, Weak<Chain>>,
    /// Size at which unused entries are removed next.
    sweep_size: usize,
}

/// Result of compiling the middleware of a route.
#[derive(Default)]
pub struct Compiled {
    /// `None` if the route has no middleware, so that its requests go directly to the upstream.
    pub chain: Option<Arc<Chain>>,
    /// Set if the middleware is invalid. The route must still be served: its chain rejects every
    /// request.
    pub error: Option<CompileError>,
}

impl Chains {
    /// Returns the state of sign-in that all chains use.
    pub(crate) fn gate(&self) -> &Arc<Gate> {
        &self.resources.gate
    }

    /// Compiles the middleware of `route`. Reuses the previous chain if the route is unchanged and
    /// that chain is still alive.
    pub fn compile(&self, service_id: &str, route: &HttpRoute) -> Compiled {
        let Some(spec) = route.middleware.as_ref().filter(|spec| has_steps(spec)) else {
            return Compiled::default();
        };

        let encoded = [service_id.as_bytes(), b"\0", route.encode_to_vec().as_slice()].concat();
        let key = digest::digest(&digest::SHA256, &encoded).as_ref().to_vec();

        let mut cache = self.cache.lock();
        if let Some(chain) = cache.chains.get(&key).and_then(Weak::upgrade) {
            return Compiled { chain: Some(chain), error: None };
        }

        match Chain::new(&self.resources, service_id, route, spec) {
            Ok(chain) => {
                let chain = Arc::new(chain);
                cache.insert(key, &chain);
                Compiled { chain: Some(chain), error: None }
            }
            Err(error) => {
                let chain = Arc::new(Chain::disabled(&self.resources));
                Compiled { chain: Some(chain), error: Some(error) }
            }
        }
    }
}

impl Cache {
    fn insert(&mut self, key: Vec<u8>, chain: &Arc<Chain>) {
        if self.chains.len() >= self.sweep_size {
            self.chains.retain(|_, chain| chain.strong_count() > 0);
            self.sweep_size = (2 * self.chains.len()).max(MIN_SWEEP_SIZE);
        }
        self.chains.insert(key, Arc::downgrade(chain));
    }
}

/// Returns whether `spec` has more than the settings that the upstream applies.
fn has_steps(spec: &HttpMiddleware) -> bool {
    let upstream_only = HttpMiddleware {
        response_timeout: spec.response_timeout,
        idle_timeout: spec.idle_timeout,
        sticky_cookie: spec.sticky_cookie.clone(),
        keep_slashes: spec.keep_slashes,
        ..Default::default()
    };
    *spec != upstream_only
}
