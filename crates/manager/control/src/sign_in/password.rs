//! Password hashing with scrypt (RFC 7914), on blocking threads.

use std::sync::Arc;
use std::time::Duration;

use swarm_access::error::ApiError;
use tokio::sync::Semaphore;
use tokio::time::timeout;

// One of the settings of OWASP's Password Storage Cheat Sheet. It needs 32 MiB.
const LOG_N: u8 = 15;
const BLOCK_SIZE: u32 = 8;
const PARALLELISM: u32 = 3;
const HASH_LEN: usize = 32;

/// Hashes at a time. Visitors can therefore take neither a manager's memory nor all of its cores.
const MAX_CONCURRENT: usize = 1;
const MAX_WAIT: Duration = Duration::from_secs(10);

pub(super) struct Hasher(Arc<Semaphore>);

impl Hasher {
    pub fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_CONCURRENT)))
    }

    /// Hashes a password. Fails if other requests keep the hasher busy for [`MAX_WAIT`].
    pub async fn hash(&self, password: &str, salt: &[u8]) -> Result<Vec<u8>, ApiError> {
        let Ok(Ok(permit)) = timeout(MAX_WAIT, self.0.clone().acquire_owned()).await else {
            return Err(ApiError::RateLimited("too many people are signing in: try again".into()));
        };

        let password = password.to_owned();
        let salt = salt.to_vec();
        let hashing = tokio::task::spawn_blocking(move || {
            // The thread holds the permit, because it continues if the caller disconnects.
            let _permit = permit;
            derive(&password, &salt)
        });
        let hash = hashing.await.ok().flatten();
        hash.ok_or_else(|| ApiError::Internal("failed to hash the password".into()))
    }
}

fn derive(password: &str, salt: &[u8]) -> Option<Vec<u8>> {
    let params = scrypt::Params::new(LOG_N, BLOCK_SIZE, PARALLELISM).ok()?;
    let mut hash = vec![0; HASH_LEN];
    scrypt::scrypt(password.as_bytes(), salt, &params, &mut hash).ok()?;
    Some(hash)
}
