//! Rate limits per route and client.

use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use http::header::RETRY_AFTER;
use http::{HeaderValue, Response, StatusCode};
use lru::LruCache;
use parking_lot::Mutex;
use swarm_api::{HttpRateLimit, HttpRoute, time};
use swarm_spec::route::middleware::DEFAULT_RATE_PERIOD;
use swarm_throttle::{Rate, RateLimiter};

use super::error::StepError;
use crate::body::Body;
use crate::response;

/// Number of tables with separate locks.
const SHARDS: usize = 16;
/// All shards together hold 65,536 buckets in about 5 MB.
const BUCKETS_PER_SHARD: NonZeroUsize = NonZeroUsize::MIN.saturating_add(4095);

/// The rate limit of one route.
#[derive(Clone, Copy)]
pub struct RateLimit {
    /// Hash of the route's match and limit. The route keeps its buckets for as long as these are
    /// unchanged.
    id: u64,
    rate: Rate,
}

/// The buckets of all routes. If the table is full, the least recently used bucket is discarded, so
/// a client that keeps sending requests keeps its bucket.
pub struct Buckets {
    hasher: RandomState,
    shards: [Mutex<LruCache<u64, RateLimiter<Instant>>>; SHARDS],
}

impl Default for Buckets {
    fn default() -> Self {
        let shards = std::array::from_fn(|_| Mutex::new(LruCache::sparse(BUCKETS_PER_SHARD)));
        Self { hasher: RandomState::new(), shards }
    }
}

impl Buckets {
    /// Compiles the rate limit of a route.
    pub(super) fn limit(
        &self,
        service_id: &str,
        route: &HttpRoute,
        spec: &HttpRateLimit,
    ) -> Result<RateLimit, StepError> {
        let period = time::to_std_or(spec.period.as_ref(), DEFAULT_RATE_PERIOD);
        if spec.requests == 0 || period.is_zero() {
            return Err(StepError::ZeroRate);
        }

        let interval = period / spec.requests;
        let burst = if spec.burst == 0 { spec.requests } else { spec.burst };

        let matcher = (&route.host, &route.path, route.path_match, &route.headers);
        let id = self.hasher.hash_one((service_id, matcher, interval, burst));
        Ok(RateLimit { id, rate: Rate { burst, interval } })
    }

    /// Takes a token from the bucket of the client. Returns the rejection if there is none.
    pub fn check(&self, limit: RateLimit, address: IpAddr) -> Option<Response<Body>> {
        let delay = self.take(limit, address).err()?;
        let seconds = delay.as_secs().saturating_add(u64::from(delay.subsec_nanos() > 0));

        let mut response = response::error(StatusCode::TOO_MANY_REQUESTS);
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
        Some(response)
    }

    /// Takes a token, or returns the time until the next one is available.
    fn take(&self, limit: RateLimit, address: IpAddr) -> Result<(), Duration> {
        let key = self.hasher.hash_one((limit.id, client_key(address)));
        let mut shard = self.shards[key as usize % SHARDS].lock();
        let now = tokio::time::Instant::now().into_std();

        let limiter = shard.get_or_insert_mut(key, RateLimiter::default);
        if limiter.try_acquire(limit.rate, now) {
            Ok(())
        } else {
            Err(limiter.retry_after(limit.rate, now))
        }
    }
}

/// Returns the part of an address that identifies a client. An IPv6 client can use any address of
/// its /64 network.
pub fn client_key(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn table_is_bounded_and_keeps_active_clients() {
        let buckets = Buckets::default();
        let spec = HttpRateLimit { requests: 1, ..Default::default() };
        let limit = buckets.limit("web", &HttpRoute::default(), &spec).unwrap();
        let active = IpAddr::from([192, 0, 2, 1]);
        assert_eq!(buckets.take(limit, active), Ok(()));
        for bits in 0..80_000 {
            assert_eq!(buckets.take(limit, Ipv4Addr::from_bits(bits).into()), Ok(()));
            if bits % 1000 == 0 {
                assert_eq!(buckets.take(limit, active), Err(Duration::from_secs(1)));
            }
        }
        let size: usize = buckets.shards.iter().map(|shard| shard.lock().len()).sum();
        assert_eq!(size, 65_536);
    }
}
