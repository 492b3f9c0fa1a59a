//! The rule for new passwords, and their hashing with scrypt (RFC 7914) on blocking threads.
//!
//! A hash is a [PHC string](https://github.com/P-H-C/phc-string-format), and is verified with the
//! parameters that it names. The cost of new hashes can therefore change.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use scrypt::password_hash::{PasswordHasher as _, PasswordVerifier as _};
use scrypt::phc::PasswordHash;
use scrypt::{Params, Scrypt};
use swarm_access::error::ApiError;
use swarm_api::UserCredential;
use swarm_api::cluster::sign_in::MIN_PASSWORD_LEN;
use tokio::sync::Semaphore;
use tokio::time::timeout;

// One of the settings of OWASP's Password Storage Cheat Sheet. It needs 32 MiB. Until a cluster has
// version 0.2, it stores no parameters, so these must equal `VERSION_0_1_PREFIX`.
const LOG_N: u8 = 15;
const BLOCK_SIZE: u32 = 8;
const PARALLELISM: u32 = 3;
/// The algorithm and parameters of `UserCredential.password_hash`.
const VERSION_0_1_PREFIX: &str = "$scrypt$ln=15,r=8,p=3";

/// Hashes at a time. Visitors can therefore take neither a manager's memory nor all of its cores.
const MAX_CONCURRENT: usize = 1;
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Fails if a user may not choose `password`.
pub(super) fn check_strength(password: &str) -> Result<(), ApiError> {
    if password.chars().count() < MIN_PASSWORD_LEN {
        let message = format!("the password must have at least {MIN_PASSWORD_LEN} characters");
        return Err(ApiError::Invalid(message));
    }
    Ok(())
}

pub(super) struct Hasher(Arc<Semaphore>);

impl Hasher {
    pub fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_CONCURRENT)))
    }

    /// Returns a credential with this password. `has_tables` selects the format of version 0.2.
    pub async fn hash(&self, password: &str, has_tables: bool) -> Result<UserCredential, ApiError> {
        let password = password.to_owned();
        let hash = self.run(move || hash_with_new_salt(&password)).await?.ok_or_else(failure)?;

        let mut credential = UserCredential::default();
        if has_tables {
            credential.password_phc = hash.to_string();
        } else {
            credential.salt = hash.salt.ok_or_else(failure)?.to_vec();
            credential.password_hash = hash.hash.ok_or_else(failure)?.as_bytes().to_vec();
        }
        Ok(credential)
    }

    /// Returns whether `credential` has this password. It takes equally long if it has none.
    pub async fn verify(
        &self,
        password: &str,
        credential: &UserCredential,
    ) -> Result<bool, ApiError> {
        let password = password.to_owned();
        let stored = phc_string(credential);
        self.run(move || match stored.and_then(|text| PasswordHash::new(&text).ok()) {
            Some(hash) => Scrypt::new().verify_password(password.as_bytes(), &hash).is_ok(),
            None => {
                std::hint::black_box(hash_with_new_salt(&password));
                false
            }
        })
        .await
    }

    /// Fails if other requests keep the hasher busy for [`MAX_WAIT`].
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let Ok(Ok(permit)) = timeout(MAX_WAIT, self.0.clone().acquire_owned()).await else {
            return Err(ApiError::RateLimited("too many people are signing in: try again".into()));
        };

        let hashing = tokio::task::spawn_blocking(move || {
            // The thread holds the permit, because it continues if the caller disconnects.
            let _permit = permit;
            work()
        });
        hashing.await.map_err(|_| failure())
    }
}

fn hash_with_new_salt(password: &str) -> Option<PasswordHash> {
    let scrypt = Scrypt::new_with_params(Params::new(LOG_N, BLOCK_SIZE, PARALLELISM).ok()?);
    scrypt.hash_password_with_salt(password.as_bytes(), &rand::random::<[u8; 16]>()).ok()
}

fn failure() -> ApiError {
    ApiError::Internal("failed to hash the password".into())
}

/// Returns the password hash, whichever format it is stored in, or `None` for an invited user.
pub(super) fn phc_string(credential: &UserCredential) -> Option<String> {
    if credential.password_hash.is_empty() {
        return (!credential.password_phc.is_empty()).then(|| credential.password_phc.clone());
    }

    let salt = STANDARD_NO_PAD.encode(&credential.salt);
    let hash = STANDARD_NO_PAD.encode(&credential.password_hash);
    Some(format!("{VERSION_0_1_PREFIX}${salt}${hash}"))
}

/// Converts a credential to the format of version 0.2.
pub(super) fn migrate(credential: UserCredential) -> UserCredential {
    let password_phc = phc_string(&credential).unwrap_or_default();
    UserCredential { password_phc, salt: Vec::new(), password_hash: Vec::new(), ..credential }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn verifies_a_hash_with_other_parameters() {
        let cheap = Scrypt::new_with_params(Params::new(4, 8, 1).unwrap());
        let hash: PasswordHash = cheap.hash_password_with_salt(b"right", &[7; 16]).unwrap();
        let credential = UserCredential { password_phc: hash.to_string(), ..Default::default() };

        let hasher = Hasher::new();
        assert!(hasher.verify("right", &credential).await.unwrap());
        assert!(!hasher.verify("wrong", &credential).await.unwrap());
    }
}
