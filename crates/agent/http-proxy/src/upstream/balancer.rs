//! Choice of a backend: by sticky cookie, then by the traffic split, then round-robin with a
//! preference for the lower load.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use swarm_api::TrafficSplit;

use super::backend::Backend;
use super::sticky::Token;
use crate::worker::PerWorker;

/// Coprime to 100 and close to the golden ratio of it, which spreads the requests of a share
/// evenly.
const SPLIT_STRIDE: u64 = 61;

/// Position in the sequence of choices. It outlives a configuration.
#[derive(Default)]
pub struct Rotation {
    /// Shared by the workers so that the split is exact. Only used during a canary release.
    split: AtomicU64,
    stable: PerWorker<AtomicUsize>,
    canary: PerWorker<AtomicUsize>,
}

/// Returns whether the request with this number belongs to a share. Each block of 100 requests has
/// exactly `percent` of them. The pattern shifts between blocks, so that it does not coincide with
/// a pattern in the requests of a client.
pub fn is_in_share(number: u64, percent: u32) -> bool {
    (number % 100 * SPLIT_STRIDE + number / 100) % 100 < u64::from(percent)
}

/// The backends of a service, grouped by the traffic split.
#[derive(Default)]
pub struct Balancer {
    /// Empty only if `canary` is empty.
    stable: Vec<Arc<Backend>>,
    /// Ejection does not apply to these, because it would hide their errors from the comparison of
    /// the versions.
    canary: Vec<Arc<Backend>>,
    percent: u32,
}

impl Balancer {
    /// Groups backends. A split has no effect while one of its sides has no backend.
    pub fn new(backends: Vec<Arc<Backend>>, split: Option<&TrafficSplit>) -> Self {
        let Some(split) = split else { return Self { stable: backends, ..Self::default() } };
        let (canary, stable): (Vec<_>, Vec<_>) = backends
            .into_iter()
            .partition(|backend| backend.endpoint.version == split.spec_version);
        if stable.is_empty() || canary.is_empty() {
            return Self { stable: [stable, canary].concat(), ..Self::default() };
        }
        Self { stable, canary, percent: split.percent }
    }

    /// Returns all backends.
    pub fn backends(&self) -> impl Iterator<Item = &Arc<Backend>> {
        self.stable.iter().chain(&self.canary)
    }

    /// Returns the number of backends.
    pub fn count(&self) -> usize {
        self.stable.len() + self.canary.len()
    }

    /// Chooses the backend for the first attempt of a request. Uses an ejected backend only if its
    /// group has no other.
    pub fn first(&self, rotation: &Rotation, port: u16, token: Option<Token>) -> Option<&Backend> {
        if let Some(backend) = token.and_then(|token| self.bound(token, port)) {
            return Some(backend);
        }

        if !self.canary.is_empty()
            && is_in_share(rotation.split.fetch_add(1, Ordering::Relaxed), self.percent)
        {
            return pick(&self.canary, rotation.canary.local(), |_| true);
        }

        let cursor = rotation.stable.local();
        pick(&self.stable, cursor, |backend| !backend.endpoint.health.is_ejected(port))
            .or_else(|| pick(&self.stable, cursor, |_| true))
    }

    /// Chooses among the `eligible` backends after a failed attempt. Prefers the stable version.
    pub fn retry(
        &self,
        rotation: &Rotation,
        port: u16,
        eligible: impl Fn(&Backend) -> bool,
    ) -> Option<&Backend> {
        let cursor = rotation.stable.local();
        pick(&self.stable, cursor, |backend| {
            eligible(backend) && !backend.endpoint.health.is_ejected(port)
        })
        .or_else(|| pick(&self.canary, rotation.canary.local(), &eligible))
        .or_else(|| pick(&self.stable, cursor, &eligible))
    }

    /// Returns the backend of a session. Error responses do not end a session, but a share of zero
    /// does.
    fn bound(&self, token: Token, port: u16) -> Option<&Backend> {
        if self.percent < 100 {
            for backend in &self.stable {
                if backend.endpoint.token == token && !backend.endpoint.health.is_unreachable(port)
                {
                    return Some(backend);
                }
            }
        }

        if self.percent > 0 {
            return self
                .canary
                .iter()
                .find(|backend| backend.endpoint.token == token)
                .map(Arc::as_ref);
        }
        None
    }
}

/// Returns the next eligible backend, or the one after it if that has fewer active requests.
fn pick<'a>(
    group: &'a [Arc<Backend>],
    cursor: &AtomicUsize,
    eligible: impl Fn(&Backend) -> bool,
) -> Option<&'a Backend> {
    let start = cursor.load(Ordering::Relaxed).min(group.len());
    let order = (start..group.len()).chain(0..start);
    let mut candidates =
        order.map(|index| (index, &*group[index])).filter(|(_, backend)| eligible(backend));

    let (index, next) = candidates.next()?;
    cursor.store(index + 1, Ordering::Relaxed);
    match candidates.next() {
        Some((_, other)) if other.local_load() < next.local_load() => Some(other),
        _ => Some(next),
    }
}
