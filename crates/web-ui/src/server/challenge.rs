//! Login over TLS. The server issues a challenge, and the login page signs it with the client's
//! private key, which never leaves the browser. A signature is valid once, for one host name and
//! one server process, for [`CHALLENGE_LIFETIME`].

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;
use swarm_api::id::random_id;
use tokio::time::Instant;

use crate::session::User;

/// Validity period of a challenge.
const CHALLENGE_LIFETIME: Duration = Duration::from_secs(120);
/// Maximum number of logins per client within [`CHALLENGE_LIFETIME`]. Bounds the set of used
/// challenges.
const MAX_RECENT_LOGINS: usize = 256;
/// Maximum challenge length in bytes.
const MAX_CHALLENGE_LEN: usize = 128;

/// Proof of possession of a client's private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proof {
    /// The client certificate, in PEM.
    pub certificate: String,
    /// The signed message, which contains the host name and the challenge.
    pub message: String,
    /// ECDSA signature of the message, as `r` followed by `s`.
    pub signature: Vec<u8>,
}

/// Authenticates the clients of a cluster.
pub trait Authenticator: Send + Sync {
    /// Returns whether the server certificate is valid for `name`, a DNS name or an IP address.
    fn is_server_name(&self, name: &str) -> bool;

    /// Verifies a proof received from `remote_addr`, and returns its user.
    fn authenticate(
        &self,
        proof: &Proof,
        remote_addr: Option<SocketAddr>,
    ) -> Result<User, AuthenticationError>;
}

/// The reason why an [`Authenticator`] denies a login. The login page displays it.
#[derive(Debug, thiserror::Error)]
pub enum AuthenticationError {
    /// The certificate is malformed, or the signature was not made with its key.
    #[error(transparent)]
    InvalidProof(Box<dyn std::error::Error + Send + Sync>),
    /// The certificate does not belong to a current client.
    #[error("this client has been removed from the cluster or has expired")]
    UnknownClient,
}

/// The form that the login page submits.
#[derive(Debug, Deserialize)]
pub struct LoginForm {
    certificate: String,
    pub challenge: String,
    /// The signature in hexadecimal digits.
    signature: String,
}

impl LoginForm {
    /// Returns the proof to verify for a request to `host`.
    pub fn proof(&self, host: &str) -> Result<Proof, LoginError> {
        let signature = hex::decode(&self.signature).map_err(|_| LoginError::MalformedSignature)?;
        let message = format!("swarm login\n{host}\n{}", self.challenge);
        Ok(Proof { certificate: self.certificate.clone(), message, signature })
    }
}

/// The reason for a rejected login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("the signature is not hexadecimal")]
    MalformedSignature,
    #[error("the login challenge has expired or was already used: reload the page")]
    InvalidChallenge,
    #[error("too many logins with this client: retry in two minutes")]
    RateLimited,
}

/// Issues and redeems challenges of the form `SERVER.SECONDS.NONCE`.
///
/// Issuing is stateless, so anonymous requests cannot exhaust memory or evict other clients'
/// challenges. A challenge is recorded only after its signature has been verified.
pub struct Challenges {
    /// Distinguishes this process from other managers with the same host name, and from its
    /// predecessors.
    instance_id: String,
    started_at: Instant,
    /// The challenges that each client has redeemed, with their expiry times.
    used: Mutex<HashMap<String, HashMap<String, Duration>>>,
}

impl Challenges {
    pub fn new() -> Self {
        Self { instance_id: random_id(), started_at: Instant::now(), used: Mutex::default() }
    }

    pub fn issue(&self) -> String {
        format!("{}.{}.{}", self.instance_id, self.started_at.elapsed().as_secs(), random_id())
    }

    /// Marks a challenge that `client` has signed as used. Fails if the challenge is invalid,
    /// expired or already used, or if the client has logged in too often.
    pub fn redeem(&self, challenge: &str, client: &str) -> Result<(), LoginError> {
        let mut used = self.used.lock();
        let now = self.started_at.elapsed();

        let issued = self.issued_at(challenge).ok_or(LoginError::InvalidChallenge)?;
        if issued > now || issued + CHALLENGE_LIFETIME <= now {
            return Err(LoginError::InvalidChallenge);
        }

        used.retain(|_, challenges| {
            challenges.retain(|_, expiry| now < *expiry);
            !challenges.is_empty()
        });

        let used = used.entry(client.to_owned()).or_default();
        if used.len() >= MAX_RECENT_LOGINS {
            return Err(LoginError::RateLimited);
        }
        match used.insert(challenge.to_owned(), issued + CHALLENGE_LIFETIME) {
            Some(_) => Err(LoginError::InvalidChallenge),
            None => Ok(()),
        }
    }

    fn issued_at(&self, challenge: &str) -> Option<Duration> {
        let (server, suffix) = challenge.split_once('.')?;
        let seconds = suffix.split_once('.')?.0.parse().ok()?;
        let is_valid = server == self.instance_id && challenge.len() <= MAX_CHALLENGE_LEN;
        is_valid.then(|| Duration::from_secs(seconds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn challenge_is_single_use_server_bound_and_expires() {
        let challenges = Challenges::new();
        let (first, second) = (challenges.issue(), challenges.issue());
        assert_eq!(Challenges::new().redeem(&first, "ann"), Err(LoginError::InvalidChallenge));
        assert_eq!(challenges.redeem(&first, "ann"), Ok(()));
        assert_eq!(challenges.redeem(&first, "ann"), Err(LoginError::InvalidChallenge));
        let future = format!("{}.{}.x", challenges.instance_id, u64::MAX);
        assert_eq!(challenges.redeem(&future, "ann"), Err(LoginError::InvalidChallenge));
        tokio::time::advance(CHALLENGE_LIFETIME).await;
        assert_eq!(challenges.redeem(&second, "ann"), Err(LoginError::InvalidChallenge));
    }

    #[tokio::test(start_paused = true)]
    async fn login_rate_limit_is_per_client() {
        let challenges = Challenges::new();
        let log_in = |client| challenges.redeem(&challenges.issue(), client);
        assert!((0..MAX_RECENT_LOGINS).all(|_| log_in("eve").is_ok()));
        assert_eq!((log_in("eve"), log_in("ann")), (Err(LoginError::RateLimited), Ok(())));
    }
}
