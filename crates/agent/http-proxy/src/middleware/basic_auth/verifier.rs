//! Password verification with bounded CPU time, fairness between clients, and a cache of valid
//! credentials.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use lru::LruCache;
use parking_lot::Mutex;
use subtle::ConstantTimeEq;
use swarm_spec::route::htpasswd::{Algorithm, Entry};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};
use zeroize::Zeroizing;

use crate::middleware::rate_limit::client_key;
use crate::worker;

/// Number of valid credentials that are cached.
const CACHE_SIZE: NonZeroUsize = NonZeroUsize::MIN.saturating_add(4095);
/// Number of queues to which clients are assigned by address.
const QUEUES: usize = 64;
/// Maximum number of requests in one queue.
const MAX_QUEUE_LENGTH: usize = 256;
/// Maximum time that a request waits for its verification to start.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// A password and the entry to compare it with.
pub struct Attempt<'a> {
    pub entry: &'a Entry,
    /// Whether the user is unknown. The attempt then takes the usual time, but always fails.
    pub is_decoy: bool,
    pub password: Zeroizing<Vec<u8>>,
}

/// Result of a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Valid,
    Invalid,
    /// The verification did not run.
    Overloaded,
}

/// Verifies the passwords of all routes.
pub struct Verifier {
    cache_key: hmac::Key,
    /// MACs of a client, a hash and its valid password. A changed hash invalidates its entries.
    cache: Arc<Mutex<LruCache<Vec<u8>, ()>>>,
    hasher: RandomState,
    queues: [Queue; QUEUES],
    /// Limits hashing to half of the CPUs.
    threads: Arc<Semaphore>,
}

/// Each queue runs one verification at a time, so a client that floods the proxy delays other
/// clients by at most one.
struct Queue {
    places: Semaphore,
    turn: Arc<Semaphore>,
}

impl Default for Verifier {
    fn default() -> Self {
        Self {
            cache_key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            cache: Arc::new(Mutex::new(LruCache::sparse(CACHE_SIZE))),
            hasher: RandomState::new(),
            queues: std::array::from_fn(|_| Queue {
                places: Semaphore::new(MAX_QUEUE_LENGTH),
                turn: Arc::new(Semaphore::new(1)),
            }),
            threads: Arc::new(Semaphore::new(worker::count().div_ceil(2))),
        }
    }
}

impl Verifier {
    /// Verifies a password that the client at `address` has sent.
    pub async fn verify(&self, attempt: Attempt<'_>, address: IpAddr) -> Outcome {
        match self.try_verify(attempt, address).await {
            Some(true) => Outcome::Valid,
            Some(false) => Outcome::Invalid,
            None => Outcome::Overloaded,
        }
    }

    /// Returns whether the password is valid, or `None` if the verification could not start.
    async fn try_verify(&self, attempt: Attempt<'_>, address: IpAddr) -> Option<bool> {
        let Attempt { entry, is_decoy, password } = attempt;
        let key = self.cache_entry(address, entry, &password);
        if self.is_cached(&key) && !is_decoy {
            return Some(true);
        }

        let deadline = Instant::now() + QUEUE_TIMEOUT;
        let queue = &self.queues[self.hasher.hash_one(client_key(address)) as usize % QUEUES];
        let _place = queue.places.try_acquire().ok()?;
        let turn = acquire_until(deadline, &queue.turn).await?;

        // A browser sends many requests with the same credentials, and one that was ahead in the
        // queue may have verified them by now.
        if self.is_cached(&key) && !is_decoy {
            return Some(true);
        }

        let thread = acquire_until(deadline, &self.threads).await?;
        let entry = entry.clone();
        let cache = Arc::clone(&self.cache);
        let task = tokio::task::spawn_blocking(move || {
            // The thread holds the permits, because it continues if the client disconnects.
            let _permits = (turn, thread);
            let is_valid = is_match(&entry, &password) && !is_decoy;
            if is_valid {
                cache.lock().put(key, ());
            }
            is_valid
        });
        task.await.ok()
    }

    /// Returns the MAC under which a valid password is cached. It includes the client: a cached
    /// password is accepted without delay, so other clients could test guesses at that speed.
    fn cache_entry(&self, address: IpAddr, entry: &Entry, password: &[u8]) -> Vec<u8> {
        let client = format!("{} ", client_key(address));
        let mut mac = hmac::Context::with_key(&self.cache_key);
        for part in [client.as_bytes(), entry.hash.as_bytes(), b":", password] {
            mac.update(part);
        }
        mac.sign().as_ref().to_vec()
    }

    fn is_cached(&self, key: &[u8]) -> bool {
        self.cache.lock().get(key).is_some()
    }
}

async fn acquire_until(
    deadline: Instant,
    semaphore: &Arc<Semaphore>,
) -> Option<OwnedSemaphorePermit> {
    timeout_at(deadline, Arc::clone(semaphore).acquire_owned()).await.ok()?.ok()
}

fn equals_in_constant_time(first: &str, second: &str) -> bool {
    first.as_bytes().ct_eq(second.as_bytes()).into()
}

fn is_match(entry: &Entry, password: &[u8]) -> bool {
    match entry.algorithm {
        Algorithm::Bcrypt { .. } => bcrypt::verify(password, &entry.hash).unwrap_or(false),
        Algorithm::Md5 | Algorithm::Apr1 => crypt3_rs::unix::crypt(password, &entry.hash)
            .is_ok_and(|hash| equals_in_constant_time(hash.as_str(), &entry.hash)),
        Algorithm::Sha1 => {
            let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, password);
            equals_in_constant_time(&format!("{{SHA}}{}", STANDARD.encode(digest)), &entry.hash)
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_spec::route::htpasswd;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn cached_credentials_need_no_thread_for_the_same_client() {
        let entries = htpasswd::parse(["ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="]).unwrap();
        let verifier = Verifier::default();
        let verify = |password: &str, is_decoy| {
            let password = Zeroizing::new(password.as_bytes().to_vec());
            verifier
                .verify(Attempt { entry: &entries[0], is_decoy, password }, [10, 0, 0, 1].into())
        };
        assert_eq!(verify("password", false).await, Outcome::Valid);
        assert_eq!(verify("password", true).await, Outcome::Invalid);
        verifier.threads.forget_permits(usize::MAX);
        assert_eq!(verify("password", false).await, Outcome::Valid);
        assert_eq!(verify("guess", false).await, Outcome::Overloaded);
        let password = Zeroizing::new(b"password".to_vec());
        let attempt = Attempt { entry: &entries[0], is_decoy: false, password };
        assert_eq!(verifier.verify(attempt, [10, 0, 0, 2].into()).await, Outcome::Overloaded);
    }
}
